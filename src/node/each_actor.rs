//! Sends a request to each of very many actors, without leaving them active.

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;

use super::Node;
use crate::error::CallError;
use crate::protocol::engine::{ListedBackup, Request, Selection};
use crate::protocol::types::{ActorKind, Key, KeyRef};
use crate::runtime::client::scan::scan;

/// So many actors are asked at once.
pub(super) const ASKED_MAX: usize = 1_000;

impl Node {
    /// Scans the backups of the cluster, and sends each actor its request, if it has one. Returns
    /// how many have answered true, and the others.
    pub(super) async fn ask_each(
        &self,
        request_of: impl Fn(&ListedBackup) -> Option<Request>,
    ) -> Result<(usize, NotDone), CallError> {
        let (mut count, mut others) = (0, NotDone::default());
        let mut pages = scan(&self.shared, ActorKind(0), Selection::backups());
        while let Some(page) = pages.try_next().await? {
            for batch in page.backups.unwrap_or_default().chunks(ASKED_MAX) {
                let asked = batch.iter().filter_map(|it| {
                    let answer = self.ask_and_passivate(it.key.borrowed(), request_of(it)?);
                    Some(async move { (&it.key, answer.await) })
                });
                for (key, answer) in join_all(Vec::from_iter(asked)).await {
                    count += usize::from(answer == Ok(true));
                    others.count += usize::from(answer != Ok(true));
                    match answer {
                        Ok(false) => _ = others.first_refused.get_or_insert_with(|| key.clone()),
                        Err(error) => _ = others.first_error.get_or_insert((key.clone(), error)),
                        Ok(true) => {}
                    }
                }
            }
        }
        Ok((count, others))
    }

    /// Passivates the actor that the request has activated, because a million active actors would
    /// fill this node's memory.
    pub(super) async fn ask_and_passivate<T: DeserializeOwned>(
        &self,
        key: KeyRef<'_>,
        request: Request,
    ) -> Result<T, CallError> {
        // The import waits for all its lines at once.
        let reply = self.ask(key, request.write_behind()).await?;
        self.shared.passivate(key.to_key());
        Ok(reply)
    }
}

/// The actors that have answered false to a request, or have failed.
#[derive(Default)]
pub(super) struct NotDone {
    pub(super) count: usize,
    pub(super) first_refused: Option<Key>,
    pub(super) first_error: Option<(Key, CallError)>,
}
