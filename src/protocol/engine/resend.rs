//! What a node sends again: everything that has no answer for some time, and all requests under a new view.

use super::super::types::Key;
use super::effect::Effects;
use super::slots::Origin;
use super::state::Engine;

impl Engine {
    /// Sends all messages again that have not been acknowledged or answered for `after` ticks.
    pub(super) fn resend(&mut self, leased: bool, after: u64, out: &mut dyn Effects) {
        let tick = self.tick;
        let put_by = tick.checked_sub(after);
        if let Some(by) = put_by {
            self.revisit(leased, by, true, out);
        }
        if after == 0 {
            self.reopen_sent();
            self.inquire_again(out);
        } else {
            self.resend_copies(put_by, out);
        }
        self.heal(out);
        let due: Vec<Key> = self
            .wanted
            .iter()
            .filter(|(_, wanted)| tick >= wanted.claimed_at + after)
            .map(|(key, _)| key.clone())
            .collect();
        for key in due {
            self.kick(&key, out);
        }
        self.forwarded.for_each_mut(|token, forwarded| {
            if tick >= forwarded.sent_at + after {
                forwarded.sent_at = tick;
                forwarded.pending.request.again = true;
                forwarded.has_left |= !self.unlinked.contains(&forwarded.to);
                out.push(forwarded.message(token));
            }
        });
        self.try_suspects(out);
        let asked: Vec<u64> = self.locating.keys().copied().collect();
        for token in asked {
            self.ask_home(leased, token, out);
        }
        self.list_again(leased, out);
        if self.done_sent && !self.complete {
            self.send_done(out);
        }
    }

    /// Messages of the old view are void. So we send again every request, census and question that has no answer.
    pub(super) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        self.forwarded_as.clear();
        self.hold_suspects();
        for forwarded in std::mem::take(&mut self.forwarded).into_values() {
            self.reconsider(forwarded, out);
        }
        self.drop_requests_of_peers();
        let keys: Vec<_> = self.wanted.keys().cloned().collect();
        for key in keys {
            self.kick(&key, out);
        }
        // The homes of the keys may be others now.
        self.censuses
            .values_mut()
            .for_each(|census| census.heard.clear());
        let asked: Vec<u64> = self.locating.keys().copied().collect();
        for token in asked {
            self.ask_home(leased, token, out);
        }
    }

    /// Drops the waiting requests of peers, which forward them again under the new view.
    fn drop_requests_of_peers(&mut self) {
        let mut dropped = Vec::new();
        self.wanted.retain(|_, wanted| {
            let (locals, peers) = std::mem::take(&mut wanted.pending)
                .into_iter()
                .partition(|p| matches!(p.origin, Origin::Local(_)));
            wanted.pending = locals;
            dropped.extend::<std::collections::VecDeque<_>>(peers);
            !wanted.pending.is_empty()
        });
        for pending in dropped {
            self.books.release(&pending);
        }
    }
}
