//! Mutates valid messages into invalid ones: truncated, bit-flipped, stale, foreign, impossible or
//! generated.

use serde::Serialize;
use serde::de::DeserializeOwned;
use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::codec;
use statekeeper_protocol::dedup::OpenIds;
use statekeeper_protocol::delta::{Delta, DeltaPiece};
use statekeeper_protocol::engine::{
    CallAnswer, Capture, DelegatedReply, KeyVersion, Located, Msg, Page, Patch, Report, Request,
    Selection,
};
use statekeeper_protocol::types::{ActorKind, Epoch, Key, NodeId, RequestId};

use statekeeper_harness::rng::Rng;

/// Boundary values, at which something could overflow or be out of range.
pub(crate) const EXTREMES: [u64; 9] = [
    0,
    1,
    2,
    (1 << 48) - 1,
    1 << 48,
    (1 << 60) - 1,
    1 << 60,
    u64::MAX - 1,
    u64::MAX,
];

/// A number at a limit, or near `near`.
pub(crate) fn number(rng: &mut Rng, near: u64) -> u64 {
    if rng.percent(50) {
        return rng.pick(&EXTREMES).expect("there are some");
    }
    near.wrapping_add(rng.between(0, 5)).wrapping_sub(2)
}

/// Corrupts `bytes` by random truncation, bit flips, overwrites, insertions or duplication.
pub(crate) fn bytes(rng: &mut Rng, bytes: &mut Vec<u8>) {
    for _ in 0..rng.between(1, 4) {
        let at = rng.between(0, bytes.len() as u64) as usize;
        match rng.between(0, 6) {
            0 => bytes.truncate(at),
            1 if at < bytes.len() => bytes[at] ^= 1 << rng.between(0, 8),
            2 if at < bytes.len() => bytes[at] = rng.next_u64() as u8,
            3 => bytes.insert(at, rng.next_u64() as u8),
            // A huge length prefix.
            4 => drop(bytes.splice(at..at, [0xff; 9])),
            _ => {
                let again = bytes[at..].to_vec();
                bytes.extend(again);
                bytes.truncate(1 << 16);
            }
        }
    }
}

/// The value after corrupting its encoding, if that still deserializes.
pub(crate) fn broken<T: Serialize + DeserializeOwned>(rng: &mut Rng, value: &T) -> Option<T> {
    let mut encoded = Vec::new();
    codec::write(value, &mut encoded).expect("it has a form");
    bytes(rng, &mut encoded);
    codec::read(&encoded).ok()
}

/// A message that no correct node sends, at least not now.
pub(crate) fn message(rng: &mut Rng, msg: &Msg, keys: &[Key], nodes: &[NodeId]) -> Option<Msg> {
    match rng.between(0, 4) {
        0 => broken(rng, msg),
        1 => Some(made_up(rng, keys, nodes)),
        _ => {
            let mut msg = msg.clone();
            twist(rng, &mut msg, keys);
            Some(msg)
        }
    }
}

fn some_key(rng: &mut Rng, keys: &[Key]) -> Key {
    if rng.percent(10) {
        return Key::new(ActorKind(9), "x".repeat(rng.between(1, 256) as usize));
    }
    rng.pick(keys).expect("there are keys")
}

fn some_data(rng: &mut Rng) -> Blob {
    let length = match rng.between(0, 10) {
        0 => 1 << 20,
        1..4 => 0,
        _ => rng.between(0, 2_000) as usize,
    };
    Blob::from(vec![rng.next_u64() as u8; length])
}

