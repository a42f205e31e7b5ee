//! Resolves duplicate connections, as after a simultaneous open or a reconnect. Pure rules, which
//! are the same at both ends, decide which link between two nodes stays. This file also detects
//! stale incarnations.
//!
//! The initiator decides, because only it can know that a link is half-open: dead at its own end
//! while the acceptor still has it. If both nodes dial at once, the link that the lower name
//! initiated stays.

use std::collections::{HashMap, VecDeque};

use crate::net::auth::handshake::{HandshakeVerdict, NodeIdentity};
use crate::net::auth::refusal::HandshakeRefusal;
use crate::protocol::types::NodeName;

/// How many names have their incarnation remembered. Beyond that, the oldest entry is dropped.
const KNOWN_MAX: usize = 1024;

/// A link that this end already has to the peer's name. It need not be ready yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Existing {
    /// The link's id.
    pub(crate) id: u64,
    /// Whether it is ready.
    pub(crate) up: bool,
    /// Whether this end initiated it.
    pub(super) outbound: bool,
    /// Whether it was registered after the new attempt began. If so, the other end may not have
    /// known about it.
    pub(super) newer: bool,
}

/// What to do with a new link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The new link replaces the existing one.
    Take,
    /// The existing one stays.
    Keep,
}

/// The acceptor's first decision. `existing` must be a link to the same incarnation of the peer: a
/// link to an older incarnation never stays.
pub(crate) fn verdict(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
) -> HandshakeVerdict {
    match existing {
        Some(existing) if existing.outbound && !existing.up && me < peer => {
            HandshakeVerdict::Refuse(HandshakeRefusal::AlreadyConnected)
        }
        existing => HandshakeVerdict::Accept {
            at: None,
            have: existing.map(|existing| existing.id),
        },
    }
}

/// The initiator's decision. `have` is the link that the acceptor reported.
pub(crate) fn commit(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
    have: Option<u64>,
) -> Choice {
    let Some(existing) = existing else {
        return Choice::Take;
    };
    if have == Some(existing.id) {
        return Choice::Keep;
    }
    match (existing.up, existing.outbound) {
        // The link was up here before we dialled. So the acceptor had it, and has lost it.
        (true, _) if !existing.newer => Choice::Take,
        (true, _) => Choice::Keep,
        // The existing link is another dial of ours, and as good as this one.
        (false, true) => Choice::Keep,
        (false, false) => by_name(me < peer),
    }
}

/// The acceptor's decision after the initiator has committed. `have` is the link that the acceptor
/// reported to the initiator.
pub(crate) fn accept(
    me: &NodeName,
    peer: &NodeName,
    existing: Option<Existing>,
    have: Option<u64>,
) -> Choice {
    match existing {
        None => Choice::Take,
        // The initiator knew that we have this link, and has lost its own end of it.
        Some(existing) if have == Some(existing.id) => Choice::Take,
        // The initiator also dialled the existing link, and now prefers the new one.
        Some(existing) if !existing.outbound => Choice::Take,
        Some(_) => by_name(peer < me),
    }
}

fn by_name(initiator_is_lower: bool) -> Choice {
    if initiator_is_lower {
        Choice::Take
    } else {
        Choice::Keep
    }
}

/// The latest known incarnation of each name.
#[derive(Debug, Default)]
pub(super) struct KnownIncarnations {
    incarnations: HashMap<NodeName, (u64, u64)>,
    order: VecDeque<NodeName>,
}

impl KnownIncarnations {
    /// Remembers the peer's incarnation, unless it is stale.
    ///
    /// # Errors
    /// The known incarnation, if the peer's is lower, or equal but from another process.
    pub(crate) fn admit(&mut self, identity: &NodeIdentity) -> Result<(), u64> {
        let id = &identity.member.id;
        if let Some((incarnation, boot)) = self.incarnations.get_mut(&id.name) {
            if id.incarnation < *incarnation
                || (id.incarnation == *incarnation && identity.boot != *boot)
            {
                return Err(*incarnation);
            }
            (*incarnation, *boot) = (id.incarnation, identity.boot);
            return Ok(());
        }
        if self.order.len() == KNOWN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.incarnations.remove(&oldest);
        }
        self.order.push_back(id.name.clone());
        self.incarnations
            .insert(id.name.clone(), (id.incarnation, identity.boot));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    //! Simulates two ends that dial each other at any time, with any interleaving of their
    //! connections. In the end both always agree on one link, or on none.

    use std::collections::VecDeque;

    use super::*;
    use crate::protocol::types::{Member, NodeId};

