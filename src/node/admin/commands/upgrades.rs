//! The commands that follow a change of a stored type.

use std::collections::BTreeMap;

use clap::Subcommand;
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::actor::ActorName;
use super::reply::{
    CommandReply, CommandReport, CommandResult, Format, VersionCount, VersionCounts,
};
use crate::call::Maintenance;
use crate::call::unreadable::{UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::inspect::Listing;
use crate::node::Node;
use crate::node::admin::error::AdminError;
use crate::node::each_actor::NotDone;
use crate::protocol::engine::{ListedBackup, Selection};
use crate::protocol::snapshot;
use crate::protocol::stub::DAMAGED;
use crate::protocol::types::{ActorKind, is_page};
use crate::runtime::client::scan::scan;
use crate::saved::{kind_of, name_of};

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum TypeCommand {
    /// Lists the actor types, with their methods
    List(Format),
    /// Counts the states of each version
    ///
    /// Counts the states of the whole cluster by actor type and schema version (VERSION). It reads
    /// all states, as an export does.
    Versions(Format),
    /// Stores states in the current version
    ///
    /// Rewrites each state that has an earlier schema version, while the cluster keeps serving. It
    /// also rewrites the journals of tables, with migrated rows and without removed or overwritten
    /// ones. All members must run the same release. Earlier releases cannot read the result.
    Migrate {
        /// The actor type
        #[arg(value_name = "TYPE")]
        actor_type: String,
    },
}

impl TypeCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        match self {
            Self::List(format) => format.reply(CommandReport::Types(node.inspect().types().await)),
            Self::Versions(format) => format.reply(CommandReport::Versions(versions(node).await?)),
            Self::Migrate { actor_type } => migrate(node, &actor_type).await,
        }
    }
}

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum UnreadableCommand {
    /// Lists what a release cannot read
    ///
    /// Lists the stored items that any node has failed to read. Each is kept, and continues under a
    /// release that can read it. 'unreadable discard' discards it.
    List(Format),
    /// Discards such an item for good
    ///
    /// Run it on the node that 'unreadable list' names. A timer is cancelled. The receiver refuses
    /// the waiting sends of that name, so their senders get the or_else calls, or dead letters. A
    /// job is removed. If its input can be read, it is stopped instead, even if it is healthy, and
    /// its actor gets the call for a failure. A table loses all its rows, unless it can be read.
    /// For a state or a type, the actor is deleted. A damaged state is first read once more on
    /// every node that has it, and stays unless all those reads find damage. Events stay stored,
    /// and are no longer reported.
    Discard {
        #[command(flatten)]
        actor: ActorName,
        /// The item's kind
        #[arg(value_parser = parse_kind)]
        kind: UnreadableKind,
        /// Its name, if it has one
        name: Option<String>,
    },
}

impl UnreadableCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        match self {
            Self::List(format) => {
                format.reply(CommandReport::Unreadable(node.inspect().unreadable().await))
            }
            Self::Discard { actor, kind, name } => {
                discard(node, &actor, kind, &name.unwrap_or_default()).await?;
                Ok(CommandReply::Discarded)
            }
        }
    }
}

pub(super) async fn discard(
    node: &Node,
    actor: &ActorName,
    kind: UnreadableKind,
    name: &str,
) -> Result<(), AdminError> {
    if !name.is_empty() && matches!(kind, UnreadableKind::Type | UnreadableKind::State) {
        return Err("nothing was discarded: a state or a type has no name".into());
    }
    let item = UnreadableItem::new(kind, &actor.to_key()?, name);
    let reason = match (kind, node.discard(item).await) {
        (_, Ok(true)) => return Ok(()),
        (UnreadableKind::State, Err(CallError::Unknown { timeout_ms })) => {
            return Err(AdminError::new(format!(
                "no answer within {timeout_ms} ms, so the outcome is unknown; a state is not discarded while its read hangs or has a transient error on any node; check the nodes' alarms, and repeat this command"
            )));
        }
        (_, Err(error)) => return Err(error.into()),
        (UnreadableKind::State, _) => "the state is readable, or the actor does not exist",
        (UnreadableKind::Table, _) => {
            "the table is readable, or the actor has none of that name; see 'actor show'"
        }
        (UnreadableKind::Job, _) => "the actor has no such job; see 'job list'",
        _ => {
            "name an item as 'unreadable list' shows it, on the node that lists it; one that is readable again stays listed for 30 s"
        }
    };
    Err(format!("nothing was discarded: {reason}").into())
}

fn parse_kind(name: &str) -> Result<UnreadableKind, String> {
    let mut kinds = UnreadableKind::ALL.into_iter();
    kinds.find(|kind| kind.name() == name).ok_or_else(|| {
        let names = UnreadableKind::ALL.map(UnreadableKind::name);
        format!("give one of the kinds: {}", names.join(", "))
    })
}

async fn versions(node: &Node) -> Result<VersionCounts, CallError> {
    let names = node.shared.type_names();
    let mut counts = BTreeMap::new();
    let mut damaged = 0;
    let mut pages = scan(&node.shared, ActorKind(0), Selection::backups());
    while let Some(page) = pages.try_next().await? {
        for ListedBackup { key, data, .. } in page.backups.iter().flatten() {
            if **data == *DAMAGED {
                damaged += 1;
            } else if !snapshot::is_stateless(data) && !is_page(key.kind()) {
                let group = (name_of(key.kind(), &names), snapshot::schema_version(data));
                *counts.entry(group).or_insert(0) += 1;
            }
        }
    }
    let item = |((actor_type, version), count)| VersionCount {
        actor_type,
        version,
        count,
    };
    let versions = Listing::of(counts.into_iter().map(item).collect());
    Ok(VersionCounts { versions, damaged })
}

/// Stores all states and rows of a type as this node writes them, without what it has dropped.
async fn migrate(node: &Node, actor_type: &str) -> CommandResult {
    let kind = kind_of(actor_type);
    let hosted = node.shared.types.get(&kind).ok_or_else(|| {
        format!("this node does not host '{actor_type}'; run the command on one that does")
    })?;
    if node.has_mixed_releases(actor_type) {
        let reason = "the members have different releases; finish the upgrade first";
        return Err(format!("nothing was migrated, since {reason}").into());
    }
    let version = hosted.schema().version;
    let hosting = hosted.hosting();
    let request = |listed: &ListedBackup| {
        let state = snapshot::state(&listed.data).filter(|_| listed.key.kind() == kind)?;
        (hosting.needs_migration(state)).then(|| Maintenance::Migrate(version).request())
    };
    let states = node.ask_each(request).await.map_err(|error| {
        format!("some states are not migrated: {error}; fix that, and repeat this command")
    })?;
    let mut counts = vec![all_done("migrated", states)?];
    if hosted.has_tables() {
        let tables = node.rewrite_tables(kind).await.map_err(|error| {
            format!("some tables are not rewritten: {error}; fix that, and repeat this command")
        })?;
        counts.push(all_done("rewritten tables", tables)?);
    }
    Ok(CommandReply::counts(counts))
}

/// The count of one step of a migration. It is an error if any actor has failed.
fn all_done(step: &str, (count, failed): (usize, NotDone)) -> Result<(&str, u64), String> {
    let (key, why) = match (failed.first_error, failed.first_refused) {
        (Some((key, error)), _) => (key, error.to_string()),
        (None, Some(key)) => (key, "'unreadable list' says why".to_owned()),
        (None, None) => return Ok((step, count as u64)),
    };
    Err(format!(
        "{step}: {count}, failed: {}; one is '{}': {why}",
        failed.count,
        key.name()
    ))
}
