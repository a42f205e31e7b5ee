//! The basic types of the model: node sets, operations, and messages that are compact enough for
//! millions of states.

use std::sync::LazyLock;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{CallAnswer, DelegatedReply, Msg, Report, Request};
use statekeeper_protocol::placement::Placement;
use statekeeper_protocol::site::Site;
use statekeeper_protocol::types::{
    ActorKind, ClusterConfig, ClusterId, Epoch, Hosts, Key, Member, NodeId, RequestId,
};
use statekeeper_protocol::view::View;

use super::frames::Frame;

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
    (0..8u8).filter(move |i| has(set, *i))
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
pub struct Val(pub u16);

/// Every value, serialized like a snapshot: the first byte is whether there is a state. So no value
/// is allocated while millions of states are visited.
static ENCODED: LazyLock<&'static [u8]> = LazyLock::new(|| {
    let encode = |value: u16| {
        let [low, high] = value.to_le_bytes();
        [u8::from(value & GONE == 0), low, high]
    };
    (0..=u16::MAX).flat_map(encode).collect::<Vec<u8>>().leak()
});

impl Val {
    pub fn count(self, op: u8) -> u16 {
        ((self.0 & !GONE) >> (2 * op)) & 3
    }

    pub fn add(&mut self, op: u8) {
        if self.count(op) < 3 {
            self.0 += 1 << (2 * op);
        }
        self.0 &= !GONE;
        if op == DELETE {
            self.0 |= GONE;
        }
    }

    /// Whether the actor was never called, or was deleted and not called since.
    pub fn is_stateless(self) -> bool {
        self == Self::default() || self.0 & GONE != 0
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

    pub fn encode(self) -> Blob {
        let at = usize::from(self.0) * 3;
        Blob::from(&ENCODED[at..at + 3])
    }

    /// The inverse of [`Val::encode`]; a new actor's state is empty.
    pub fn decode(data: &[u8]) -> Self {
        match *data {
            [] => Self(0),
            [_, low, high] => Self(u16::from_le_bytes([low, high])),
            _ => panic!("not a value of the model: {data:?}"),
        }
    }
}

/// Set in an operation whose request is quarantined: nodes died while they had it.
pub const QUARANTINED: u8 = 1 << 7;

pub fn request(op: u8, again: bool) -> Request {
    const OPS: &[u8] = &[0, 1, 2, 3, 4, 5, 6, 7];
    Request {
        id: Some(RequestId(u128::from(op & !QUARANTINED))),
        payload: match op & QUARANTINED {
            0 => Blob::from(&OPS[usize::from(op)..][..1]),
            _ => Blob::from(&[u8::MAX, 0, op & !QUARANTINED]),
        },
        again,
        once: false,
        ..Request::default()
    }
}

pub fn op_of(request: &Request) -> u8 {
    match request.quarantined() {
        Some((_, call)) => call[0] | QUARANTINED,
        None => request.payload[0],
    }
}

/// The actor's reply: the operation, and the state after it.
pub fn encode_reply(op: u8, val: Val) -> Blob {
    let [low, high] = val.0.to_le_bytes();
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
        [op, low, high, ..] => (op, Val(u16::from_le_bytes([low, high]))),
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

    fn epoch(self) -> Epoch {
        Epoch(u64::from(self.gen_))
    }
}

/// A message as the model's network stores it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub enum Content {
    Claim {
        passivations: u8,
    },
    OwnerIs {
        owner: u8,
    },
    Grant {
        at: Version,
        val: Val,
        passivations: u8,
    },
    Put {
        at: Version,
        val: Val,
    },
    PutAck {
        at: Version,
    },
    Hold {
        at: Version,
        val: Val,
    },
    HoldAck {
        at: Version,
    },
    Forward {
        token: u8,
        op: u8,
        again: bool,
    },
    Reply {
        token: u8,
        op: u8,
        val: Val,
    },
    Delegate {
        token: u8,
        caller: u8,
        at: Version,
        op: u8,
        val: Val,
    },
    KeeperReply {
        token: u8,
        owner: u8,
        op: u8,
        val: Val,
    },
    Elsewhere {
        token: u8,
        owner: u8,
    },
    RecoverKey,
    Reserve {
        to: u8,
    },
    Full,
    Report {
        owner: bool,
        copy: Option<(Version, Val)>,
    },
    Erase {
        at: Version,
    },
    Frame(Frame),
}