/// Changes one field of a message.
fn twist(rng: &mut Rng, msg: &mut Msg, all: &[Key]) {
    match msg {
        Msg::OwnerIs { key, .. } => *key = some_key(rng, all),
        Msg::Claim {
            key, passivations, ..
        } => match rng.between(0, 2) {
            0 => *key = some_key(rng, all),
            _ => *passivations = number(rng, *passivations),
        },
        Msg::Grant {
            key,
            gen_,
            ver,
            data,
            passivations,
        } => match rng.between(0, 5) {
            0 => *key = some_key(rng, all),
            1 => *gen_ = Epoch(number(rng, gen_.0)),
            2 => *ver = number(rng, *ver),
            3 => *passivations = number(rng, *passivations),
            _ => *data = some_data(rng),
        },
        Msg::Put {
            key,
            gen_,
            ver,
            data,
        }
        | Msg::Hold {
            key,
            gen_,
            ver,
            data,
        } => match rng.between(0, 4) {
            0 => *key = some_key(rng, all),
            1 => *gen_ = Epoch(number(rng, gen_.0)),
            2 => *ver = number(rng, *ver),
            _ => *data = some_data(rng),
        },
        Msg::PutAck { key, gen_, ver }
        | Msg::HoldAck { key, gen_, ver }
        | Msg::Offer { key, gen_, ver, .. }
        | Msg::Sync(KeyVersion { key, gen_, ver })
        | Msg::Synced(KeyVersion { key, gen_, ver })
        | Msg::SyncValue(KeyVersion { key, gen_, ver })
        | Msg::HasValue(KeyVersion { key, gen_, ver })
        | Msg::Erase { key, gen_, ver } => match rng.between(0, 3) {
            0 => *key = some_key(rng, all),
            1 => *gen_ = Epoch(number(rng, gen_.0)),
            _ => *ver = number(rng, *ver),
        },
        Msg::Done { heard, clean } => match rng.between(0, 2) {
            0 => *heard = !*heard,
            _ => *clean = !*clean,
        },
        Msg::Forward {
            key,
            token,
            request,
        } => match rng.between(0, 8) {
            0 => *key = some_key(rng, all),
            1 => *token = number(rng, *token),
            2 => request.id = None,
            3 => request.again = !request.again,
            4 => request.is_durable = !request.is_durable,
            5 => request.is_on_probation = !request.is_on_probation,
            6 => request.span = number(rng, request.span.into()) as u16,
            _ => request.payload = some_data(rng),
        },
        Msg::Reply { token, answer } => {
            *token = number(rng, *token);
            if rng.percent(50) {
                *answer = some_answer(rng);
            }
        }
        Msg::Locate { key, token } => {
            *key = some_key(rng, all);
            *token = number(rng, *token);
        }
        Msg::Delegate(delegated) => {
            (delegated.token, delegated.caller) = (number(rng, 3), number(rng, 3) as u32)
        }
        Msg::KeeperReply { token, owner, .. } => {
            (*token, *owner) = (number(rng, 3), number(rng, 3) as u32)
        }
        Msg::Located { token, .. } | Msg::CachedReply { token, .. } => *token = number(rng, *token),
        Msg::AskOpenIds | Msg::ResidentDone => {}
        Msg::OpenIds(open) => open.distances = vec![number(rng, 3), number(rng, 3)],
        Msg::Patch(patch) => (patch.delta, patch.base) = (some_delta(rng), number(rng, 3)),
        Msg::NotKnown(what) => what.token = number(rng, 3),
        Msg::ListKeys { token, from, .. } => (*token, *from) = (number(rng, 3), number(rng, 3)),
        Msg::Keys { token, page } => (*token, page.to) = (number(rng, 3), number(rng, 3)),
        Msg::RecoverKey { key, has } => {
            *key = some_key(rng, all);
            *has = rng
                .percent(50)
                .then(|| (Epoch(number(rng, 2)), number(rng, 2)));
        }
        Msg::Fetch(version) | Msg::Reread(version, _) | Msg::RereadFailed(version, _) => {
            version.ver = number(rng, version.ver)
        }
        Msg::Fetched(_, data) => *data = rng.percent(50).then(|| some_data(rng)),
        Msg::Full { key }
        | Msg::Overloaded { key }
        | Msg::Unavailable { key }
        | Msg::Reserve { key, .. }
        | Msg::Want { key }
        | Msg::Changed { key } => *key = some_key(rng, all),
        Msg::Report { key, report } => match rng.between(0, 2) {
            0 => *key = some_key(rng, all),
            _ => *report = some_report(rng),
        },
    }
}

fn some_delta(rng: &mut Rng) -> Delta {
    let piece = |rng: &mut Rng| match rng.percent(50) {
        true => DeltaPiece::Old {
            from: number(rng, 3),
            len: number(rng, 3),
        },
        false => DeltaPiece::New(some_data(rng)),
    };
    Delta((0..rng.between(0, 9)).map(|_| piece(rng)).collect())
}

fn some_answer(rng: &mut Rng) -> CallAnswer {
    match rng.between(0, 8) {
        0 => CallAnswer::Reply(some_data(rng)),
        1 => CallAnswer::Overloaded,
        2 => CallAnswer::Leaving,
        3 => CallAnswer::NotServing,
        4 => CallAnswer::Full,
        5 => CallAnswer::NotHosted,
        6 => CallAnswer::Unavailable,
        _ => CallAnswer::Unknown,
    }
}

fn some_report(rng: &mut Rng) -> Report {
    match rng.between(0, 3) {
        0 => Report::Owner,
        1 => Report::Nothing,
        _ => Report::Copy {
            gen_: Epoch(number(rng, 2)),
            ver: number(rng, 2),
            data: some_data(rng),
        },
    }
}

