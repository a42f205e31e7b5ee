//! The messages of the model, in a form that is compact enough for millions of states.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::{CallAnswer, DelegatedReply, Msg, Report, Request};

use super::frames::Frame;
use super::net::*;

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
    Offer {
        at: Version,
    },
    Want,
    Forward {
        token: u8,
        op: u8,
        again: bool,
        is_on_probation: bool,
    },
    CachedReply {
        token: u8,
        op: u8,
        val: Val,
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
    /// locate queries. No node issues its request ids, so no cached reply is ever acknowledged.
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
                is_on_probation: request.is_on_probation,
            },
            Msg::Offer { gen_, ver, .. } => Self::Offer {
                at: Version::of(*gen_, *ver),
            },
            Msg::Want { .. } => Self::Want,
            Msg::CachedReply { token, reply } => {
                let (op, val) = decode_reply(reply);
                Self::CachedReply {
                    token: *token as u8,
                    op,
                    val,
                }
            }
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
            | Msg::ResidentDone
            | Msg::Locate { .. }
            | Msg::Located { .. }
            | Msg::Unavailable { .. }
            | Msg::Changed { .. }
            | Msg::ListKeys { .. }
            | Msg::Patch(_)
            | Msg::Sync(_)
            | Msg::Synced(_)
            | Msg::SyncValue(_)
            | Msg::HasValue(_)
            | Msg::Fetch(_)
            | Msg::Reread(..)
            | Msg::RereadFailed(..)
            | Msg::Fetched(..)
            | Msg::Overloaded { .. }
            | Msg::NotKnown(_)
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
                class: Default::default(),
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
            Self::Offer { at } => Msg::Offer {
                key,
                gen_: at.epoch(),
                ver: at.ver.into(),
                window: None,
            },
            Self::Want => Msg::Want { key },
            Self::CachedReply { token, op, val } => Msg::CachedReply {
                token: token.into(),
                reply: encode_reply(op, val),
            },
            Self::Forward {
                token,
                op,
                again,
                is_on_probation,
            } => Msg::Forward {
                key,
                token: token.into(),
                request: Request {
                    is_on_probation,
                    ..request(op, again)
                },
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
