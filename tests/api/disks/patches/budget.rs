//! Stores with value files, whose patched records do not all fit into memory.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use futures_util::{StreamExt, TryStreamExt, stream};
use statekeeper::Node;

use super::{BYTES, WRITE_BYTES_MAX, with_texts};
use crate::actors::text::{Text, append};
use crate::actors::{Res, actor, power_cycle};
use crate::api::disks::{flush, log_bytes, start_with_data};

const BUDGET: u64 = 64 << 20;

/// These texts together exceed the budget. Those before them stay in value files.
const PATCHED: Range<usize> = 20..200;
const BASE_BYTES: usize = 4 * BYTES;

/// The expected state of each text, by its number.
struct ExpectedTexts(Vec<String>);

impl ExpectedTexts {
    /// Appends `more` and its own number to each of these texts.
    async fn append(&mut self, node: &Node, numbers: Range<usize>, more: &str) -> Res {
        let calls = numbers.map(|number| {
            let more = format!("{more}{number}");
            self.0[number] += &more;
            async move { append(&actor(node, &number.to_string()), &more).await }
        });
        stream::iter(calls)
            .buffered(4)
            .try_collect::<Vec<_>>()
            .await?;
        flush(node).await
    }

    /// Changes these texts until the logs get only patches. A first change and a compaction write
    /// whole records.
    async fn patch(&mut self, node: &Node, numbers: Range<usize>, data: &Path) -> Res {
        for _ in 0..100 {
            let before = log_bytes(data);
            self.append(node, numbers.clone(), "+").await?;
            if log_bytes(data).abs_diff(before) < WRITE_BYTES_MAX * numbers.len() as u64 {
                return Ok(());
            }
        }
        Err("the logs get whole records".into())
    }

    async fn check(&self, node: &Node) -> Res {
        for (number, expected) in self.0.iter().enumerate() {
            let state = actor::<Text>(node, &number.to_string()).state().await?;
            assert!(state.as_ref() == Some(expected), "text {number}");
        }
        Ok(())
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cold_start_under_a_smaller_budget_and_a_rejoin_replay_patches_exactly() -> Res {
    static MEMORY_MAX: AtomicU64 = AtomicU64::new(BUDGET);
    let builder = |config| with_texts(config).memory_max(MEMORY_MAX.load(Relaxed));
    let (cluster, data) = start_with_data(2, builder).await?;
    let mut texts = ExpectedTexts(vec![String::new(); PATCHED.end]);
    let base = "-".repeat(BASE_BYTES);
    texts
        .append(&cluster.node(0), 0..PATCHED.end, &base)
        .await?;

    // With the larger budget the changed states stay in memory, and so in the log.
    MEMORY_MAX.store(16 * BUDGET, Relaxed);
    power_cycle(&cluster).await?;
    texts.patch(&cluster.node(0), PATCHED, &data).await?;
    assert!((0..2).all(|node| cluster.node(node).vitals().offloaded > 0));
    MEMORY_MAX.store(BUDGET, Relaxed);
    power_cycle(&cluster).await?;
    texts.check(&cluster.node(1)).await?;

    // Each node rejoins from its previous store. After that, no copy has stayed in memory.
    texts
        .patch(&cluster.node(0), 0..PATCHED.start, &data)
        .await?;
    for node in [1, 0] {
        cluster.restart(node).await?;
        flush(&cluster.node(node)).await?;
    }
    texts.check(&cluster.node(0)).await
}