impl Content {
    /// Converts a message of a shard. The model omits some: it tracks `Done` separately, and has no
    /// locate queries.
    pub fn of(msg: &Msg) -> Option<Self> {
        Some(match msg {
            Msg::Claim { passivations, .. } => Self::Claim {
                passivations: *passivations as u8,
            },
            Msg::OwnerIs { owner, .. } => Self::OwnerIs {
                owner: index(owner),
            },
            Msg::Grant {
                gen_,
                ver,
                data,
                passivations,
                ..
            } => Self::Grant {
                at: Version::of(*gen_, *ver),
                val: Val::decode(data),
                passivations: *passivations as u8,
            },
            Msg::Put {
                gen_, ver, data, ..
            } => Self::Put {
                at: Version::of(*gen_, *ver),
                val: Val::decode(data),
            },
            Msg::PutAck { gen_, ver, .. } => Self::PutAck {
                at: Version::of(*gen_, *ver),
            },
            Msg::Hold {
                gen_, ver, data, ..
            } => Self::Hold {
                at: Version::of(*gen_, *ver),
                val: Val::decode(data),
            },
            Msg::HoldAck { gen_, ver, .. } => Self::HoldAck {
                at: Version::of(*gen_, *ver),
            },
            Msg::Forward { token, request, .. } => Self::Forward {
                token: *token as u8,
                op: op_of(request),
                again: request.again,
            },
            Msg::Reply {
                token,
                answer: CallAnswer::Reply(reply),
            } => {
                let (op, val) = decode_reply(reply);
                Self::Reply {
                    token: *token as u8,
                    op,
                    val,
                }
            }
            Msg::Reply {
                token,
                answer: CallAnswer::Elsewhere(owner),
            } => Self::Elsewhere {
                token: *token as u8,
                owner: index(owner),
            },
            Msg::Delegate(delegated) => {
                let (op, val) = decode_reply(&delegated.reply);
                Self::Delegate {
                    token: delegated.token as u8,
                    caller: delegated.caller as u8,
                    at: Version::of(delegated.gen_, delegated.ver),
                    op,
                    val,
                }
            }
            Msg::KeeperReply {
                token,
                owner,
                reply,
            } => {
                let (op, val) = decode_reply(reply);
                Self::KeeperReply {
                    token: *token as u8,
                    owner: *owner as u8,
                    op,
                    val,
                }
            }
            Msg::RecoverKey { .. } => Self::RecoverKey,
            Msg::Reserve { to, .. } => Self::Reserve { to: index(to) },
            Msg::Full { .. } => Self::Full,
            Msg::Report { report, .. } => Self::Report {
                owner: *report == Report::Owner,
                copy: match report {
                    Report::Copy { gen_, ver, data } => {
                        Some((Version::of(*gen_, *ver), Val::decode(data)))
                    }
                    Report::Owner | Report::Nothing => None,
                },
            },
            Msg::Erase { gen_, ver, .. } => Self::Erase {
                at: Version::of(*gen_, *ver),
            },
            Msg::Reply { .. }
            | Msg::Done { .. }
            | Msg::Locate { .. }
            | Msg::Located { .. }
            | Msg::Unavailable { .. }
            | Msg::Changed { .. }
            | Msg::ListKeys { .. }
            | Msg::Patch(_)
            | Msg::Offer { .. }
            | Msg::Want { .. }
            | Msg::Sync(_)
            | Msg::Synced(_)
            | Msg::Fetch(_)
            | Msg::Fetched(..)
            | Msg::NotKnown(_)
            | Msg::CachedReply { .. }
            | Msg::AskOpenIds
            | Msg::OpenIds(_)
            | Msg::Keys { .. } => {
                return None;
            }
        })
    }

    /// The message that the shard receives.
    pub fn msg(self) -> Msg {
        let key = KEY.clone();
        let data = |val: Val| {
            if val == Val::default() {
                Blob::EMPTY
            } else {
                val.encode()
            }
        };
        match self {
            Self::Claim { passivations } => Msg::Claim {
                key,
                passivations: passivations.into(),
            },
            Self::OwnerIs { owner } => Msg::OwnerIs {
                key,
                owner: id(owner),
            },
            Self::Grant {
                at,
                val,
                passivations,
            } => Msg::Grant {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
                data: data(val),
                passivations: passivations.into(),
            },
            Self::Put { at, val } => Msg::Put {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
                data: data(val),
            },
            Self::PutAck { at } => Msg::PutAck {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
            },
            Self::Hold { at, val } => Msg::Hold {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
                data: data(val),
            },
            Self::HoldAck { at } => Msg::HoldAck {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
            },
            Self::Forward { token, op, again } => Msg::Forward {
                key,
                token: token.into(),
                request: request(op, again),
            },
            Self::Reply { token, op, val } => Msg::Reply {
                token: token.into(),
                answer: CallAnswer::Reply(encode_reply(op, val)),
            },
            Self::Delegate {
                token,
                caller,
                at,
                op,
                val,
            } => Msg::Delegate(DelegatedReply {
                is_durable: false,
                token: token.into(),
                caller: caller.into(),
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
                reply: encode_reply(op, val),
            }),
            Self::KeeperReply {
                token,
                owner,
                op,
                val,
            } => Msg::KeeperReply {
                token: token.into(),
                owner: owner.into(),
                reply: encode_reply(op, val),
            },
            Self::Elsewhere { token, owner } => Msg::Reply {
                token: token.into(),
                answer: CallAnswer::Elsewhere(id(owner)),
            },
            Self::Erase { at } => Msg::Erase {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
            },
            Self::Frame(_) => unreachable!("a frame has a way of its own"),
            Self::RecoverKey => Msg::RecoverKey { key, has: None },
            Self::Reserve { to } => Msg::Reserve { key, to: id(to) },
            Self::Full => Msg::Full { key },
            Self::Report { owner, copy } => Msg::Report {
                key,
                report: match copy {
                    Some((at, val)) => Report::Copy {
                        gen_: at.epoch(),
                        ver: at.ver.into(),
                        data: data(val),
                    },
                    None if owner => Report::Owner,
                    None => Report::Nothing,
                },
            },
        }
    }
}

/// A message in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Packet {
    pub epoch: u8,
    pub from: u8,
    pub to: u8,
    pub content: Content,
}