    fn identity(name: &str, incarnation: u64, boot: u64) -> NodeIdentity {
        NodeIdentity {
            member: Member::new(NodeId::new(name, incarnation), "h:1"),
            boot,
            tag: 0,
        }
    }

    #[test]
    fn a_later_incarnation_makes_an_earlier_one_stale() {
        let mut known = KnownIncarnations::default();
        assert_eq!(known.admit(&identity("a@h", 5, 1)), Ok(()));
        assert_eq!(
            known.admit(&identity("a@h", 5, 1)),
            Ok(()),
            "the same process again"
        );
        assert_eq!(
            known.admit(&identity("a@h", 5, 2)),
            Err(5),
            "another process with the same number"
        );
        assert_eq!(
            known.admit(&identity("a@h", 4, 1)),
            Err(5),
            "an older incarnation"
        );
        assert_eq!(known.admit(&identity("a@h", 6, 2)), Ok(()));
        assert_eq!(known.admit(&identity("b@h", 1, 3)), Ok(()), "another name");
    }

    #[test]
    fn only_so_many_names_are_known() {
        let mut known = KnownIncarnations::default();
        for n in 0..2 * KNOWN_MAX {
            known.admit(&identity(&format!("n{n}@h"), 9, 1)).unwrap();
        }
        assert_eq!(
            (known.incarnations.len(), known.order.len()),
            (KNOWN_MAX, KNOWN_MAX)
        );
        assert_eq!(known.admit(&identity("n0@h", 1, 1)), Ok(()), "forgotten");
    }

    /// A message on one connection. The connection's index is the id of its link. `Hi` stands for
    /// ractor's own handshake.
    #[derive(Clone, Copy, Debug)]
    enum Msg {
        Proof,
        Verdict(Option<u64>),
        Refused,
        Go,
        Ready,
        Hi(u8),
        Close,
    }

    #[derive(Clone, Copy, Debug)]
    struct Entry {
        id: u64,
        up: bool,
        outbound: bool,
        serial: u64,
    }

    #[derive(Default)]
    struct End {
        entry: Option<Entry>,
        serial: u64,
        /// By connection: `begun` is the serial at which this end began its attempt, and `reported`
        /// is the existing link that it reported as the acceptor.
        begun: HashMap<u64, u64>,
        reported: HashMap<u64, Option<u64>>,
    }

    struct Sim {
        ends: [End; 2],
        /// The messages in flight, for each connection and direction (towards end 0 or 1).
        wires: Vec<[VecDeque<Msg>; 2]>,
        seed: u64,
    }

    impl Sim {
        fn random(&mut self, below: usize) -> usize {
            self.seed = self
                .seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            ((self.seed >> 33) as usize) % below
        }

        fn name(end: usize) -> NodeName {
            NodeName::new(["alice@h", "bob@h"][end])
        }

        fn existing(&self, end: usize, since: u64) -> Option<Existing> {
            let of = |entry: Entry| Existing {
                id: entry.id,
                up: entry.up,
                outbound: entry.outbound,
                newer: entry.serial > since,
            };
            self.ends[end].entry.map(of)
        }

        fn send(&mut self, link: u64, to: usize, msg: Msg) {
            self.wires[link as usize][to].push_back(msg);
        }

        fn dial(&mut self, end: usize) {
            let link = self.wires.len() as u64;
            self.wires.push(Default::default());
            let serial = self.ends[end].serial;
            self.ends[end].begun.insert(link, serial);
            self.send(link, 1 - end, Msg::Proof);
        }

        fn take(&mut self, end: usize, id: u64, outbound: bool) {
            if let Some(old) = self.ends[end].entry {
                self.send(old.id, 1 - end, Msg::Close);
            }
            self.ends[end].serial += 1;
            let serial = self.ends[end].serial;
            self.ends[end].entry = Some(Entry {
                id,
                up: false,
                outbound,
                serial,
            });
        }

        fn drop_link(&mut self, end: usize, id: u64) {
            if self.ends[end].entry.is_some_and(|entry| entry.id == id) {
                self.ends[end].entry = None;
            }
        }

        fn has(&mut self, end: usize, id: u64) -> Option<&mut Entry> {
            self.ends[end].entry.as_mut().filter(|entry| entry.id == id)
        }

