//! The basic types of the model: node sets, views, operations and states.

use std::sync::LazyLock;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::Request;
use statekeeper_protocol::placement::Placement;
use statekeeper_protocol::site::Site;
use statekeeper_protocol::types::{
    ActorKind, ClusterConfig, ClusterId, Epoch, Hosts, Key, Member, NodeId, RequestId,
};
use statekeeper_protocol::view::View;

/// The number of node identities, members and joiners together.
pub const NODES: usize = 5;

/// A set of identities or of operations.
pub type Set = u8;

pub fn bit(i: u8) -> Set {
    1 << i
}

pub fn has(set: Set, i: u8) -> bool {
    set & bit(i) != 0
}

pub fn iter(set: Set) -> impl Iterator<Item = u8> {
    let mut left = set;
    std::iter::from_fn(move || {
        let lowest = left.trailing_zeros() as u8;
        left &= left.checked_sub(1)?;
        Some(lowest)
    })
}

/// The cluster that the model simulates. A joiner comes from another cluster.
pub const MAIN: ClusterId = ClusterId(7);

/// The only key.
pub static KEY: LazyLock<Key> = LazyLock::new(|| Key::new(ActorKind::of("model"), "key"));

/// The identities, ordered by their rank for [`KEY`]: number 0 is its home where it is active.
pub static MEMBERS: LazyLock<Vec<Member>> = LazyLock::new(|| {
    let mut members: Vec<Member> = ["a@h", "b@h", "c@h", "d@h", "e@h"]
        .into_iter()
        .map(|name| member(name, 1))
        .collect();
    members.sort();
    let all = View {
        recovery: None,
        cluster: MAIN,
        epoch: Epoch(1),
        members,
        leaving: Vec::new(),
        cluster_config: Default::default(),
        later: Default::default(),
    };
    let ranked: Vec<NodeId> = Placement::of(&all).ranked(&KEY).cloned().collect();
    ranked
        .iter()
        .map(|id| member(id.name.as_str(), 1))
        .collect()
});

fn member(name: &str, incarnation: u64) -> Member {
    Member::new(NodeId::new(name, incarnation), name)
}

pub fn id(n: u8) -> NodeId {
    MEMBERS[usize::from(n)].id.clone()
}

pub fn index(id: &NodeId) -> u8 {
    let at = MEMBERS.iter().position(|m| m.id == *id);
    at.expect("every node is one of the members") as u8
}

/// Membership as the view service sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Membership {
    pub members: Set,
    pub leaving: Set,
}

impl Membership {
    pub fn active(self) -> Set {
        self.members & !self.leaving
    }

    pub fn home(self) -> Option<u8> {
        iter(self.active()).next()
    }

    pub fn top(self, backups: u32) -> Set {
        iter(self.active())
            .take(backups as usize + 1)
            .map(bit)
            .sum()
    }

    pub fn without(self, gone: Set) -> Self {
        Self {
            members: self.members & !gone,
            leaving: self.leaving & !gone,
        }
    }

    /// The view of this epoch, in which the nodes of `frontends` host no actor type.
    pub fn view(self, epoch: u8, frontends: Set, together: Set, backups: u32) -> View {
        let mut members: Vec<Member> = iter(self.members)
            .map(|n| {
                let mut member = MEMBERS[usize::from(n)].clone();
                if has(frontends, n) {
                    member.hosts = Hosts::of(&[]).expect("no names are not too many");
                }
                let machine = if has(together, n) {
                    0
                } else {
                    u64::from(n) + 1
                };
                member.site = (together != 0).then_some(Site { zone: 0, machine });
                member
            })
            .collect();
        members.sort();
        let mut leaving: Vec<NodeId> = iter(self.leaving).map(id).collect();
        leaving.sort();
        View {
            recovery: None,
            cluster: MAIN,
            epoch: Epoch(u64::from(epoch)),
            members,
            leaving,
            cluster_config: ClusterConfig {
                backups: backups.into(),
                ..ClusterConfig::default()
            },
            later: Default::default(),
        }
    }
}

