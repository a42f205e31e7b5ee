//! The ledger of decided views and acknowledged operations, and the invariants that are checked
//! against it.

use std::sync::Arc;

use statekeeper_protocol::engine::CallAnswer;
use statekeeper_protocol::membership;
use statekeeper_protocol::types::{ClusterId, Epoch};
use statekeeper_protocol::view::View;

use super::world::*;
use crate::hashing::Shared;

impl World {
    pub fn observe(&mut self, msg: &membership::Msg) {
        if let membership::Msg::ViewIs { view, .. } = msg {
            self.decided(view);
        }
    }

    /// A node reports a possible loss, so the operations acknowledged before it need not survive.
    pub fn report_loss(&mut self) {
        self.ledger.loss_reported = true;
        self.ledger.acked.clear();
        self.ledger
            .open
            .values_mut()
            .for_each(|(_, before)| before.clear());
    }

    /// Records a view that some node reports as decided, and checks V1 and V2.
    pub fn decided(&mut self, view: &View) {
        let ledger = &mut self.ledger;
        let known = ledger
            .decided
            .entry((view.cluster, view.epoch))
            .or_insert_with(|| Shared::new(view.clone()));
        if **known != *view {
            ledger.violated.insert(checks::V1);
        }
        let of_line = |(line, _): &&(ClusterId, Epoch)| *line == view.cluster;
        let line: Vec<&View> = ledger
            .decided
            .iter()
            .filter(|(k, _)| of_line(k))
            .map(|(_, v)| &**v)
            .collect();
        let back = view.ids().any(|id| {
            let mut member = line
                .iter()
                .map(|v| v.contains(id))
                .skip_while(|is| !is)
                .skip_while(|is| *is);
            member.any(|is| is)
        });
        if back {
            ledger.violated.insert(checks::V2);
        }
    }

    /// Records that a node answers a request as the owner, itself or through its keeper. Checks I1.
    pub fn answers_as_owner(&mut self, at: Place) {
        let Some(node) = self.nodes[at].as_deref() else {
            return;
        };
        let view = node.engine().view();
        let me = node.members.me().id.clone();
        let acker = self
            .ledger
            .ackers
            .entry((view.cluster, view.epoch))
            .or_insert(me.clone());
        if *acker != me {
            self.ledger.violated.insert(checks::I1);
        }
    }

    /// Records a reply that is on its way to the client, and checks I2.
    pub fn acknowledged(&mut self, reply: &[u8]) {
        let (op, state) = (reply[0], &reply[1..]);
        let before = self
            .ledger
            .open
            .get(&op)
            .map(|(_, before)| before.clone())
            .unwrap_or_default();
        if !before.iter().all(|o| state.contains(o)) || !state.contains(&op) {
            self.ledger.violated.insert(checks::I2);
        }
        self.ledger.acked.insert(op);
    }

    pub fn client_hears(&mut self, at: Place, token: u64, answer: &CallAnswer) {
        let Some(node) = self.nodes[at].as_mut().map(Arc::make_mut) else {
            return;
        };
        let Some(op) = node.asked.remove(&token) else {
            return;
        };
        match answer {
            CallAnswer::Reply(_) => {
                self.ledger.open.remove(&op);
            }
            _ => {
                self.ledger.open.entry(op).and_modify(|(at, _)| *at = None);
            }
        }
    }

    /// Checks the invariants that must hold in every state.
    pub fn check(&mut self) {
        let mut violated = Vec::new();
        for (_, node) in self.living() {
            let (me, view) = (&node.members.me().id, node.members.view());
            let serves = node.members.leased_until() > self.now && view.members.len() > 1;
            let later = self.ledger.decided.range((view.cluster, view.epoch)..);
            let of_line = later.take_while(|((line, _), _)| *line == view.cluster);
            if serves && !of_line.into_iter().all(|(_, v)| v.contains(me)) {
                violated.push(checks::L1);
            }
            for dead in node.members.known_dead() {
                if self.running(dead).is_some_and(|n| {
                    n.members.view().cluster == view.cluster && n.members.view().contains(dead)
                }) {
                    violated.push(checks::V3);
                }
            }
            let copies = node
                .engine()
                .owned_state(&key())
                .map(|(_, _, d)| &d[..])
                .into_iter();
            for data in copies.chain(node.engine().record(&key()).map(|(_, _, d, ..)| d)) {
                if (1..data.len()).any(|i| data[..i].contains(&data[i])) {
                    violated.push(checks::I3);
                }
            }
        }
        let serving = self.living().map(|(_, node)| &node.members);
        let serving = serving.filter(|members| members.leased_until() > self.now);
        let clusters = serving.map(|members| members.view().cluster);
        if has_two(clusters) {
            violated.push(checks::C1);
        }
        let survives = |op: &u8| {
            self.living().any(|(_, n)| {
                let own = n
                    .engine()
                    .owned_state(&key())
                    .is_some_and(|(_, _, d)| d.contains(op));
                own || n
                    .engine()
                    .record(&key())
                    .is_some_and(|(_, _, d, ..)| d.contains(op))
            })
        };
        if !self.ledger.too_many && !self.ledger.acked.iter().all(survives) {
            violated.push(checks::I2);
        }
        self.ledger.violated.extend(violated);
        if self.lossy && self.is_well() {
            self.lossy = false;
        }
    }
}

/// Whether two of the values differ.
pub fn has_two<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values
        .next()
        .is_some_and(|first| values.any(|value| value != first))
}
