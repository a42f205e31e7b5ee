//! How far the timers, the sends and the jobs of a node are behind, for a metric and an alarm.

use crate::node::sends::{oldest_ms, report};
use crate::protocol::shard::TICK_MS;
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::clock;
use crate::util::sync::lock;

/// The alarm threshold.
const BEHIND_MS_MAX: u64 = 30_000;

/// The longest delay of any background work, in milliseconds.
pub(crate) fn behind_ms(shared: &Shared) -> u64 {
    delays_ms(shared)
        .into_iter()
        .map(|(_, ms)| ms)
        .max()
        .unwrap_or(0)
}

/// The finding, if work is far behind while some waits for memory.
pub(super) fn work_behind(shared: &Shared) -> Option<Finding> {
    let mut shards = shared.shards.iter();
    if !shards.any(|shard| lock(&shard.actors).lag.lacks_memory) {
        return None;
    }
    let (work, ms) = delays_ms(shared).into_iter().max_by_key(|(_, ms)| *ms)?;
    (ms > BEHIND_MS_MAX).then(|| {
        Finding::new(
            format!(
                "background work waits for memory, and is behind: {work} by {} s",
                ms / 1_000
            ),
            "if the delay keeps growing, give the nodes more memory (--memory-max)",
        )
    })
}

fn delays_ms(shared: &Shared) -> [(&'static str, u64); 4] {
    let now_ms = clock::now_ms();
    let lags = Vec::from_iter(shared.shards.iter().map(|shard| lock(&shard.actors).lag));
    let timers_ms = lags.iter().map(|lag| lag.timers_ms).max();
    let wake_ups_ms = lags.iter().map(|lag| lag.wake_up_ticks * TICK_MS).max();
    let tasks = shared.jobs().all();
    let queued_ms = tasks
        .iter()
        .filter_map(|task| task.place.waits_since_ms())
        .min();
    [
        ("timers", timers_ms.unwrap_or(0)),
        ("sends", oldest_ms(&report(shared, 1), now_ms)),
        (
            "jobs",
            queued_ms.map_or(0, |since| now_ms.saturating_sub(since)),
        ),
        (
            "the sends and jobs of passivated actors",
            wake_ups_ms.unwrap_or(0),
        ),
    ]
}
