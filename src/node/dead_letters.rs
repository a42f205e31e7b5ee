//! Lists, retries and discards the dead letters of the cluster. The rule is in
//! `protocol/src/dead_letters.rs`.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::call::Maintenance;
use crate::error::CallError;
use crate::inspect::work::DeadLetter;
use crate::log::warn;
use crate::protocol::engine::{ListedBackup, Selection};
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{ActorKind, Key};
use crate::runtime::actor::dead_letters::describe;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shared::Shared;
use crate::saved::name_of;

use super::Node;
use crate::runtime::client::scan::scan;

/// How many actors retry or discard their dead letters at a time.
const ASKED_MAX: usize = 64;

/// An actor, and its dead letters with their ids.
type HeldLetters = (Key, Vec<(u64, DeadLetter)>);

impl Node {
    /// The [dead letters](crate::guide::errors#dead-letters) of the whole cluster, in no order.
    ///
    /// # Errors
    /// As for [`keys`](Self::keys). The stream ends after an error.
    #[doc(alias = "dead-letter queue", alias = "DLQ")]
    pub fn dead_letters(&self) -> BoxStream<'static, Result<DeadLetter, CallError>> {
        let of_actor = |(_, letters): HeldLetters| {
            stream::iter(letters.into_iter().map(|(_, letter)| Ok(letter)))
        };
        holders(&self.shared).map_ok(of_actor).try_flatten().boxed()
    }

    /// Retries the chosen [dead letters](Self::dead_letters), and returns their number. This does
    /// not wait for their outcome. Work that fails again is a dead letter again.
    ///
    /// A timer fires with its old time. A job only delivers its last call. A send arrives after the
    /// later sends to its receiver, so out of order.
    ///
    /// # Errors
    /// Some may have been retried. Repeat the call for the others.
    pub async fn retry_dead_letters(
        &self,
        is_chosen: impl Fn(&DeadLetter) -> bool,
    ) -> Result<usize, CallError> {
        let action = (Maintenance::RetryDeadLetters as fn(_) -> _, "retried");
        self.change_dead_letters(action, is_chosen).await
    }

    /// Discards the chosen [dead letters](Self::dead_letters) for good, and returns their number.
    ///
    /// # Errors
    /// Some may have been discarded. Repeat the call for the others.
    pub async fn discard_dead_letters(
        &self,
        is_chosen: impl Fn(&DeadLetter) -> bool,
    ) -> Result<usize, CallError> {
        let action = (Maintenance::DiscardDeadLetters as fn(_) -> _, "discarded");
        self.change_dead_letters(action, is_chosen).await
    }

    /// Sends each actor a request with the ids of its chosen dead letters. One that fails holds up
    /// no other. `done` is for the log.
    async fn change_dead_letters(
        &self,
        (request, done): (fn(Vec<u64>) -> Maintenance, &str),
        is_chosen: impl Fn(&DeadLetter) -> bool,
    ) -> Result<usize, CallError> {
        let ask = |(key, letters): HeldLetters| {
            let chosen = letters.iter().filter(|(_, letter)| is_chosen(letter));
            let ids: Vec<u64> = chosen.map(|(id, _)| *id).collect();
            async move {
                if ids.is_empty() {
                    return Ok(0);
                }
                self.ask::<usize>(key.borrowed(), request(ids).request())
                    .await
            }
        };
        let mut answers = holders(&self.shared)
            .map_ok(ask)
            .try_buffer_unordered(ASKED_MAX);
        let (mut count, mut first_error) = (0, None);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(of_actor) => count += of_actor,
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        if count > 0 {
            warn!(target: TARGET, node = %self.name(), count, "an operator has {done} dead letters");
        }
        first_error.map_or(Ok(count), Err)
    }
}

/// Scans the cluster for the actors that have dead letters.
fn holders(shared: &Arc<Shared>) -> BoxStream<'static, Result<HeldLetters, CallError>> {
    let names = shared.type_names();
    // A record that no disk can read has an alarm of its own.
    let read = move |ListedBackup { key, data, .. }| {
        let letters = Snapshot::decode(&data).unwrap_or_default().dead_letters.0;
        let described = letters.iter().map(|letter| {
            let type_name = |key: &Key| name_of(key.kind(), &names);
            (letter.id(&key), describe(&key, letter, type_name))
        });
        let described = described.collect();
        (key, described)
    };
    scan(shared, ActorKind(0), Selection::dead_letters())
        .map_ok(|page| stream::iter(page.backups.unwrap_or_default().into_iter().map(Ok)))
        .try_flatten()
        .map_ok(read)
        .boxed()
}