/// An unsolicited, generated message.
fn made_up(rng: &mut Rng, keys: &[Key], nodes: &[NodeId]) -> Msg {
    let key = some_key(rng, keys);
    let (gen_, ver) = (Epoch(number(rng, 2)), number(rng, 2));
    let data = some_data(rng);
    let token = number(rng, 3);
    let node = rng.pick(nodes).expect("there are nodes");
    match rng.between(0, 34) {
        0 => Msg::Claim {
            key,
            passivations: token,
            class: Default::default(),
        },
        1 => Msg::OwnerIs { key, owner: node },
        2 => Msg::Grant {
            key,
            gen_,
            ver,
            data,
            passivations: token,
        },
        3 => Msg::Put {
            key,
            gen_,
            ver,
            data,
        },
        4 => Msg::PutAck { key, gen_, ver },
        5 => Msg::Hold {
            key,
            gen_,
            ver,
            data,
        },
        6 => Msg::HoldAck { key, gen_, ver },
        7 => Msg::Done {
            heard: rng.percent(50),
            clean: rng.percent(50),
        },
        8 => Msg::Forward {
            key,
            token,
            request: Request {
                id: rng
                    .percent(50)
                    .then(|| RequestId(u128::from(number(rng, 3)))),
                payload: data,
                again: rng.percent(50),
                once: rng.percent(20),
                span: number(rng, 3) as u16,
                is_durable: rng.percent(30),
                ..Request::default()
            },
        },
        9 => Msg::Reply {
            token,
            answer: some_answer(rng),
        },
        10 => Msg::Locate { key, token },
        11 => Msg::RecoverKey { key, has: None },
        31 if rng.percent(30) => Msg::Reread(KeyVersion { key, gen_, ver }, token),
        32 if rng.percent(30) => Msg::RereadFailed(KeyVersion { key, gen_, ver }, token),
        31 => Msg::Fetch(KeyVersion { key, gen_, ver }),
        32 => Msg::Fetched(
            KeyVersion { key, gen_, ver },
            rng.percent(50).then_some(data),
        ),
        12 => Msg::Report {
            key,
            report: some_report(rng),
        },
        13 => Msg::Full { key },
        14 => Msg::Erase { key, gen_, ver },
        15 => Msg::Changed { key },
        16 => Msg::ListKeys {
            token,
            kind: key.kind(),
            from: number(rng, 3),
            to: Some(number(rng, 3)),
            selection: Some(Box::new(Selection {
                most: Some(number(rng, 3)),
                backups: token.is_multiple_of(2),
                capture: match key.hash().wrapping_add(ver) % 8 {
                    0 => Some(Capture::Versions),
                    1 => Some(Capture::Hashes(vec![token, key.hash()])),
                    2 => Some(Capture::Changes(None)),
                    3 => Some(Capture::Changes(Some(Vec::new()))),
                    _ => None,
                },
                ..Selection::default()
            })),
        },
        17 => Msg::Keys {
            token,
            page: Page {
                is_incomplete: rng.percent(50),
                to: number(rng, 3),
                keys: vec![key; rng.between(0, 300) as usize],
                count: number(rng, 3).checked_sub(1),
                backups: token.is_multiple_of(2).then(Vec::new),
                capture: token.is_multiple_of(3).then(Box::default),
            },
        },
        18 => Msg::Patch(Patch {
            key,
            gen_,
            ver,
            base: number(rng, 3),
            delta: some_delta(rng),
            hash: xxhash_rust::xxh3::xxh3_64(&data),
        }),
        19 => Msg::Unavailable { key },
        20 => Msg::Reserve { key, to: node },
        21 => Msg::Delegate(DelegatedReply {
            token,
            caller: number(rng, 3) as u32,
            key,
            gen_,
            ver,
            reply: data,
            is_durable: rng.percent(50),
        }),
        22 => Msg::KeeperReply {
            token,
            owner: number(rng, 3) as u32,
            reply: data,
        },
        23 => Msg::CachedReply { token, reply: data },
        24 => Msg::AskOpenIds,
        25 => Msg::OpenIds(OpenIds {
            latest: RequestId(token.into()),
            distances: vec![ver, token],
        }),
        26 => Msg::Offer {
            key,
            gen_,
            ver,
            window: rng.percent(50).then_some((data, token)),
        },
        27 => Msg::Want { key },
        28 if rng.percent(30) => Msg::SyncValue(KeyVersion { key, gen_, ver }),
        28 => Msg::Sync(KeyVersion { key, gen_, ver }),
        29 if rng.percent(30) => Msg::HasValue(KeyVersion { key, gen_, ver }),
        29 => Msg::Synced(KeyVersion { key, gen_, ver }),
        30 if rng.percent(50) => Msg::ResidentDone,
        30 => Msg::Overloaded { key },
        _ => Msg::Located {
            token,
            found: Some(Located {
                owner: Some(node.clone()),
                keepers: vec![node; rng.between(0, 3_000) as usize],
                version: ver,
            }),
        },
    }
}
