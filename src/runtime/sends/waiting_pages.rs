//! Limits the memory of the pages, of tables and of events, that wait in the outboxes of a node.
//!
//! An actor may add pages while its own take less than half of what is left of the node's share, as
//! a port of a switch may under a dynamic threshold (Choudhury and Hahne, 1998). So actors with a
//! backlog leave capacity to the others. The last append may overdraw, so that a large one passes.
//!
//! The count of an actor follows the courier's work for it, and so outlives a passivation or a
//! crash. Each append wakes the courier, and each collection corrects the count. The courier's work
//! ends with a collection, which finds the outbox empty or the actor gone.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::protocol::sends::QueuedSend;
use crate::protocol::types::{Key, is_page};
use crate::util::sync::lock;

/// For how long a refusal marks the node as overloaded.
const OVERLOADED_FOR: Duration = Duration::from_secs(3);

/// The waiting pages of one node.
#[derive(Default)]
pub(crate) struct WaitingPages(Mutex<PageCounts>);

#[derive(Default)]
struct PageCounts {
    /// None until the first sample.
    bytes_max: Option<usize>,
    by_actor: HashMap<Key, usize>,
    total: usize,
    refused_at: Option<Instant>,
}

impl WaitingPages {
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        lock(&self.0).bytes_max = Some(bytes);
    }

    /// Counts new sends to pages, if the actor may add them to this outbox. The pages of actors
    /// that an import has paused may wait for long, so they get only half of the share.
    pub(crate) fn admit(
        &self,
        actor: &Key,
        outbox: &[QueuedSend],
        sends: &[QueuedSend],
        is_paused: bool,
    ) -> bool {
        lock(&self.0).admit(actor, page_bytes(outbox), page_bytes(sends), is_paused)
    }

    /// Records what an actor has in its outbox now.
    pub(crate) fn record(&self, actor: &Key, outbox: &[QueuedSend]) {
        lock(&self.0).set(actor, page_bytes(outbox));
    }

    /// Forgets all actors, since the courier has no work for any.
    pub(super) fn clear(&self) {
        let mut counts = lock(&self.0);
        counts.by_actor = HashMap::new();
        counts.total = 0;
    }

    /// Whether an append was refused lately.
    pub(crate) fn is_overloaded(&self) -> bool {
        let refused_at = lock(&self.0).refused_at;
        refused_at.is_some_and(|at| at.elapsed() < OVERLOADED_FOR)
    }
}

impl PageCounts {
    fn admit(&mut self, actor: &Key, own: usize, added: usize, is_paused: bool) -> bool {
        let of_others = self.total - self.by_actor.get(actor).unwrap_or(&0);
        let share = self.share() / if is_paused { 2 } else { 1 };
        let is_admitted = own < share.saturating_sub(of_others + own) / 2;
        if is_admitted {
            self.set(actor, own + added);
        } else {
            self.refused_at = Some(Instant::now());
        }
        is_admitted
    }

    fn set(&mut self, actor: &Key, bytes: usize) {
        // One large append must not shut out all other actors.
        let bytes = bytes.min(self.share() / 2);
        let before = match bytes {
            0 => self.by_actor.remove(actor),
            _ => self.by_actor.insert(actor.clone(), bytes),
        };
        self.total = self.total + bytes - before.unwrap_or(0);
    }

    fn share(&self) -> usize {
        self.bytes_max.unwrap_or(usize::MAX)
    }
}

fn page_bytes(sends: &[QueuedSend]) -> usize {
    let to_pages = sends.iter().filter(|send| is_page(send.to.kind()));
    to_pages.map(QueuedSend::call_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    const SHARE: usize = 900;

    fn counts() -> PageCounts {
        PageCounts {
            bytes_max: Some(SHARE),
            ..PageCounts::default()
        }
    }

    fn key(number: usize) -> Key {
        Key::new(ActorKind(1), number.to_string())
    }

    /// Appends until an append is refused, and returns the bytes that wait then.
    fn fill(counts: &mut PageCounts, number: usize, step: usize, is_paused: bool) -> usize {
        let mut sizes = (0..=10 * SHARE).step_by(step);
        let refused = sizes.find(|own| !counts.admit(&key(number), *own, step, is_paused));
        refused.expect("a refusal")
    }

    #[test]
    fn each_backlog_leaves_capacity_to_others_until_the_share_is_taken() {
        let mut counts = counts();
        let backlogs = [0, 1, 2].map(|number| fill(&mut counts, number, 10, false));
        assert_eq!(backlogs, [300, 200, 140]);
        let further = (3..100).map(|number| fill(&mut counts, number, 10, false));
        assert_eq!(further.sum::<usize>(), SHARE - 640);
        (0..100).for_each(|number| counts.set(&key(number), 0));
        assert_eq!((counts.total, counts.by_actor.len()), (0, 0));
    }

    #[test]
    fn neither_a_large_append_nor_paused_actors_shut_out_the_others() {
        let mut counts = counts();
        assert_eq!(fill(&mut counts, 0, 2 * SHARE, false), 2 * SHARE);
        (1..100).for_each(|number| _ = fill(&mut counts, number, 10, true));
        assert_eq!(fill(&mut counts, 100, 10, false), 150);
    }
}
