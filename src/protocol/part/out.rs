//! What a part has to say, sorted by where it goes.

use std::collections::VecDeque;

use super::super::engine::{self, Effects, Msg};
use super::super::types::{Key, NodeId};
use super::effect::Effect;
use super::exchange::Exchange;
use super::hints::Hints;

/// The output of a part. A rule that gets it may send messages, and give the driver effects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Out {
    /// What waits for peers.
    pub(super) exchange: Exchange,
    /// Where requests went.
    pub(super) hints: Hints,
    /// What waits for the driver.
    pub(super) effects: VecDeque<Effect>,
    /// The effects of the engine's current step.
    of_engine: VecDeque<engine::Effect>,
    /// The most bytes of answers that wait for one peer.
    bytes_max: usize,
}

impl Out {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            exchange: Exchange::default(),
            hints: Hints::default(),
            effects: VecDeque::new(),
            of_engine: VecDeque::new(),
            bytes_max,
        }
    }

    /// Queues a message for a peer.
    pub(super) fn send(&mut self, to: &NodeId, msg: Msg) {
        if let Msg::Forward { key, request, .. } = &msg
            && !request.again
        {
            self.hints.learn(key, to);
        }
        self.exchange.outbox(to).push(msg, self.bytes_max);
    }

    /// The next effect of the engine that the part must interpret.
    pub(super) fn next_of_engine(&mut self) -> Option<engine::Effect> {
        self.of_engine.pop_front()
    }
}

impl Effects for Out {
    fn push(&mut self, effect: engine::Effect) {
        self.of_engine.push_back(effect);
    }

    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.exchange.outbox(to).copy(key, awaited);
    }
}
