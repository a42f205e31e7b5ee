//! Moves actors whose jobs wait for a permit to members with a shorter queue.
//! `protocol/src/balance.rs` has the rule, and the rebalancer says when it applies.

use crate::protocol::balance::shorter_queue;
use crate::protocol::load::JobLoad;
use crate::protocol::types::Member;
use crate::util::clock;

use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;

/// The most actors that one plan moves for one job type.
const MOVES_MAX: usize = 160;

/// A job moves only if it has waited this long, so that a short burst moves nothing.
const WAITED_MS_MIN: u64 = 500;

/// Asks the shards for the moves of one plan. `targets` are the members that may take actors.
pub(super) fn move_waiting_jobs(shared: &Shared, targets: &[(Member, JobLoad)]) {
    let (jobs, now_ms) = (shared.jobs(), clock::now_ms());
    let load = jobs.permits.load();
    for queue in jobs.permits.queues() {
        let len_at = |load: &JobLoad| load.queue_len(&queue.id, queue.max);
        let hosts = targets.iter().filter(|it| it.0.hosts.has(queue.id.0));
        let (hosts, mut others): (Vec<_>, Vec<_>) =
            hosts.map(|it| (&it.0.id, len_at(&it.1))).unzip();
        let mut own = len_at(&load);
        if shorter_queue(own, &others, 1).is_none() {
            continue;
        }
        let mut waiting = jobs.waiting_in(&queue);
        waiting.retain(|it| it.since_ms.abs_diff(now_ms) >= WAITED_MS_MIN);
        waiting.sort_unstable_by_key(|it| it.since_ms);
        // The newest jobs move, since the oldest are about to get their permit here.
        for actor in waiting.into_iter().rev().take(MOVES_MAX) {
            let (key, count) = (actor.key, actor.count as i64);
            // An actor in several queues needs a free permit, or another queue could send it back.
            if let Some(at) = shorter_queue(own, &others, count)
                && (!actor.waits_elsewhere || others[at] < 0)
            {
                // The target's share counts twice, since other members may give it jobs too.
                (own, others[at]) = (own - count, others[at] + 2 * count);
                let inbox = &shared.shards[shard_of(key.borrowed())].inbox;
                inbox.push(ToShard::MoveForJobs(key, hosts[at].clone()));
            }
        }
    }
}
