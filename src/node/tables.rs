//! The part of the command `migrate` that rewrites the journals of tables. Afterwards they have no
//! row of an earlier schema version, and none that was overwritten or removed before.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;

use crate::call::Maintenance;
use crate::error::CallError;
use crate::protocol::engine::Selection;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{ActorKind, Key};

use super::Node;
use super::each_actor::NotDone;
use crate::runtime::client::scan::scan;

/// The tables of so many actors are rewritten at once.
const ACTORS_AT_ONCE: usize = 16;

/// A step is repeated after a temporary error, with this pause, and for this long. It may wait for
/// the load of its table, or for the pages of the previous steps.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRIES_MAX: Duration = Duration::from_secs(60);

impl Node {
    /// Rewrites all tables of an actor type. Returns how many needed that, and the failed actors.
    pub(super) async fn rewrite_tables(
        &self,
        kind: ActorKind,
    ) -> Result<(usize, NotDone), CallError> {
        let (mut count, mut failed) = (0, NotDone::default());
        let mut pages = scan(&self.shared, ActorKind(0), Selection::backups());
        while let Some(page) = pages.try_next().await? {
            let mut rewrites = Vec::new();
            for listed in page.backups.into_iter().flatten() {
                let snapshot = (listed.key.kind() == kind).then(|| Snapshot::decode(&listed.data));
                let tables = snapshot.and_then(Result::ok).unwrap_or_default().tables;
                let ends = tables
                    .iter()
                    .map(|table| (table.name.to_string(), table.journal.end.number()));
                if !tables.is_empty() {
                    let rewrite = self.rewrite_actor(listed.key.clone(), ends.collect());
                    rewrites.push(async { (listed.key, rewrite.await) });
                }
            }
            let mut rewrites = stream::iter(rewrites).buffer_unordered(ACTORS_AT_ONCE);
            while let Some((key, rewritten)) = rewrites.next().await {
                match rewritten {
                    Ok(tables) => count += tables,
                    Err(error) => {
                        failed.count += 1;
                        failed.first_error.get_or_insert((key, error));
                    }
                }
            }
        }
        Ok((count, failed))
    }

    /// Rewrites each of these tables up to its number. Returns how many needed that.
    async fn rewrite_actor(&self, key: Key, ends: Vec<(String, u64)>) -> Result<usize, CallError> {
        let mut count = 0;
        for (name, until) in ends {
            let step = Maintenance::RewriteTable(name, until);
            let mut has_changed = false;
            while !self.take_step(&key, &step).await? {
                has_changed = true;
            }
            count += usize::from(has_changed);
        }
        self.shared.passivate(key);
        Ok(count)
    }

    /// Returns whether the rewrite was over.
    async fn take_step(&self, key: &Key, step: &Maintenance) -> Result<bool, CallError> {
        let began = Instant::now();
        loop {
            match self.ask(key.borrowed(), step.request()).await {
                Err(error) if error.is_temporary() && began.elapsed() < RETRIES_MAX => {}
                answer => return answer,
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
