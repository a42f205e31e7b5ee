//! Finds the unreadable states that would replace readable ones, before an import changes anything.
//! The check activates no actor. The owners enforce the same rule: see `runtime/actor/import.rs`.

use std::collections::BTreeSet;

use crate::Version;
use crate::node::admin::requests::backup::key_of;
use crate::node::admin::requests::transfer::{TransferReply, TransferRequest};
use crate::saved::{Saved, SavedState};

use super::batch::ImportBatch;
use super::tally::NamedLines;
use crate::backup::client::{TransferClient, unexpected};
use crate::backup::fetch::ActorFetcher;
use crate::node::admin::target::ShellTarget;

/// How the guard learns whether the states in the cluster are readable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingStates {
    Fetched,
    /// The cluster waits for lost nodes, so any actor may have a readable state.
    AssumedReadable,
}

/// The check of one input.
pub(crate) struct StateGuard<'a> {
    target: &'a ShellTarget,
    existing: ExistingStates,
    refused: NamedLines,
}

impl<'a> StateGuard<'a> {
    pub(crate) fn new(target: &'a ShellTarget, existing: ExistingStates) -> Self {
        Self {
            target,
            existing,
            refused: NamedLines::default(),
        }
    }

    pub(crate) async fn check(&mut self, batch: ImportBatch) -> Result<(), String> {
        let mut lines = batch.lines;
        // An unreadable line without a version is invalid, and the import skips it.
        lines.retain(|(_, saved)| {
            saved.version != Version::default() && !saved.content.is_deleted()
        });
        let states = lines.iter().map(|(_, saved)| state_of(saved)).collect();
        let reasons = self.why_unreadable(states).await?;
        let mut unreadable = Vec::new();
        for ((line, saved), reason) in lines.into_iter().zip(reasons) {
            if let (Ok(key), Some(reason)) = (key_of(&saved.actor_type, &saved.key), reason) {
                unreadable.push((key, line, reason));
            }
        }
        if self.existing == ExistingStates::Fetched {
            let mut readable = BTreeSet::new();
            let hashes = unreadable.iter().map(|(key, ..)| key.hash()).collect();
            let mut fetcher = ActorFetcher::new(self.target, hashes);
            while let Some(actors) = fetcher.next_page().await? {
                let reasons = self
                    .why_unreadable(actors.iter().map(state_of).collect())
                    .await?;
                for (saved, reason) in actors.iter().zip(reasons) {
                    if reason.is_none() {
                        readable.insert(key_of(&saved.actor_type, &saved.key)?);
                    }
                }
            }
            unreadable.retain(|(key, ..)| readable.contains(key));
        }
        for (_, line, reason) in unreadable {
            self.refused.add(line, reason);
        }
        Ok(())
    }

    /// Fails if a checked line must not be imported.
    pub(crate) fn finish(self) -> Result<(), String> {
        self.refused.describe().map_or(Ok(()), |lines| {
            Err(format!(
                "an unreadable state must not replace a readable one: {lines}; correct the state, \
                 run a release that reads it, or add --allow-unreadable"
            ))
        })
    }

    async fn why_unreadable(&self, states: Vec<SavedState>) -> Result<Vec<Option<String>>, String> {
        let mut client = TransferClient::new(self.target);
        let request = TransferRequest::CheckStates(states);
        loop {
            match client.send(&request).await? {
                TransferReply::CheckedStates(reasons) => return Ok(reasons),
                TransferReply::Later(reason) => client.pause(reason).await?,
                _ => return Err(unexpected()),
            }
        }
    }
}

fn state_of(saved: &Saved) -> SavedState {
    SavedState {
        actor_type: saved.actor_type.clone(),
        state_version: saved.content.state_version,
        state: saved.content.state.clone(),
        is_edited: saved.content.is_edited,
    }
}
