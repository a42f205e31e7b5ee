//! What a part has to say, sorted by where it goes.

use std::collections::VecDeque;

use super::super::engine::{self, Answer, Effects, Msg};
use super::super::types::{Key, NodeId};
use super::effect::Effect;
use super::exchange::Exchange;
use super::hints::Hints;

/// The part's own tokens begin here. Those of its driver are lower.
pub(super) const OWN_TOKENS: u64 = 1 << 63;

/// The output of a part. A rule that gets it may send messages, and give the driver effects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Out {
    /// What waits for peers.
    pub(super) exchange: Exchange,
    /// Where requests went.
    pub(super) hints: Hints,
    /// What waits for the driver.
    pub(super) effects: VecDeque<Effect>,
    /// The answers to clients, by token. They are frequent, and much smaller than an effect.
    answers: VecDeque<(u64, Answer)>,
    /// The other effects of the engine's current step.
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
            answers: VecDeque::new(),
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

    /// The next effect for the driver. Answers come last.
    #[inline]
    pub(super) fn next_effect(&mut self) -> Option<Effect> {
        if !self.effects.is_empty() {
            return pop(&mut self.effects);
        }
        pop(&mut self.answers).map(|(token, answer)| Effect::Answer { token, answer })
    }

    /// The next effect of the engine that the part must interpret.
    #[inline]
    pub(super) fn next_of_engine(&mut self) -> Option<engine::Effect> {
        pop(&mut self.of_engine)
    }
}

impl Effects for Out {
    fn push(&mut self, effect: engine::Effect) {
        match effect {
            engine::Effect::Send { to, msg } => self.send(&to, msg),
            effect => self.of_engine.push_back(effect),
        }
    }

    fn answer(&mut self, token: u64, answer: Answer) {
        match token < OWN_TOKENS {
            true => self.answers.push_back((token, answer)),
            false => self.push(engine::Effect::Answer { token, answer }),
        }
    }

    fn copy(&mut self, to: &NodeId, key: &Key, awaited: bool) {
        self.exchange.outbox(to).copy(key, awaited);
    }
}

/// Takes the first item. An empty queue goes back to the beginning of its memory, which is still in the processor's cache.
#[inline]
fn pop<T>(queue: &mut VecDeque<T>) -> Option<T> {
    let first = queue.pop_front()?;
    if queue.is_empty() {
        queue.clear();
    }
    Some(first)
}
