//! The commands about jobs and dead letters.

use clap::{Args, Subcommand};
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::actor::{ActorName, check_type};
use super::reply::{CommandReply, CommandReport, CommandResult, Format};
use super::upgrades::discard;
use crate::call::unreadable::UnreadableKind;
use crate::error::CallError;
use crate::inspect::work::DeadLetter;
use crate::inspect::{LISTED_MAX, Listing};
use crate::node::Node;
use crate::node::admin::error::AdminError;

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum JobCommand {
    /// Lists the jobs, and why they wait
    ///
    /// Lists the jobs of all nodes, failing ones first, with their attempts and errors. 'job run'
    /// runs a waiting one now, and 'job fail' ends one.
    List(Format),
    /// Runs a waiting job now
    ///
    /// Ends the backoff of a job, so that its next attempt begins.
    Run(JobName),
    /// Cancels a job for good, even if it hangs
    ///
    /// Stops a job, wherever it runs or waits. The job is not retried, and its actor gets the call
    /// for a failure. A job that this release cannot read is only removed.
    Fail(JobName),
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct JobName {
    #[command(flatten)]
    actor: ActorName,
    /// The job's name, as in 'job list'
    name: String,
}

impl JobCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        match self {
            Self::List(format) => format.reply(CommandReport::Jobs(node.inspect().jobs().await)),
            Self::Run(JobName { actor, name }) => {
                node.run_job(&actor.actor_type, &actor.key, &name).await?;
                Ok(CommandReply::Done)
            }
            Self::Fail(JobName { actor, name }) => {
                discard(node, &actor, UnreadableKind::Job, &name).await?;
                Ok(CommandReply::Done)
            }
        }
    }
}

#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub(crate) enum DeadLetterCommand {
    /// Lists the timers, sends and jobs that failed
    ///
    /// Lists the work that has failed with nobody to tell, the oldest first. ACTOR and METHOD say
    /// where it has failed, so for a send they name the receiver. A job is listed under its type,
    /// if its result method has failed. 'cluster export' has the arguments.
    List {
        #[command(flatten)]
        filter: DeadLetterFilter,
        #[command(flatten)]
        format: Format,
    },
    /// Runs failed work again
    ///
    /// Needs a TYPE or an --id. A timer fires with its old time. A job does not run again, but
    /// delivers its outcome. A send arrives out of order, after the later sends to its receiver.
    /// Work that fails again returns to 'dead-letter list'.
    Retry(DeadLetterFilter),
    /// Discards failed work for good
    ///
    /// Needs a TYPE or an --id. No actor is told. A job that waits for a discarded one begins.
    Discard(DeadLetterFilter),
}

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub(crate) struct DeadLetterFilter {
    /// Only the dead letters of this actor type
    #[arg(value_name = "TYPE")]
    actor_type: Option<String>,
    /// Only those of the actor with this key
    #[arg(long)]
    key: Option<String>,
    /// Only those of this method
    #[arg(long)]
    method: Option<String>,
    /// Only the one with this id
    #[arg(long)]
    id: Option<String>,
}

impl DeadLetterCommand {
    pub(super) async fn run(self, node: &Node) -> CommandResult {
        match self {
            Self::List { filter, format } => {
                let letters = filter.oldest(node).await?;
                if let (Some(actor_type), []) = (&filter.actor_type, &letters.items[..]) {
                    check_type(node, actor_type)?;
                }
                format.reply(CommandReport::DeadLetters(letters))
            }
            Self::Retry(filter) | Self::Discard(filter)
                if filter.actor_type.is_none() && filter.id.is_none() =>
            {
                Err("nothing has changed; name a TYPE or an --id of 'dead-letter list'".into())
            }
            Self::Retry(filter) => {
                let retried = node.retry_dead_letters(|letter| filter.matches(letter));
                Ok(CommandReply::Retried(changed(retried.await, "retried")?))
            }
            Self::Discard(filter) => {
                let discarded = node.discard_dead_letters(|letter| filter.matches(letter));
                let count = changed(discarded.await, "discarded")?;
                Ok(CommandReply::counts([("discarded", count as u64)]))
            }
        }
    }
}

impl DeadLetterFilter {
    async fn oldest(&self, node: &Node) -> Result<Listing<DeadLetter>, CallError> {
        let keep_oldest = |mut listing: Listing<DeadLetter>| {
            listing.items.sort_by_key(|letter| letter.since);
            listing.truncated(LISTED_MAX)
        };
        let mut letters = node.dead_letters();
        let mut listing = Listing::of(Vec::new());
        while let Some(letter) = letters.try_next().await? {
            if self.matches(&letter) {
                listing.items.push(letter);
            }
            if listing.items.len() >= 2 * LISTED_MAX {
                listing = keep_oldest(listing);
            }
        }
        Ok(keep_oldest(listing))
    }

    fn matches(&self, letter: &DeadLetter) -> bool {
        let fits = |wanted: &Option<String>, found: &String| wanted.iter().all(|one| one == found);
        fits(&self.actor_type, &letter.actor_type)
            && fits(&self.key, &letter.key)
            && fits(&self.method, &letter.method)
            && fits(&self.id, &letter.id)
    }
}

/// The number of dead letters that are `done`. It is an error if there are none.
fn changed(count: Result<usize, CallError>, done: &str) -> Result<usize, AdminError> {
    match count {
        Ok(0) => {
            Err("nothing has changed: there is no such dead letter; see 'dead-letter list'".into())
        }
        Ok(count) => Ok(count),
        Err(error) => Err(AdminError::new(format!(
            "some dead letters may not be {done}: {error}; fix that, and repeat this command"
        ))),
    }
}
