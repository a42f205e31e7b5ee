//! The requests of an import for one batch, with their retries.

use crate::node::admin::requests::transfer::{
    BATCH_ACTORS_MAX, Imported, TransferReply, TransferRequest,
};
use crate::saved::{PAGE_TYPES, Saved};

use super::reader::BATCH_BYTES;
use super::tally::{ImportTally, LineName};
use crate::backup::client::{TransferClient, unexpected};

/// The actors of one request.
#[derive(Default)]
pub(crate) struct ImportBatch {
    pub(crate) lines: Vec<(LineName, Saved)>,
    pub(super) bytes: usize,
}

impl ImportBatch {
    /// Adds an actor. If the batch is then full, this takes and returns it.
    pub(crate) fn push(&mut self, saved: Saved) -> Option<Self> {
        self.bytes += saved.actor_type.len() + saved.key.len() + saved.content.approx_bytes();
        let name = LineName::Actor(saved.actor_type.clone(), saved.key.clone());
        self.lines.push((name, saved));
        let is_full = self.lines.len() >= BATCH_ACTORS_MAX || self.bytes >= BATCH_BYTES;
        is_full.then(|| std::mem::take(self))
    }
}

/// Repeats a request until its reply is [`TransferReply::Synced`], and returns that epoch.
pub(super) async fn sync(
    client: &mut TransferClient<'_>,
    request: TransferRequest,
) -> Result<u64, String> {
    loop {
        match client.send(&request).await? {
            TransferReply::Synced(epoch) => return Ok(epoch),
            TransferReply::Later(reason) => client.pause(reason).await?,
            _ => return Err(unexpected()),
        }
    }
}

/// Sends actors to the node until each has an outcome.
pub(super) async fn import_batch(
    client: &mut TransferClient<'_>,
    mut open: Vec<(LineName, Saved)>,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<(), String> {
    while !open.is_empty() {
        let before = open.len();
        let later = send_batch(client, &mut open, replaces, tally).await?;
        if open.len() < before {
            client.record_progress();
        }
        if let Some(reason) = later {
            client.pause(reason).await?;
        }
    }
    Ok(())
}

/// Sends actors to the node. Those that need a retry stay in `open`, and the reason for one of them
/// is returned.
async fn send_batch(
    client: &TransferClient<'_>,
    open: &mut Vec<(LineName, Saved)>,
    replaces: bool,
    tally: &mut ImportTally,
) -> Result<Option<String>, String> {
    let actors = open.iter().map(|(_, saved)| saved.clone()).collect();
    let request = TransferRequest::import(actors, replaces);
    let outcomes = match client.send(&request).await? {
        TransferReply::Imported(outcomes) if outcomes.len() == open.len() => outcomes,
        TransferReply::Later(reason) => return Ok(Some(reason)),
        _ => return Err(unexpected()),
    };
    let mut later = None;
    for ((line, saved), outcome) in std::mem::take(open).into_iter().zip(outcomes) {
        let outcome = match outcome {
            Imported::Unreadable { existed, reason } => {
                // A removal leaves nothing that could be unreadable.
                if saved.content.approx_bytes() > 0 {
                    tally.unreadable.add(line.clone(), reason);
                }
                if existed {
                    Imported::Existed
                } else {
                    Imported::New
                }
            }
            other => other,
        };
        // An earlier import may have paused an actor that exists.
        let needs_check = outcome == Imported::Existed || PAGE_TYPES.contains(&&*saved.actor_type);
        let needs_resume =
            saved.content.is_paused || needs_check && saved.content.restore_epoch.is_none();
        if needs_resume && matches!(outcome, Imported::New | Imported::Existed) {
            let actor = (saved.actor_type.clone(), saved.key.clone());
            tally.to_resume.push(actor);
        }
        match outcome {
            Imported::New | Imported::Unreadable { .. } => tally.new += 1,
            Imported::Existed => tally.existed += 1,
            Imported::Refused(reason) => tally.refused.add(line, reason),
            Imported::Later(reason) => {
                open.push((line, saved));
                later = Some(reason);
            }
        }
    }
    Ok(later)
}

/// Ends the import of these actors with such requests, and removes each one for which that is done.
/// Returns how many have the outcome [`Imported::Existed`].
pub(super) async fn end_all(
    client: &mut TransferClient<'_>,
    paused: &mut Vec<(String, String)>,
    request: fn(Vec<(String, String)>) -> TransferRequest,
) -> Result<u64, String> {
    let mut existed = 0;
    while !paused.is_empty() {
        let mut bytes = 0;
        let batch = paused
            .iter()
            .rev()
            .take(BATCH_ACTORS_MAX)
            .take_while(|(actor_type, key)| {
                bytes += actor_type.len() + key.len();
                bytes < BATCH_BYTES
            });
        let start = paused.len() - batch.count();
        let actors = paused[start..].to_vec();
        let outcomes = match client.send(&request(actors)).await? {
            TransferReply::Imported(outcomes) if start + outcomes.len() == paused.len() => outcomes,
            _ => return Err(unexpected()),
        };
        let mut later = None;
        for (actor, outcome) in paused.split_off(start).into_iter().zip(outcomes) {
            existed += u64::from(outcome == Imported::Existed);
            match outcome {
                Imported::New | Imported::Existed | Imported::Unreadable { .. } => {
                    client.record_progress();
                }
                Imported::Refused(reason) => return Err(reason),
                Imported::Later(reason) => {
                    paused.push(actor);
                    later = Some(reason);
                }
            }
        }
        if let Some(reason) = later {
            client.pause(reason).await?;
        }
    }
    Ok(existed)
}
