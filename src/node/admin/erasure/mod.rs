//! Erasure: removes from all stores the data that was deleted or overwritten before it began.
//!
//! Such data is in obsolete parts of files, but also in current records: in sends, results, stored
//! replies and tombstones. So the members first let those end, and then rewrite their files.
//!
//! ```text
//!   the asked node ── one step at a time ──▶ all members, at once
//!
//!   rewrite ─▶ sends ─▶ replies ─▶ passivations ─▶ outdated records ─▶ tombstones
//!           ─▶ rewrite ─▶ old files
//! ```
//! - *Each step ends what an earlier one leaves.* A delivery leaves a reply, an eviction outdates a
//!   record, and each of them leaves obsolete bytes.
//! - *No record escapes,* since the members stay the same, and so does the home of each key. If
//!   they change, the erasure fails. It has no state on a disk, and can always be repeated.
//! - *It ends under load.* A step waits only for what it has found at its first look.
//! - *Only the last rewrite is needed.* The first one removes old states before the long waits.
//!
//! Each rewrite compacts the log, and copies each value file that has any obsolete byte. A member
//! also reads its offloaded records, and briefly activates the actors that have stored replies.
//!
//! The ids of stored replies stay. If an active actor has quoted another in its reply to a read,
//! that reply can reach the disk later, and needs the next erasure. A node does not count as
//! missing if it was decommissioned or forgotten, or has been away for ten minutes and is in no
//! seed list. A solo node has no shell, so its program passes the command to `Node::reply`.
//!
//! This file runs an erasure on the asked node. `runtime/erasure.rs` has what its tasks share.
//!
//! | file | job |
//! | --- | --- |
//! | `requests.rs` | sends a request to another member |
//! | `member.rs` | answers those requests |
//! | `items.rs` | the steps that wait for sends, passivations and tombstones |
//! | `replies.rs`, `outdated.rs` | the steps that evict replies, and replace outdated records |
//! | `files.rs` | the steps that rewrite, list and delete files |
//! | `walk.rs` | visits the records of a member |
//! | `waiter.rs` | bounds the waits of a step, and reports them |

mod files;
mod items;
pub(crate) mod member;
mod outdated;
mod replies;
mod requests;
mod waiter;
mod walk;

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};

use crate::error::names;
use crate::log::{info, warn};
use crate::node::admin::question::Answer;
use crate::protocol::types::{NodeId, NodeName};
use crate::util::clock::{self, Utc};

use super::requests::peers::{ErasureRequest, ErasureStep};
use crate::node::Node;
use crate::runtime::erasure::ErasureStatus;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shared::Shared;

/// A send can leave a result, and that leaves a high-water mark. Each takes one round.
const SEND_ROUNDS: usize = 3;

/// A deleted page passes the deletion on to eight others, which takes one round. These rounds and
/// those above cover a segment with more pages than a cluster can hold.
const PAGE_ROUNDS: usize = 8;

impl Node {
    /// Begins an erasure in the background.
    pub(super) async fn begin_erasure(&self, deletes_old: bool) -> Result<(), String> {
        begin(&self.shared, deletes_old).await
    }

    /// The result of this node's last erasure, or what each member waits for.
    pub(super) async fn erasure_status(&self) -> Answer {
        status(&self.shared).await
    }
}

async fn begin(shared: &Arc<Shared>, deletes_old: bool) -> Result<(), String> {
    let refusal = |reason: String| format!("no erasure has begun, since {reason}");
    let conditions = shared.members.conditions();
    waiter::check_cluster(shared, &conditions.members).map_err(refusal)?;
    if !shared.members.info().status.answers() {
        let reason = "this node does not serve; 'view' says why";
        return Err(refusal(reason.to_owned()));
    }
    // The membership forgets an absent node after some minutes, so this is asked now.
    let absence = absence(shared, &conditions.members)
        .await
        .map_err(refusal)?;
    if deletes_old {
        files::check_no_loss(shared).map_err(refusal)?;
    }
    let began = Utc(clock::now_ms());
    if !shared.erasure.try_begin(began, absence.clone()) {
        let reason =
            "one is still running on this node; 'cluster erase --status --wait' waits for it";
        return Err(refusal(reason.to_owned()));
    }
    info!(target: TARGET, node = %shared.name, "an operator has begun an erasure; 'cluster erase --status' shows what it waits for");
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        let members = &conditions.members;
        let last = match deletes_old && absence.is_none() {
            true => ErasureStep::DeleteOldFiles(began.0),
            false => ErasureStep::ListOldFiles,
        };
        let result = match (run(&shared, members, last).await, absence) {
            (Ok(old_files), None) => {
                let members = names(members.iter().map(|member| &member.name));
                let line = format!(
                    "done: the stores of {members} have nothing that was deleted or overwritten before {began}"
                );
                info!(target: TARGET, node = %shared.name, "the erasure is {line}");
                Ok([vec![line], tables_caveat(&shared), old_files].concat())
            }
            (Ok(_), Some(reason)) => incomplete(
                &shared,
                &format!(
                    "the members have erased their stores, and kept their old files, but {reason}"
                ),
            ),
            (Err(reason), _) => incomplete(&shared, &reason),
        };
        shared.erasure.end(result);
    });
    Ok(())
}

