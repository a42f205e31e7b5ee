//! A client may ask where a server and its copies are. The home of the key answers, if it has authority and a lease. The node of the
//! client asks again until it has an answer.
//!
//! Rule: **Locate** (directory).
//!
//! [`Questions`] owns the open questions of this node's clients. [`Locator`] counts them in the books, and reads slots and inquiries.

use std::collections::BTreeMap;

use super::books::{Books, Question};
use super::context::Context;
use super::directory::has_authority;
use super::effect::{Effect, Effects};
use super::inquiry::Inquiries;
use super::messages::{Answer, Located, Msg};
use super::slots::{Slot, Slots, Swept};
use super::store::table::{Role, Tagged};
use crate::protocol::types::{Key, NodeId};

/// The questions that have no answer yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Questions {
    by_token: BTreeMap<u64, Question>,
}

impl Questions {
    pub(super) fn tokens(&self) -> Vec<u64> {
        self.by_token.keys().copied().collect()
    }
}

/// The questions, with all that they may touch.
pub(super) struct Locator<'a> {
    pub(super) cx: &'a Context,
    pub(super) questions: &'a mut Questions,
    pub(super) books: &'a mut Books,
    pub(super) slots: &'a mut Slots,
    pub(super) inquiries: &'a Inquiries,
}

impl Locator<'_> {
    /// Starts to find out where a server is, for a client.
    pub(super) fn locate(&mut self, leased: bool, token: u64, key: &Key, out: &mut dyn Effects) {
        if self.questions.by_token.len() < self.books.pending_max()
            && let Some(question) = self.books.open_question(key)
        {
            self.questions.by_token.insert(token, question);
            self.ask_home(leased, token, out);
        } else {
            out.answer(token, Answer::Overloaded);
        }
    }

    /// Asks all open questions again.
    pub(super) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        for token in self.questions.tokens() {
            self.ask_home(leased, token, out);
        }
    }

    /// Answers the question of a peer, if this node may.
    pub(super) fn tell(
        &self,
        leased: bool,
        to: &NodeId,
        token: u64,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) {
        if self.is_unavailable(key) {
            out.send(to, Msg::Unavailable { key: key.to_key() });
        } else if let Some(found) = self.look_up(leased, key) {
            out.send(to, Msg::Located { token, found });
        }
    }

    /// Passes the answer of the home on to the client, if the client still waits.
    pub(super) fn found(&mut self, token: u64, found: Option<Located>, out: &mut dyn Effects) {
        if self.close(token) {
            out.push(Effect::Found { token, found });
        }
    }

    /// Rejects all questions, since this node does not serve.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        for token in self.questions.tokens() {
            self.close(token);
            out.answer(token, Answer::NotServing);
        }
    }

    /// Rejects the questions about `key`, which is unavailable.
    pub(super) fn turn_away(&mut self, key: &Key, out: &mut dyn Effects) {
        let all = self.questions.by_token.iter();
        let about = all.filter(|(_, question)| question.key() == key);
        for token in about.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token);
            out.answer(token, Answer::Unavailable);
        }
    }

    /// Removes a question. False if there is no such question.
    pub(super) fn close(&mut self, token: u64) -> bool {
        let question = self.questions.by_token.remove(&token);
        question.map(|it| self.books.close_question(it)).is_some()
    }

    /// Asks the home where the server of this question is, or answers the question as the home.
    fn ask_home(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let Some(question) = self.questions.by_token.get(&token) else {
            return;
        };
        let key = question.key().clone();
        match self.cx.layout.placement().home(&key) {
            Some(home) if home != self.cx.layout.me() => out.send(home, Msg::Locate { key, token }),
            Some(_) | None => {
                let key = self.slots.touch(self.cx, &key, out);
                if self.is_unavailable(key) {
                    self.turn_away(&key, out);
                } else if let Some(found) = self.look_up(leased, key) {
                    self.found(token, found, out);
                }
            }
        }
    }

    fn is_unavailable(&self, key: Swept<'_>) -> bool {
        self.slots.is_unavailable(self.cx, &key)
            && has_authority(self.cx, self.inquiries, &key, self.slots.get(key))
    }

    /// What the home knows of `key`: `Some(None)` if there is no such server, none if this node may not answer. Without a lease
    /// it may no longer be the home.
    fn look_up(&self, leased: bool, key: Swept<'_>) -> Option<Option<Located>> {
        let (layout, slot) = (&self.cx.layout, self.slots.get(key));
        if !leased || !has_authority(self.cx, self.inquiries, &key, slot) || !layout.serves() {
            return None;
        }
        let found = slot.filter(|slot| slot.role() != Role::Blank);
        if found.is_some_and(Slot::has_lost_its_state) {
            // The server lost its state, and its keepers may not know yet. Then it goes to rest, or gets a state again.
            return None;
        }
        Some(found.map(|slot| match slot {
            Slot::Own(own) => Located {
                owner: Some(layout.me().clone()),
                keepers: own.keeper_ids().cloned().collect(),
                version: own.ver,
            },
            Slot::Rec(rec) => Located {
                owner: rec.owner.as_deref().cloned(),
                keepers: match &rec.owner {
                    Some(owner) => layout.keepers(&key, owner).cloned().collect(),
                    None => layout.top(&key).cloned().collect(),
                },
                version: rec.ver,
            },
        }))
    }
}

#[cfg(test)]
mod tests;