        fn deliver(&mut self, link: u64, end: usize, msg: Msg) {
            let (me, peer) = (Self::name(end), Self::name(1 - end));
            match msg {
                Msg::Proof => match verdict(&me, &peer, self.existing(end, u64::MAX)) {
                    HandshakeVerdict::Accept { have, .. } => {
                        self.ends[end].reported.insert(link, have);
                        self.send(link, 1 - end, Msg::Verdict(have));
                    }
                    HandshakeVerdict::Refuse(_) => self.send(link, 1 - end, Msg::Refused),
                },
                Msg::Verdict(have) => {
                    let since = self.ends[end].begun[&link];
                    match commit(&me, &peer, self.existing(end, since), have) {
                        Choice::Take => {
                            self.take(end, link, true);
                            self.send(link, 1 - end, Msg::Go);
                        }
                        Choice::Keep => self.send(link, 1 - end, Msg::Refused),
                    }
                }
                Msg::Go => {
                    let have = self.ends[end].reported[&link];
                    match accept(&me, &peer, self.existing(end, u64::MAX), have) {
                        Choice::Take => {
                            self.take(end, link, false);
                            self.send(link, 1 - end, Msg::Ready);
                        }
                        Choice::Keep => self.send(link, 1 - end, Msg::Refused),
                    }
                }
                Msg::Ready if self.has(end, link).is_some() => self.send(link, 1 - end, Msg::Hi(0)),
                Msg::Hi(n) => {
                    if let Some(entry) = self.has(end, link) {
                        entry.up = true;
                        if n == 0 {
                            self.send(link, 1 - end, Msg::Hi(1));
                        }
                    }
                }
                Msg::Refused | Msg::Close => self.drop_link(end, link),
                Msg::Ready => {}
            }
        }

        /// Delivers messages until none is in flight. In between, an end may dial, or lose a link
        /// that the other end still has.
        fn run(&mut self, mut dials: usize, mut losses: usize) {
            loop {
                let mut ready = Vec::new();
                for (link, wire) in self.wires.iter().enumerate() {
                    ready.extend(
                        (0..2)
                            .filter(|end| !wire[*end].is_empty())
                            .map(|end| (link, end)),
                    );
                }
                if ready.is_empty() && dials == 0 {
                    return;
                }
                match self.random(4) {
                    0 if dials > 0 => {
                        dials -= 1;
                        let end = self.random(2);
                        // As in the real code, an end does not dial while its link is up.
                        if !self.existing(end, 0).is_some_and(|existing| existing.up) {
                            self.dial(end);
                        }
                    }
                    1 if losses > 0 => {
                        losses -= 1;
                        let end = self.random(2);
                        if let Some(entry) = self.ends[end].entry.take() {
                            self.send(entry.id, 1 - end, Msg::Close);
                        }
                    }
                    _ if !ready.is_empty() => {
                        let (link, end) = ready[self.random(ready.len())];
                        if let Some(msg) = self.wires[link][end].pop_front() {
                            self.deliver(link as u64, end, msg);
                        }
                    }
                    _ => {}
                }
            }
        }

        fn agreed(&self) -> Option<u64> {
            match (self.ends[0].entry, self.ends[1].entry) {
                (Some(one), Some(two)) => {
                    assert!(
                        one.up && two.up && one.id == two.id && one.outbound != two.outbound,
                        "{one:?} {two:?}"
                    );
                    Some(one.id)
                }
                (None, None) => None,
                other => panic!("only one end has a link: {other:?}"),
            }
        }
    }

    fn sim(seed: u64) -> Sim {
        Sim {
            ends: Default::default(),
            wires: Vec::new(),
            seed: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        }
    }

    #[test]
    fn crossing_dials_come_to_one_link_at_both_ends() {
        for seed in 0..50_000 {
            let mut sim = sim(seed);
            let first = sim.random(2);
            sim.dial(first);
            sim.run(3, 0);
            assert!(sim.agreed().is_some(), "no link, seed {seed}");
        }
    }

    #[test]
    fn after_losses_both_ends_agree_and_one_more_dial_reconnects() {
        for seed in 0..50_000 {
            let mut sim = sim(seed);
            sim.run(4, 3);
            if sim.agreed().is_none() {
                let end = sim.random(2);
                sim.dial(end);
                sim.run(0, 0);
                assert!(sim.agreed().is_some(), "no link, seed {seed}");
            }
        }
    }

    #[test]
    fn a_link_that_only_the_acceptor_still_has_is_replaced() {
        for dialler in 0..2 {
            for initiator in 0..2 {
                let mut sim = sim(1);
                sim.dial(initiator);
                sim.run(0, 0);
                // The dialler has lost the link, and the other end never finds out.
                sim.ends[dialler].entry = None;
                sim.dial(dialler);
                sim.run(0, 0);
                assert_eq!(sim.agreed(), Some(1));
            }
        }
    }
}
