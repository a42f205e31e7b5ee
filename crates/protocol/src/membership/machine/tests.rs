//! Tests all rules together, and exposes each rule's state to its tests.

use super::{Admission, Contacts, Facts, JoinState, Losses, Vote};
use crate::membership::tests::*;

impl Members {
    pub(in crate::membership) fn facts(&self) -> &Facts {
        &self.facts
    }

    pub(in crate::membership) fn vote(&self) -> &Vote {
        &self.vote
    }

    pub(in crate::membership) fn admission(&self) -> &Admission {
        &self.admission
    }

    pub(in crate::membership) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    pub(in crate::membership) fn facts_mut(&mut self) -> &mut Facts {
        &mut self.facts
    }

    pub(in crate::membership) fn entry_mut(&mut self) -> &mut JoinState {
        &mut self.entry
    }

    pub(in crate::membership) fn losses_mut(&mut self) -> &mut Losses {
        &mut self.losses
    }

    pub(in crate::membership) fn own_hello(&self) -> Hello {
        self.hello()
    }

    pub(in crate::membership) fn next_joiner(&self) -> Option<&Member> {
        self.admission
            .next_joiner(&self.facts, &self.health, self.refuses_loss())
    }

    /// Makes the node remember that it was in the view `view_id`.
    pub(in crate::membership) fn recall(&mut self, view_id: ViewId) {
        let (latest, known) = (Some(view_id), Vec::new());
        self.contacts
            .recall(self.facts.now, &MembershipRecord { latest, known });
    }
}

#[test]
fn loss_and_reordering_delay_but_do_not_confuse() {
    for seed in 0..12 {
        let mut net = Net::cluster(5);
        net.rng = seed;
        net.loss_percent = 20;
        let gone = usize::try_from(seed % 5).expect("small");
        net.power_off(gone);
        net.run(6_000);
        net.restart(gone, 2);
        net.run(4_000);
        net.isolate(&[(gone + 1) % 5], &[(gone + 2) % 5, (gone + 3) % 5]);
        net.run(6_000);
        net.partitions.clear();
        net.loss_percent = 0;
        net.until(20_000, "all recover", |net| net.serving(&[0, 1, 2, 3, 4]));
    }
}
