//! The commands that find, show, call and delete actors.

use std::time::Duration;

use clap::{Args, Subcommand};
use rmpv::Value;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::reply::{
    CommandReply, CommandReport, CommandResult, Format, LatestEvent, ListedKeys, WholeActor,
};
use crate::call;
use crate::call::unreadable::{UnreadableItem, UnreadableKind};
use crate::error::{AnswerError, CallError, Outcome};
use crate::gen_server::history::events::Events;
use crate::inspect::{ActorResidency, Listing, TopOrder};
use crate::node::Node;
use crate::node::admin::error::AdminError;
use crate::node::admin::operations::ActorAddress;
use crate::protocol::types::Key;
use crate::saved::kind_of;
use crate::untyped::{Unanswered, json};
use crate::util::clock;

/// The page size of a listing in an interactive shell.
pub const SHOWN_MAX: usize = 100;
/// The name of an argument whose spaces and quotes are not the shell's.
pub(crate) const JSON: &str = "JSON";
/// The timeout of `actor show` for the state and the events, which need a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How many of the latest events `actor show` has.
const EVENTS_SHOWN: usize = 10;

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum ActorCommand {
    /// Lists the actors of the whole cluster
    ///
    /// An interactive shell shows the first 100 keys and the command for the next page. A script
    /// gets all.
    List(ListArguments),
    /// Lists the busiest or the largest actors
    ///
    /// Calls and handler time are those of about the last minute. METHOD has taken most of the
    /// time.
    Top {
        /// The figure to rank by
        #[arg(long, value_name = "calls|time|queue|size", default_value = "time")]
        by: TopOrder,
        /// How many actors to list, at most 100
        #[arg(long, value_name = "N", default_value_t = 10)]
        limit: usize,
        #[command(flatten)]
        format: Format,
    },
    /// Shows all about an actor, even a busy one
    ///
    /// Shows its nodes, size, committed state, queue, timers, jobs, sends, dead letters and latest
    /// events. It does not wait in the actor's mailbox, and creates no actor. Long values are cut
    /// short, except with --json.
    Show {
        #[command(flatten)]
        actor: ActorName,
        #[command(flatten)]
        format: Format,
    },
    /// Shows an actor's state as JSON
    ///
    /// This creates no actor.
    Read(ActorName),
    /// Lists the rows of an actor's tables as JSON
    ///
    /// Prints one line for each row, as it is stored, without activating the actor. An interactive
    /// shell shows the first 100 rows. A script gets all.
    Rows(RowsArguments),
    /// Calls an actor, and shows its reply
    ///
    /// Makes any call, public or not. A write creates the actor if it does not exist. An example:
    /// actor call account ann {"deposit": {"amount": 5}}
    Call(CallArguments),
    /// Deletes an actor and its state for good
    ///
    /// Deletes an actor with its timers and its backups, even if no node hosts its type.
    Delete(ActorName),
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct ActorName {
    /// The actor's type
    #[arg(value_name = "TYPE")]
    pub(super) actor_type: String,
    /// Its key. In the shell, put it in double quotes if it has spaces
    pub(super) key: String,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct ListArguments {
    /// The actors' type
    #[arg(value_name = "TYPE")]
    actor_type: String,
    /// The beginning of their keys
    prefix: Option<String>,
    /// Continue after this key
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Find the existing actor whose key has this hash in the log
    #[arg(long, conflicts_with = "after")]
    hash: Option<String>,
    #[command(flatten)]
    format: Format,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct RowsArguments {
    #[command(flatten)]
    pub(crate) actor: ActorName,
    /// One of its tables [default: all]
    pub(crate) table: Option<String>,
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct CallArguments {
    #[command(flatten)]
    actor: ActorName,
    /// The call as in the HTTP API, or only its name. On the command line, put it in single quotes
    #[arg(value_name = JSON)]
    call: String,
    /// The caller that the handler sees
    #[arg(long = "as", value_name = "USER")]
    caller: Option<String>,
    /// A retry with the same number, on any node, counts only once
    #[arg(long, value_name = "N")]
    id: Option<u128>,
    /// Fail if the reply is an Err, such as a refusal, so that the exit code is 1
    #[arg(long = "fail")]
    fails_on_refusal: bool,
}

impl ActorCommand {
    pub(super) async fn run(self, node: &Node, is_interactive: bool) -> CommandResult {
        match self {
            Self::List(arguments) => list(node, arguments, is_interactive).await,
            Self::Top { by, limit, format } => {
                format.reply(CommandReport::Top(node.inspect().top(by, limit).await))
            }
            Self::Show { actor, format } => {
                format.reply(CommandReport::Actor(show(node, &actor).await?))
            }
            Self::Read(actor) => {
                let read = node.operations.of_type(&actor.actor_type)?.state;
                let state = read(actor.address(node)).await?;
                Ok(CommandReply::Value(state.ok_or_else(|| actor.absent())?))
            }
            // A table may be too large for one reply.
            Self::Rows(_) => Ok(CommandReply::ForShell),
            Self::Call(arguments) => call(node, arguments, is_interactive).await,
            Self::Delete(actor) => delete(node, &actor).await,
        }
    }
}

impl ActorName {
    pub(crate) fn to_key(&self) -> Result<Key, AdminError> {
        Key::check(&self.key).map_err(CallError::Key)?;
        Ok(Key::new(kind_of(&self.actor_type), &self.key))
    }

    fn address<'a>(&'a self, node: &'a Node) -> ActorAddress<'a> {
        ActorAddress {
            transport: &node.transport,
            key: &self.key,
            id: None,
            caller: None,
            is_durable: node.operations.is_durable,
        }
    }

    pub(crate) fn absent(&self) -> AdminError {
        AdminError::no_actor(&self.actor_type, &self.key)
    }
}

/// The id of a call. An interactive one always gets one, because a person cannot know in advance
/// that a retry will be needed.
pub fn request_id(given: Option<u128>, is_interactive: bool) -> Option<u128> {
    given.or_else(|| is_interactive.then(|| rand::random::<u64>().into()))
}

/// Fails unless some member hosts the type, or this node knows it.
pub(super) fn check_type(node: &Node, name: &str) -> Result<(), AdminError> {
    let hosts = node.view().hosts;
    if hosts.contains_key(name) || node.operations.types.contains_key(name) {
        return Ok(());
    }
    Err(AdminError::unknown_type(name, hosts.keys()))
}

pub(super) async fn whereis(node: &Node, actor: ActorName) -> CommandResult {
    check_type(node, &actor.actor_type)?;
    let found = node.locate(actor.to_key()?.borrowed()).await?;
    Ok(CommandReply::Whereis(found.ok_or_else(|| actor.absent())?))
}

async fn list(node: &Node, arguments: ListArguments, is_interactive: bool) -> CommandResult {
    let prefix = arguments.prefix.unwrap_or_default();
    let is_paged = is_interactive && !arguments.format.is_json;
    let most = if is_paged {
        SHOWN_MAX
    } else {
        u32::MAX as usize
    };
    let names = node.names_of(&arguments.actor_type, &prefix);
    let after = arguments.after.as_deref().unwrap_or_default();
    let mut keys = match &arguments.hash {
        Some(hash) => names.with_hash(hash).await?,
        // One more key shows whether there is a next page.
        None => names.page(after, most.saturating_add(1)).await?,
    };
    if keys.is_empty() && after.is_empty() {
        check_type(node, &arguments.actor_type)?;
    }
    let has_more = keys.len() > most;
    keys.truncate(most);
    arguments.format.reply(CommandReport::Keys(ListedKeys {
        actor_type: arguments.actor_type,
        prefix,
        keys: Listing::of(keys),
        has_more,
    }))
}

async fn call(node: &Node, arguments: CallArguments, is_interactive: bool) -> CommandResult {
    let operations = node.operations.of_type(&arguments.actor.actor_type)?;
    let call = match json::parse(&arguments.call) {
        Ok(value) => json::original(value)?,
        Err(_) if arguments.call.starts_with(char::is_alphabetic) => arguments.call.into(),
        Err(why) => {
            return Err(AdminError::new(format!(
                "nothing was done, the call is not JSON: {why}; see 'help actor call'; on the \
                 command line, put the JSON in single quotes"
            )));
        }
    };
    let id = request_id(arguments.id, is_interactive);
    let at = ActorAddress {
        id,
        caller: arguments.caller.as_deref(),
        ..arguments.actor.address(node)
    };
    let failed = |error: CallError| match id {
        Some(id) if error.outcome() == Outcome::Unknown && error.is_temporary() => {
            format!("{error}; with --id {id}, a retry counts only once").into()
        }
        _ => AdminError::from(error),
    };
    let reply = match (operations.call)(at, call).await {
        Ok(reply) => reply,
        Err(Unanswered::BadCall { reason, .. }) => return Err(reason.into()),
        Err(Unanswered::Call(error)) => return Err(failed(error)),
    };
    let value = match reply.packed() {
        Err(CallError::Answer(AnswerError::NotGiven)) => return Ok(CommandReply::Done),
        packed => json::of_packed(packed.map_err(failed)?)?,
    };
    let is_err = matches!(&value, Value::Map(pairs) if pairs.len() == 1 && pairs[0].0.as_str() == Some("Err"));
    if arguments.fails_on_refusal && (is_err || reply.is_refusal()) {
        let reply = json::line(&value).map_err(AdminError::new)?;
        return Err(format!("the actor has refused the call: {reply}").into());
    }
    Ok(CommandReply::Value(value))
}

async fn delete(node: &Node, actor: &ActorName) -> CommandResult {
    let key = actor.to_key()?;
    let has_existed = if let Some(operations) = node.operations.types.get(&*actor.actor_type) {
        (operations.delete)(actor.address(node)).await?
    } else if let Err(unknown) = check_type(node, &actor.actor_type) {
        let item = UnreadableItem::new(UnreadableKind::Type, &key, "");
        if !node.discard(item).await? {
            return Err(unknown);
        }
        true
    } else {
        node.ask(key.borrowed(), call::delete()).await?
    };
    let deleted = has_existed.then_some(CommandReply::Deleted);
    deleted.ok_or_else(|| actor.absent())
}

/// None of these reads waits in the actor's mailbox.
async fn show(node: &Node, actor: &ActorName) -> Result<Box<WholeActor>, AdminError> {
    let details = node.inspect().actor(&actor.actor_type, &actor.key).await?;
    if details.residency == ActorResidency::Absent {
        let silent: Vec<String> = details.unanswered.iter().map(ToString::to_string).collect();
        let absent = actor.absent();
        return Err(match &silent[..] {
            [] => absent,
            _ => format!("{absent} on the nodes that answered; {}", silent.join("; ")).into(),
        });
    }
    let operations = node.operations.types.get(&*actor.actor_type);
    let operations = operations.ok_or("this node lacks the type; ask a node that hosts it");
    let at = actor.address(node);
    let (state, events) = tokio::join!(
        in_time(async { Ok((operations?.committed_state)(at).await?) }),
        in_time(async { latest((operations?.events)(at)).await }),
    );
    Ok(Box::new(WholeActor {
        details,
        state_error: state.as_ref().err().map(ToString::to_string),
        state: state.unwrap_or_default(),
        events_error: events.as_ref().err().map(ToString::to_string),
        events: events.unwrap_or_default(),
    }))
}

async fn in_time<T>(read: impl Future<Output = Result<T, AdminError>>) -> Result<T, AdminError> {
    let late = |_| format!("no answer within {READ_TIMEOUT:?}; see 'cluster status'");
    timeout(READ_TIMEOUT, read).await.map_err(late)?
}

async fn latest(history: Events<Value>) -> Result<Vec<LatestEvent>, AdminError> {
    let page = history.last(EVENTS_SHOWN).await.map_err(AdminError::new)?;
    let mut events = Vec::new();
    for event in page.events {
        events.push(LatestEvent {
            number: event.position.number(),
            time_ms: clock::to_ms(event.time),
            value: json::of_value(&event.value)?,
        });
    }
    Ok(events)
}
