//! Forward and backward compatibility: tries what a later release may add to the messages of this
//! one. A current node reads each extended message, and the later release reads what a current node
//! sends.
//!
//! The types below are those of that later release, as far as a test needs them. A variant whose
//! name begins with an underscore is only a placeholder.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::super::*;
use crate::protocol::blob::Blob;
use crate::protocol::codec::is_default;
use crate::protocol::durability::StoreInfo;
use crate::protocol::engine::{CallAnswer, Request};
use crate::protocol::membership::{ClusterConfig, Hello, Role};
use crate::protocol::shard::{Leased, OpenLinks, Settings, Shard, ShardFrame};
use crate::protocol::site::Site;
use crate::protocol::types::{
    ActorKind, Hosts, Member, Millis, NodeId, NodeName, RequestId, StoreId, ViewId,
};
use crate::protocol::view::{Recovery, View};

fn written<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes).expect("it serializes");
    bytes
}

/// What one release reads when another one writes `value`.
fn read<T: Serialize, U: DeserializeOwned>(value: &T) -> U {
    codec::read(&written(value)).expect("it is understood")
}

fn id(name: &str) -> NodeId {
    NodeId::new(name, 7)
}

fn member(name: &str) -> Member {
    Member::new(id(name), "10.0.0.1:4000")
}

/// A node with several addresses, in a zone.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct ZonedMember {
    id: NodeId,
    addr: String,
    hosts: Hosts,
    cluster_config: ClusterConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    site: Option<Site>,
    #[serde(default, skip_serializing_if = "is_default")]
    store: Option<StoreId>,
    #[serde(default, skip_serializing_if = "is_default")]
    off_disk: Vec<ActorKind>,
    #[serde(default, skip_serializing_if = "is_default")]
    knows_outages: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    reports_load: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    knows_sends: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    knows_jobs: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    stopped_gracefully: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    knows_delegation: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    joins_in_groups: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    level: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    responsive_since: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    schemas: Vec<u8>,
    #[serde(default, skip_serializing_if = "is_default")]
    call_timeout_ms: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    more_addrs: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    zone: Option<String>,
}

