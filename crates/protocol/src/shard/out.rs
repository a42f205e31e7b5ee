//! The output queues of a shard, by destination.

use std::collections::VecDeque;

use super::super::engine::{self, CallAnswer, Effects, Msg};
use super::super::types::{Key, NodeId};
use super::effect::Effect;
use super::exchange::Exchange;
use super::hints::Hints;

/// The output of a shard. A rule that is given it may send messages, and emit effects for the
/// driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Out {
    /// The messages queued for peers.
    pub(super) exchange: Exchange,
    /// Where requests were forwarded.
    pub(super) hints: Hints,
    /// The effects queued for the driver.
    pub(super) effects: VecDeque<Effect>,
    /// The answers to clients, by token. They are frequent, and much smaller than an effect.
    answers: VecDeque<(u64, CallAnswer)>,
    /// The other effects of the engine's current step.
    of_engine: VecDeque<engine::Effect>,
    /// The most bytes of answers that are queued for one peer.
    bytes_max: usize,
}

impl Out {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            exchange: Exchange::default(),
            hints: Hints::default(),
            effects: VecDeque::new(),
            answers: VecDeque::new(),
            of_engine: VecDeque::new(),
            bytes_max,
        }
    }

    /// Queues a message for a peer.
    pub(super) fn send(&mut self, to: &NodeId, msg: Msg) {
        // A deserialized id has its own copy of the name. The hints share one, which stays cached.
        let (to, queue) = self.exchange.entry(to);
        if let Msg::Forward { key, request, .. } = &msg
            && !request.again
        {
            self.hints.learn(key, to);
        }
        queue.push(msg, self.bytes_max);
    }

    /// The next effect for the driver. Answers come last.
    #[inline]
    pub(super) fn next_effect(&mut self) -> Option<Effect> {
        if !self.effects.is_empty() {
            return pop(&mut self.effects);
        }
        pop(&mut self.answers).map(|(token, answer)| Effect::Answer { token, answer })
    }

    /// The next effect of the engine that the shard must interpret.
    #[inline]
    pub(super) fn next_of_engine(&mut self) -> Option<engine::Effect> {
        pop(&mut self.of_engine)
    }
}

impl Effects for Out {
    fn push(&mut self, effect: engine::Effect) {
        match effect {
            engine::Effect::Send { to, msg } => self.send(&to, msg),
            engine::Effect::Sync { to, key } => self.exchange.peer_queue(&to).sync(&key),
            effect => self.of_engine.push_back(effect),
        }
    }

    fn answer(&mut self, token: u64, answer: CallAnswer) {
        self.answers.push_back((token, answer));
    }

    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.exchange.peer_queue(to).copy(key, awaited);
    }
}

/// Takes the first item. An emptied queue restarts at the beginning of its buffer, which is still
/// in the CPU cache.
#[inline]
fn pop<T>(queue: &mut VecDeque<T>) -> Option<T> {
    let first = queue.pop_front()?;
    if queue.is_empty() {
        queue.clear();
    }
    Some(first)
}
