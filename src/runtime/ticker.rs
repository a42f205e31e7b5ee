//! The ticker: one task does all periodic work of a node. Timers are coalesced because waking an
//! idle process, or a second thread, costs more than the work itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep_until;

use crate::log::blocked;
use crate::net::Net;

use super::client::pending_replies::TICK;
use super::inbox::messages::ToMembers;
use super::load::sampler::LoadSampler;
use super::shard::runner::Runner;
use super::shared::Shared;

/// Ticks the shards and the membership, and monitors the links, until all shards have ended.
pub(crate) async fn run(shared: Arc<Shared>, runners: Vec<Arc<Runner>>) {
    let (begin, mut interval) = (Instant::now(), shared.members.tick_interval.subscribe());
    let mut path_monitor = shared.net().map(Net::path_monitor);
    let (mut shards_at, mut members_at) = (Duration::ZERO, Duration::MAX);
    let (mut is_idle, mut sampler) = (false, LoadSampler::default());
    while runners.iter().any(|it| !it.shard().inbox.is_closed()) {
        let now = begin.elapsed();
        if now >= shards_at {
            let has_missed = is_idle && now >= shards_at + TICK;
            shards_at = next(now, TICK);
            sampler.tick(&shared);
            for runner in &runners {
                runner.tick();
                // Make up the missed tick only if no client is waiting: one that arrived meanwhile
                // has not waited for two ticks.
                if has_missed && runner.shard().load.clients() == 0 {
                    runner.tick();
                }
            }
            blocked::feed_watchdog();
            if let Some(path_monitor) = &mut path_monitor {
                path_monitor.check();
            }
        }
        if now >= members_at {
            shared.members.push(ToMembers::Tick);
            members_at = Duration::MAX;
        }
        let interval_now = *interval.borrow_and_update();
        if let Some(interval) = interval_now {
            members_at = members_at.min(next(now, interval));
        }
        // While no local client is waiting, the shards' tick may be up to 100 ms late, so that it
        // coalesces with the membership's.
        is_idle = runners.iter().all(|it| it.shard().load.clients() == 0);
        let shards_until = if is_idle { shards_at + TICK } else { shards_at };
        tokio::select! {
            () = sleep_until((begin + shards_until.min(members_at)).into()) => {}
            _ = interval.changed() => {}
        }
    }
}

/// The first multiple of `period` after `now`. This aligns the ticks of different periods where
/// possible.
fn next(now: Duration, period: Duration) -> Duration {
    let beats = now.as_millis() / period.as_millis().max(1) + 1;
    period.saturating_mul(u32::try_from(beats).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_of_different_periods_come_together() {
        let next = |now, period| next(Duration::from_millis(now), Duration::from_millis(period));
        assert_eq!(next(0, 50).as_millis(), 50);
        assert_eq!(next(151, 50), next(123, 100));
        assert_eq!(next(200, 100).as_millis(), 300, "never now");
    }
}