fn zoned(name: &str) -> ZonedMember {
    ZonedMember {
        id: id(name),
        addr: "10.0.0.1:4000".to_owned(),
        hosts: Hosts::ALL,
        cluster_config: ClusterConfig::default(),
        site: Some(Site::of("a machine", "a zone")),
        store: None,
        off_disk: Vec::new(),
        knows_outages: true,
        reports_load: true,
        knows_sends: true,
        knows_jobs: true,
        stopped_gracefully: None,
        knows_delegation: true,
        joins_in_groups: true,
        level: 1,
        responsive_since: None,
        schemas: Vec::new(),
        call_timeout_ms: 0,
        more_addrs: vec!["192.168.0.1:4000".to_owned()],
        zone: Some("east".to_owned()),
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct ZonedView {
    cluster: ClusterId,
    epoch: Epoch,
    members: Vec<ZonedMember>,
    leaving: Vec<NodeId>,
    cluster_config: ClusterConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    recovery: Option<Recovery>,
    #[serde(default, skip_serializing_if = "is_default")]
    counts_zones: bool,
}

/// A pong that reports the progress of a disk.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Pong {
    epoch: Epoch,
    sent: Millis,
    #[serde(default, skip_serializing_if = "is_default")]
    flushed: Option<u64>,
}

/// The messages of the membership.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "tests have a few of them")]
enum ToMembers {
    _Ping,
    Pong(Pong),
    _Agree,
    ViewIs {
        view: ZonedView,
        asked: Epoch,
    },
    _ViewWanted,
    /// A hello that lists the clusters in which the node has been.
    Hello {
        serial: u64,
        role: Role,
        view: Option<ZonedView>,
        latest: Option<ViewId>,
        leads: bool,
        invites: u64,
        seen: Vec<(NodeId, u64)>,
        known: Vec<ZonedMember>,
        forgotten: Vec<NodeId>,
        wants: Vec<NodeName>,
        refuses: Option<Epoch>,
        #[serde(default, skip_serializing_if = "is_default")]
        listed: Option<Vec<NodeName>>,
        #[serde(default, skip_serializing_if = "is_default")]
        store: Option<Box<StoreInfo>>,
        #[serde(default, skip_serializing_if = "is_default")]
        unawaited: Vec<NodeId>,
        #[serde(default, skip_serializing_if = "is_default")]
        former: Vec<(ClusterId, Epoch)>,
    },
    _Join,
    _Refused,
    _LossAccepted,
    _Farewell,
    NotKnown(NotKnown),
    _Recover,
    /// A new kind of request.
    ReadStore {
        token: u64,
        cluster: ClusterId,
    },
}

#[test]
fn a_pong_may_say_how_far_a_disk_is() {
    let (epoch, sent) = (Epoch(3), Millis(70_000));
    let old = membership::Msg::Pong(membership::Pong { epoch, sent });
    let new = |flushed| {
        ToMembers::Pong(Pong {
            epoch,
            sent,
            flushed,
        })
    };
    assert_eq!(read::<_, membership::Msg>(&new(Some(1 << 40))), old);
    assert_eq!(read::<_, ToMembers>(&old), new(None));
}

#[test]
fn a_node_may_have_several_addresses_and_a_zone_and_an_old_node_passes_them_on() {
    let sent = ToMembers::ViewIs {
        view: ZonedView {
            cluster: ClusterId(1),
            epoch: Epoch(3),
            members: vec![zoned("a@h"), zoned("b@h")],
            leaving: vec![id("b@h")],
            cluster_config: ClusterConfig::default(),
            recovery: None,
            counts_zones: true,
        },
        asked: Epoch(2),
    };
    let heard: membership::Msg = read(&sent);
    let membership::Msg::ViewIs { view, .. } = &heard else {
        panic!("a view, not {heard:?}");
    };
    assert!(view.ids().eq([&id("a@h"), &id("b@h")]));
    assert_eq!(read::<_, ToMembers>(&heard), sent);
    // The view that the old node proposes next has the members as they are.
    let next: ZonedView = read(&view.next(&[id("b@h")], Some(&member("c@h")), &[]));
    let zones = next.members.iter().map(|member| member.zone.as_deref());
    assert!(zones.eq([Some("east"), None]));
}

#[test]
fn nobody_adds_so_much_to_a_member_that_views_become_too_long() {
    let mut long = zoned("a@h");
    long.zone = Some("x".repeat(5_000));
    assert!(codec::read::<Member>(&written(&long)).is_err());
}

#[test]
fn a_node_may_say_in_which_clusters_it_has_been() {
    let old = Hello {
        store: None,
        unawaited: Vec::new(),
        serial: 5,
        role: Role::Following(id("a@h")),
        view: None,
        latest: None,
        leads: false,
        invites: 0,
        seen: vec![(id("a@h"), 300)],
        known: vec![member("a@h")],
        forgotten: Vec::new(),
        wants: vec![NodeName::new("a@h")],
        refuses: None,
        listed: None,
    };
    let old = membership::Msg::Hello(Box::new(old));
    let ToMembers::Hello { mut former, .. } = read(&old) else {
        panic!("a hello");
    };
    assert_eq!(former, []);
    former.push((ClusterId(1), Epoch(3)));
    let mut new: ToMembers = read(&old);
    if let ToMembers::Hello { former: has, .. } = &mut new {
        *has = former;
    }
    assert_eq!(read::<_, membership::Msg>(&new), old);
}

#[test]
fn a_new_kind_of_request_is_refused_by_its_token() {
    let (token, cluster) = (300, ClusterId(1));
    let request = written(&ToMembers::ReadStore { token, cluster });
    let heard = read_control(&[&[VERSION], &*request].concat());
    let Err(DecodeError::NotKnown(what)) = heard else {
        panic!("{heard:?}");
    };
    let answer = control(&membership::Msg::NotKnown(what));
    let kind = 12;
    let refused = ToMembers::NotKnown(NotKnown { kind, token });
    assert_eq!(codec::read(&answer[1..]), Ok(refused));
}

/// The messages of a shard.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
enum ToShard {
    _Claim,
    _OwnerIs,
    _Grant,
    _Put,
    _PutAck,
    _Hold,
    _HoldAck,
    _Done,
    Forward {
        key: Key,
        token: u64,
        request: UrgentRequest,
    },
    Reply {
        token: u64,
        answer: NewAnswer,
        #[serde(default, skip_serializing_if = "is_default")]
        took_us: u64,
    },
}

/// A call with one more field.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct UrgentRequest {
    id: Option<RequestId>,
    payload: Blob,
    once: bool,
    again: bool,
    span: u16,
    #[serde(default, skip_serializing_if = "is_default")]
    made_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    trace: Option<Blob>,
    #[serde(default, skip_serializing_if = "is_default")]
    fingerprint: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    is_on_probation: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    is_durable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    class: crate::protocol::engine::WorkClass,
    #[serde(default, skip_serializing_if = "is_default")]
    kind: crate::protocol::engine::RequestKind,
    #[serde(default, skip_serializing_if = "is_default")]
    timeout_ms: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    is_write_behind: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    id_origin: crate::protocol::dedup::IdOrigin,
    #[serde(default, skip_serializing_if = "is_default")]
    is_urgent: bool,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
enum NewAnswer {
    Reply(Blob),
    _Overloaded,
    _Leaving,
    _NotServing,
    _Unknown,
    _Full,
    _NotHosted,
    _Elsewhere,
    _Quarantined,
    _Unavailable,
    _DiskFailed,
    _Refused,
    DiskFull(u64),
}

#[test]
fn a_call_may_be_urgent() {
    let key = Key::new(ActorKind::of("player"), "a");
    let old = Msg::Forward {
        key: key.clone(),
        token: 9,
        request: Request {
            id: Some(RequestId(1 << 100)),
            payload: Blob::from(b"a call"),
            once: false,
            again: true,
            span: 300,
            ..Request::default()
        },
    };
    let new = |is_urgent| ToShard::Forward {
        key: key.clone(),
        token: 9,
        request: UrgentRequest {
            id: Some(RequestId(1 << 100)),
            payload: Blob::from(b"a call"),
            once: false,
            again: true,
            span: 300,
            made_ms: 0,
            trace: None,
            fingerprint: 0,
            is_on_probation: false,
            is_durable: false,
            class: Default::default(),
            kind: Default::default(),
            timeout_ms: 0,
            is_write_behind: false,
            id_origin: Default::default(),
            is_urgent,
        },
    };
    assert_eq!(read::<_, Msg>(&new(true)), old);
    assert_eq!(read::<_, ToShard>(&old), new(false));
}

#[test]
fn an_answer_that_is_not_known_leaves_open_what_became_of_the_call() {
    let reply = |answer| ToShard::Reply {
        token: 9,
        answer,
        took_us: 70,
    };
    for (sent, heard) in [
        (
            NewAnswer::Reply(Blob::from(b"5")),
            CallAnswer::Reply(Blob::from(b"5")),
        ),
        (NewAnswer::DiskFull(7), CallAnswer::Unknown),
    ] {
        let (token, answer) = (9, heard);
        assert_eq!(read::<_, Msg>(&reply(sent)), Msg::Reply { token, answer });
    }
}

/// The shards of two nodes. The first one sends a frame as a later release would.
#[test]
fn of_a_frame_with_new_messages_all_others_count() {
    let [owner, keeper] = ["a@h", "b@h"].map(id);
    let view = View {
        members: vec![member("a@h"), member("b@h")],
        ..View::alone(ClusterId(1), member("a@h"))
    };
    let mut shard = Shard::new(keeper, view, Settings::default());
    let key = |name: &str| Key::new(ActorKind::of("player"), name);
    let mut frame = FrameBuffer::default();
    let put = |frame: &mut FrameBuffer, name: &str| {
        let copied = Copied {
            is_hold: false,
            gen_: Epoch(1),
            ver: 1,
            data: b"state",
        };
        frame.copy(&key(name), copied);
    };
    let strange = |frame: &mut FrameBuffer, bytes: &[u8]| {
        let written = codec::with_length(&mut frame.body, 0, |to| {
            to.extend_from_slice(bytes);
            Ok(())
        });
        written.expect("bytes");
    };
    strange(&mut frame, &[60, 7, 1, 2, 3]);
    put(&mut frame, "one");
    strange(&mut frame, &[COPY, 61, 8]);
    put(&mut frame, "two");
    let head = FrameHead {
        epoch: Epoch(1),
        number: 5,
        ack: None,
    };
    let bytes = frame.finish(ClusterId(1), head);

    let (cluster, head, messages) = read_frame(&bytes).expect("a frame");
    let read = shard.receive_frame(
        Leased::NO,
        ShardFrame {
            from: &owner,
            cluster,
            head,
            messages,
        },
    );
    assert_eq!(read, Ok(()));
    for name in ["one", "two"] {
        assert!(shard.engine().record(&key(name)).is_some(), "{name}");
    }
    let refused = shard.queued_answers().filter_map(|(_, msg)| match msg {
        Msg::NotKnown(what) => Some((what.kind, what.token)),
        _ => None,
    });
    assert!(refused.eq([(60, 7), (61, 8)]));
    let answer = shard.next_frame(&mut OpenLinks, &mut frame);
    let taken = answer
        .and_then(|(_, head)| head.ack)
        .expect("an acknowledgement");
    assert_eq!(taken.copies, KeptCopies::Kept { except: vec![1] });
}