async fn status(shared: &Arc<Shared>) -> Answer {
    let (began, absence) = match shared.erasure.status() {
        ErasureStatus::None => {
            return Err("no erasure has begun on this node since its start".to_owned());
        }
        ErasureStatus::Running(began, absence) => (began, absence),
        ErasureStatus::Ended(result) => return result,
    };
    let members = shared.members.info().members.clone();
    let asked = members
        .iter()
        .map(|member| ask_with_name(shared, member, ErasureRequest::Progress));
    let mut lines = vec![format!(
        "running since {began}: 'cluster erase --status' on this node says when it is done"
    )];
    lines.extend(absence);
    for answer in join_all(asked).await {
        lines.extend(answer.unwrap_or_else(|reason| vec![reason]));
    }
    Ok(lines)
}

/// The line about the tables that this node knows of. Their journals are current records.
fn tables_caveat(shared: &Shared) -> Vec<String> {
    let types = shared.types.values().filter(|hosted| hosted.has_tables());
    let line = |name| {
        format!(
            "the tables of '{name}' keep the rows that were removed or overwritten since their last 'type migrate {name}'"
        )
    };
    let mut lines = Vec::from_iter(types.map(|hosted| line(hosted.name())));
    lines.sort();
    lines
}

/// Takes all steps. Returns the lines of the `last` one.
async fn run(shared: &Arc<Shared>, members: &[NodeId], last: ErasureStep) -> Answer {
    let mut steps = vec![ErasureStep::Rewrite];
    steps.extend(repeat_n(ErasureStep::Sends, SEND_ROUNDS));
    steps.extend(repeat_n(ErasureStep::SendsOfPages, PAGE_ROUNDS));
    steps.extend([
        ErasureStep::Replies,
        ErasureStep::Passivations,
        ErasureStep::OutdatedRecords,
        ErasureStep::Tombstones,
        ErasureStep::Rewrite,
    ]);
    for step in steps {
        on_all(shared, members, step).await?;
    }
    on_all(shared, members, last).await
}

/// Has all members take a step, and joins their lines.
async fn on_all(shared: &Arc<Shared>, members: &[NodeId], step: ErasureStep) -> Answer {
    let request = || ErasureRequest::Step(step, members.to_vec());
    let asked = members
        .iter()
        .map(|member| ask_with_name(shared, &member.name, request()));
    Ok(try_join_all(asked).await?.concat())
}

/// Asks a member, which may be this node. An error begins with its name.
async fn ask(shared: &Arc<Shared>, name: &NodeName, request: ErasureRequest) -> Answer {
    let answer = match *name == shared.name {
        true => member::serve(shared, request).await,
        false => requests::send(shared, name, request).await,
    };
    answer.map_err(|reason| format!("{name}: {reason}"))
}

/// As [`ask`], and each line begins with the name too.
async fn ask_with_name(shared: &Arc<Shared>, name: &NodeName, request: ErasureRequest) -> Answer {
    let lines = ask(shared, name, request).await?;
    Ok(lines.iter().map(|line| format!("{name}: {line}")).collect())
}

/// Describes the nodes that may have a store of this cluster, but are not members. A member that
/// has restarted may not know of them, so all are asked.
async fn absence(shared: &Arc<Shared>, members: &[NodeId]) -> Result<Option<String>, String> {
    let asked = members
        .iter()
        .map(|member| ask(shared, &member.name, ErasureRequest::Absent));
    let absent = BTreeSet::from_iter(try_join_all(asked).await?.concat());
    let absent = Vec::from_iter(absent).join(", ");
    let count = members.len();
    let expected = shared.erasure.settings().members_min;
    Ok(if !absent.is_empty() {
        Some(format!(
            "these nodes are missing, and their disks may have data: {absent}; start them, or wipe their disks and run 'node forget' for them on each member"
        ))
    } else if count < expected {
        Some(format!(
            "nodes are missing, and their disks may have data: there are {count} of {expected}; start them, or wipe their disks and lower --bootstrap-expect"
        ))
    } else {
        None
    })
}

/// Logs and returns the error of an erasure. The `reason` ends with an advice.
fn incomplete(shared: &Shared, reason: &str) -> Answer {
    let line = format!(
        "the erasure is incomplete: {reason}; then repeat 'cluster erase'; it has harmed no actor"
    );
    warn!(target: TARGET, node = %shared.name, "{line}");
    Err(line)
}
