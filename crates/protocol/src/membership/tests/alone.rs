//! One state machine, whose peers a test simulates message by message.

use super::*;

/// The node a. The test simulates its peers.
pub(crate) struct Alone {
    pub(crate) node: Members,
    pub(crate) now: Millis,
    pub(crate) serials: u64,
    /// The latest view that its peers remember.
    pub(crate) latest: Option<ViewId>,
}

impl Alone {
    /// A node that has a list of `n` nodes, and whose listening period before bootstrap is over.
    pub(crate) fn listed(n: usize, planted: impl Into<Planted>) -> Self {
        let mut sim = Net::boot(member(0, 1));
        sim.list(n);
        sim.node.plant(planted);
        Self {
            node: sim.node,
            now: Millis(60_000),
            serials: 0,
            latest: None,
        }
    }

    pub(crate) fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.node.handle(self.now, input, &mut out);
        out
    }

    pub(crate) fn hear(&mut self, from: &Member, msg: Msg) -> Vec<Effect> {
        let from = from.id.clone();
        self.step(Input::Message { from, msg })
    }

    /// A peer sends its hello, with its role and the last invitation from this node that it has
    /// seen.
    pub(crate) fn send_hello(&mut self, from: &Member, role: Role, seen: u64) -> Vec<Effect> {
        self.serials += 1;
        let (me, serial) = (self.node.me().id.clone(), self.serials);
        let hello = Hello {
            serial,
            latest: self.latest,
            seen: vec![(me, seen)],
            ..empty_hello(role)
        };
        self.hear(from, Msg::Hello(Box::new(hello)))
    }

    /// A peer connects, and looks for a cluster.
    pub(crate) fn meet(&mut self, peer: &Member) {
        self.step(Input::LinkUp(peer.clone()));
        self.send_hello(peer, Role::Looking, 0);
    }

    pub(crate) fn follow(&mut self, peer: &Member) {
        let (me, seen) = (self.node.me().id.clone(), self.invites());
        self.send_hello(peer, Role::Following(me), seen);
        let member = peer.clone();
        self.hear(
            peer,
            Msg::Join {
                member,
                met: Vec::new(),
            },
        );
    }

    pub(crate) fn invites(&self) -> u64 {
        self.node.own_hello().invites
    }

    pub(crate) fn has_bootstrapped(&self) -> bool {
        self.node.facts().role == Role::Member
    }
}

/// The hello of a node that knows no other node.
pub(crate) fn empty_hello(role: Role) -> Hello {
    Hello {
        store: None,
        unawaited: Vec::new(),
        serial: 1,
        role,
        view: None,
        latest: None,
        leads: false,
        invites: 0,
        seen: Vec::new(),
        known: Vec::new(),
        forgotten: Vec::new(),
        wants: Vec::new(),
        refuses: None,
        listed: None,
    }
}

pub(crate) fn neighbour(place: usize, runs: bool) -> Neighbour {
    Neighbour {
        member: member(place, 1),
        runs,
        cluster: Some(ClusterId(7)),
        listed: false,
    }
}

/// A member of another cluster connects.
pub(crate) fn meet_member(a: &mut Alone, peer: &Member, cluster: u64, epoch: u64) {
    let view = View {
        epoch: Epoch(epoch),
        ..View::alone(ClusterId(cluster), peer.clone())
    };
    meet_member_of(a, peer, view);
}

pub(crate) fn meet_member_of(a: &mut Alone, peer: &Member, view: View) {
    a.step(Input::LinkUp(peer.clone()));
    let hello = Hello {
        view: Some(view),
        ..empty_hello(Role::Member)
    };
    a.hear(peer, Msg::Hello(Box::new(hello)));
}