/// The operation that deletes the actor.
pub const DELETE: u8 = 6;

/// Set in the state of a deleted actor, until it is called again.
const GONE: u16 = 1 << 10;

/// The actor's state: how often each operation was applied, two bits each. A deleted actor keeps
/// the counts, as its dedup window.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord, Default)]
pub struct Val {
    counts: u16,
    /// The nodes of the attempts of the poison operation that have not ended.
    pub attempts: Set,
}

impl Val {
    pub fn count(self, op: u8) -> u16 {
        ((self.counts & !GONE) >> (2 * op)) & 3
    }

    pub fn add(&mut self, op: u8) {
        if self.count(op) < 3 {
            self.counts += 1 << (2 * op);
        }
        self.counts &= !GONE;
        if op == DELETE {
            self.counts |= GONE;
        }
    }

    /// Whether the actor was never called, or was deleted and not called since.
    pub fn is_stateless(self) -> bool {
        self == Self::default() || self.counts & GONE != 0
    }

    pub fn contains(self, ops: Set) -> bool {
        iter(ops).all(|op| self.count(op) > 0)
    }

    pub fn operations(self) -> Set {
        (0..8)
            .filter(|op| self.count(*op) > 0)
            .fold(0, |all, op| all | bit(op))
    }

    pub fn within(self, other: Val) -> bool {
        (0..8).all(|op| self.count(op) <= other.count(op))
    }

    pub fn has_duplicate(self) -> bool {
        (0..8).any(|op| self.count(op) > 1)
    }

    /// Serializes it like a snapshot: the first byte is whether there is a state.
    pub fn encode(self) -> Blob {
        let [low, high] = self.counts.to_le_bytes();
        let bytes = [u8::from(self.counts & GONE == 0), low, high, self.attempts];
        Blob::from(&bytes[..3 + usize::from(self.attempts != 0)])
    }

    /// The inverse of [`Val::encode`]; a new actor's state is empty.
    pub fn decode(data: &[u8]) -> Self {
        match *data {
            [] => Self::default(),
            [first, low, high] => Self::decode(&[first, low, high, 0]),
            [_, low, high, attempts] => Self {
                counts: u16::from_le_bytes([low, high]),
                attempts,
            },
            _ => panic!("not a value of the model: {data:?}"),
        }
    }
}

pub fn request(op: u8, again: bool) -> Request {
    Request {
        id: Some(RequestId(op.into())),
        payload: Blob::from(&[op]),
        again,
        ..Request::default()
    }
}

pub fn op_of(request: &Request) -> u8 {
    request.payload[0]
}

/// The actor's reply: the operation, and the state after it.
pub fn encode_reply(op: u8, val: Val) -> Blob {
    let [low, high] = val.counts.to_le_bytes();
    Blob::from(&[op, low, high])
}

/// The same reply, padded to a length that no keeper passes on.
pub fn encode_long_reply(op: u8, val: Val) -> Blob {
    let mut reply = encode_reply(op, val).to_vec();
    reply.resize(1_025, 0);
    reply.into()
}

/// The inverse of [`encode_reply`] and [`encode_long_reply`].
pub fn decode_reply(reply: &Blob) -> (u8, Val) {
    match **reply {
        [op, low, high, ..] => (op, Val::decode(&[1, low, high])),
        _ => panic!("not a reply of the model: {reply:?}"),
    }
}

/// A version of the key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Version {
    pub gen_: u8,
    pub ver: u8,
}

impl Version {
    pub fn of(gen_: Epoch, ver: u64) -> Self {
        Self {
            gen_: gen_.0 as u8,
            ver: ver as u8,
        }
    }

    pub fn epoch(self) -> Epoch {
        Epoch(u64::from(self.gen_))
    }
}
