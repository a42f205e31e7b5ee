//! L1 of `docs/internals/ARCHITECTURE.md`: a caller that waits gets the first reply that a handler
//! of the final state has given. `effects.rs` checks that no retry runs its method again.

use std::collections::BTreeMap;

use super::super::workflows::messages::Message;
use super::Verdict;
use super::effects::Fact;

#[derive(Debug, Default)]
pub struct LaterReplies {
    /// The calls that give a reply, each with the call that has deferred it.
    givers: BTreeMap<Message, Message>,
    /// The callers whose wait has ended: when each began, and whose reply it got.
    ended: BTreeMap<Message, (u64, Option<Message>)>,
}

impl LaterReplies {
    pub fn gives(&mut self, giver: Message, call: Message) {
        self.givers.insert(giver, call);
    }

    /// A wait has ended, without a giver if the reply is abandoned.
    pub fn ends(&mut self, call: Message, began: u64, giver: Option<Message>) {
        self.ended.insert(call, (began, giver));
    }

    /// Checks the facts of the final states. `may_be_gone` says whether a change of that time may
    /// be rolled back.
    pub fn verdict<'a>(
        &self,
        facts: impl Iterator<Item = &'a Fact>,
        may_be_gone: impl Fn(u64) -> bool,
    ) -> Verdict {
        let mut first_givers = BTreeMap::new();
        for fact in facts {
            let Fact::Handled(message) = fact else {
                continue;
            };
            match self.givers.get(message) {
                Some(call) => {
                    if let Some(first @ None) = first_givers.get_mut(call) {
                        *first = Some(*message);
                    }
                }
                None => _ = first_givers.insert(*message, None),
            }
        }
        for (call, (began, giver)) in &self.ended {
            let first = first_givers.get(call).copied().flatten();
            if (giver.is_none() || *giver != first) && !may_be_gone(*began) {
                return Err(format!(
                    "L1: {call:?} got the reply of {giver:?}, not of {first:?}"
                ));
            }
        }
        Ok(())
    }
}
