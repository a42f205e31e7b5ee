//! The fixture that the tests of all rules share: a [`Net`] of several state machines, or a single
//! one, [`Alone`].

pub(super) use std::collections::{BTreeMap, BTreeSet};

pub(super) use super::interface::send;
pub(super) use super::*;
pub(super) use crate::agreement;
pub(super) use crate::defect::{Defect, Planted, breaks};
pub(super) use crate::types::{ClusterId, Epoch, Member, Millis, NodeId, NodeName, ViewId};
pub(super) use crate::view::View;
pub(super) use alone::*;
pub(super) use net::*;

mod alone;
mod net;
mod restore_mode;
pub(super) mod stores;

/// The guardian of the node `gone` reports its death to the nodes at `places`.
pub(crate) fn witness(net: &mut Net, gone: usize, places: &[usize]) {
    let id = net.sims[gone].node.me().id.clone();
    for place in places {
        net.input(*place, Input::Died(id.clone()));
    }
}

/// `n` nodes that each have a list of all, and know nothing else.
pub(crate) fn listed(n: usize) -> Net {
    let mut net = Net::new(n);
    net.sims.iter_mut().for_each(|sim| sim.list(n));
    net
}

pub(crate) fn shows(view: &View) -> Msg {
    let (view, asked) = (view.clone(), Epoch(0));
    Msg::ViewIs { view, asked }
}

pub(crate) fn refuse(sim: &mut Sim) {
    let node = sim.node.clone();
    sim.node = node.with_on_possible_loss(OnPossibleLoss::Refuse);
}

/// Five nodes that refuse to serve after a possible loss.
pub(crate) fn five_that_refuse() -> Net {
    let mut net = Net::new(5);
    net.sims.iter_mut().for_each(refuse);
    for place in 1..5 {
        net.connect(place, 0, 1_000 + place as u64);
        net.until(4_000, "one more node joins", |net| {
            (0..=place).all(|p| net.status(p) == Status::Serving)
        });
    }
    net
}

pub(crate) fn step(node: &mut Members, input: Input) -> Vec<Effect> {
    let (now, mut out) = (node.facts().now, Vec::new());
    node.handle(now, input, &mut out);
    out
}

pub(crate) fn asks_to_join(node: &mut Members, from: &Member, member: &Member) -> Vec<Effect> {
    step(node, Input::LinkUp(from.clone()));
    let (from, member) = (from.id.clone(), member.clone());
    let msg = Msg::Join {
        member,
        met: node.view().ids().cloned().collect(),
    };
    step(node, Input::Message { from, msg })
}

/// The cluster of the node a, whose other member is b.
pub(crate) const OURS: u64 = 7;

pub(crate) fn view_id(cluster: u64, epoch: u64) -> ViewId {
    ViewId {
        epoch: Epoch(epoch),
        cluster: ClusterId(cluster),
    }
}

/// The node a, which has just restarted, and remembers a cluster of itself and b.
pub(crate) fn back(planted: impl Into<Planted>) -> Alone {
    let mut a = Alone::listed(0, planted);
    let memory = MembershipRecord {
        latest: Some(view_id(OURS, 5)),
        known: vec![member(0, 1), member(1, 1)],
    };
    a.node = a.node.clone().with_memory(&memory);
    a
}

/// Nodes a, b and c are one cluster, and d and e another one, which has seen more views.
pub(crate) fn two_clusters(planted: Planted) -> Net {
    let mut net = Net::new(5);
    net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
    for (token, (from, to)) in [(1, 0), (2, 0), (4, 3)].into_iter().enumerate() {
        net.connect(from, to, token as u64);
        net.until(4_000, "one more node joins", |net| {
            net.answers.get(&(token as u64)) == Some(&Ok(()))
                && [from, to].iter().all(|p| net.status(*p) == Status::Serving)
        });
    }
    for _ in 0..4 {
        net.kill(4);
        net.start_again(4, &[], planted);
        net.until(9_000, "it is back", |net| net.serving(&[3, 4]));
    }
    net
}

/// Nodes a, b and c are one cluster. The node d is about to join.
pub(crate) fn three_and_one() -> Net {
    let mut net = Net::cluster(3);
    net.sims.push(Net::boot(member(3, 1)));
    net
}
