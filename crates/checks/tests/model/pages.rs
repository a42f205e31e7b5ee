//! The records of pages, and the sends that store and delete them, for the models of histories and
//! tables.
//!
//! Sends are as their own model shows them: each is handled once, in order for one pair of actors,
//! after it is durable; and it is settled after its effect is durable.

use std::collections::BTreeMap;

use statekeeper_protocol::history::{PageOrder, Segment, StoredHistory};
use statekeeper_protocol::sends::QueuedSend;
use statekeeper_protocol::types::Key;

/// The pages of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Pages {
    pub(crate) outbox: Vec<QueuedSend>,
    /// The sends of the outbox that were handled.
    handled: Vec<QueuedSend>,
    /// The deletions that pages have passed on.
    passed_on: Vec<QueuedSend>,
    pub(crate) records: BTreeMap<Key, StoredHistory>,
}

/// One step of the send with this index.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum SendStep {
    Deliver(usize),
    Settle(usize),
    DeliverPassedOn(usize),
}

impl Pages {
    pub(crate) fn steps(&self) -> impl Iterator<Item = SendStep> {
        let of_outbox = (0..self.outbox.len())
            .flat_map(|index| [SendStep::Deliver(index), SendStep::Settle(index)]);
        of_outbox.chain((0..self.passed_on.len()).map(SendStep::DeliverPassedOn))
    }

    /// Takes a step, unless the rules of sends forbid it. `durable` is what the disks have.
    pub(crate) fn take(&mut self, step: SendStep, durable: &Self) -> Option<()> {
        match step {
            SendStep::Deliver(index) => {
                let (earlier, send) = (&self.outbox[..index], self.outbox[index].clone());
                let is_handled = |it: &QueuedSend| self.handled.contains(it);
                let is_next = earlier.iter().all(|it| it.to != send.to || is_handled(it));
                if !is_next || is_handled(&send) || !durable.outbox.contains(&send) {
                    return None;
                }
                self.handle(&send);
                self.handled.push(send);
                self.handled.sort_by_key(|it| it.call.to_vec());
            }
            SendStep::Settle(index) => {
                let send = self.outbox.remove(index);
                let is_first = self.outbox[..index].iter().all(|it| it.to != send.to);
                if !is_first || !durable.handled.contains(&send) {
                    return None;
                }
                self.handled.retain(|it| *it != send);
            }
            SendStep::DeliverPassedOn(index) => {
                let send = self.passed_on.remove(index);
                self.handle(&send);
            }
        }
        Some(())
    }

    /// Loses all copies of the page with this index.
    pub(crate) fn lose(&mut self, index: usize, durable: &mut Self) -> Option<()> {
        let key = self.records.keys().nth(index)?.clone();
        self.records.remove(&key);
        durable.records.remove(&key);
        Some(())
    }

    /// Whether a send is on its way, or else each page belongs to one of these segments.
    pub(crate) fn belong_to(&self, segments: &[Segment]) -> bool {
        let is_wanted = |key: &Key| {
            segments.iter().any(|segment| {
                (segment.first_page..=segment.last.page()).any(|page| segment.id.key(page) == *key)
            })
        };
        !self.outbox.is_empty() || !self.passed_on.is_empty() || self.records.keys().all(is_wanted)
    }

    fn handle(&mut self, send: &QueuedSend) {
        match PageOrder::of_call(&send.call).expect("an order") {
            PageOrder::Store(.., page) => {
                let record = StoredHistory::of_page(page);
                self.records.insert(send.to.clone(), record);
            }
            PageOrder::Delete(segment, pages) => {
                self.records.remove(&send.to);
                self.passed_on.extend(segment.pass_on(pages));
            }
        }
    }
}
