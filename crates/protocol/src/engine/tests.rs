//! The fixture that the tests of all rules share. Each test stands beside its rule, states it in
//! one sentence, and drives a whole engine by inputs.

use super::calls::backpressure::KEY_SHARE;
use super::{
    BarrierProgress, CallAnswer, Effect, Engine, Headroom, Input, Msg, Offloaded, Ran, Report,
    Request,
};
use crate::blob::Blob;
use crate::placement::Placement;
use crate::stub::{self, Stub};
use crate::types::{ActorKind, ClusterId, Epoch, Hosts, Key, Member, NodeId, RequestId};
use crate::view::View;

pub(super) const PENDING_MAX: usize = 4 * KEY_SHARE;

pub(super) fn id(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

pub(super) fn member(name: &str) -> Member {
    Member::new(id(name), name)
}

pub(super) fn view(epoch: u64, members: &[&str]) -> View {
    leaving(epoch, members, &[])
}

pub(super) fn leaving(epoch: u64, members: &[&str], leaving: &[&str]) -> View {
    let mut members: Vec<Member> = members.iter().map(|name| member(name)).collect();
    members.sort();
    let leaving = leaving.iter().map(|name| id(name)).collect();
    View {
        recovery: None,
        cluster: ClusterId(1),
        epoch: Epoch(epoch),
        members,
        leaving,
        cluster_config: Default::default(),
        later: Default::default(),
    }
}

/// A view of a, b and c, in which only `hosts` host an actor type.
pub(super) fn hosted_by(hosts: &[&str]) -> View {
    let mut view = view(1, &["a@h", "b@h", "c@h"]);
    for member in &mut view.members {
        if !hosts.contains(&member.id.name.as_str()) {
            member.hosts = Hosts::of(&[]).expect("no names are not too many");
        }
    }
    view
}

/// Finds a key for which these names rank in this order. The order is the same in every view of
/// some of them.
pub(super) fn ranked(names: &[&str]) -> Key {
    let placement = Placement::of(&view(1, names));
    let wanted: Vec<NodeId> = names.iter().map(|name| id(name)).collect();
    let keys = (0..10_000).map(|n| Key::new(ActorKind(1), format!("key{n}")));
    let has_order = |key: &Key| placement.ranked(key).eq(&wanted);
    keys.into_iter()
        .find(has_order)
        .expect("some key has any order")
}

pub(super) fn data(text: &'static str) -> Blob {
    Blob::from(text.as_bytes())
}

pub(super) fn request(n: u128) -> Request {
    Request {
        id: Some(RequestId(n)),
        ..Request::default()
    }
}

/// The request `n`, which was sent or handled before.
pub(super) fn retried(n: u128) -> Request {
    Request {
        again: true,
        ..request(n)
    }
}

pub(super) fn done(heard: bool, clean: bool) -> Msg {
    Msg::Done { heard, clean }
}

/// A shard under test, with the key that the test is about.
pub(super) struct Fixture {
    pub(super) engine: Engine,
    pub(super) key: Key,
    pub(super) leased: bool,
}

impl Fixture {
    /// A member of a complete view of a, b and c, with a key that ranks them in this order.
    pub(super) fn of(me: &str) -> Self {
        let names = ["a@h", "b@h", "c@h"];
        Self::in_view(me, view(1, &names), ranked(&names))
    }

    /// A request for the key, as another node forwards it.
    pub(super) fn forward(&self, token: u64, request: Request) -> Msg {
        let key = self.key.clone();
        Msg::Forward {
            key,
            token,
            request,
        }
    }

    /// The home's answer to a claim of the key, if `owner` has it.
    pub(super) fn owner_is(&self, owner: &str) -> Msg {
        let (key, owner) = (self.key.clone(), id(owner));
        Msg::OwnerIs { key, owner }
    }

    /// The shard of c, which has forwarded its client's request 7 to the owner b, with the token 1.
    pub(super) fn forwarder() -> Self {
        let mut shard = Self::of("c@h");
        shard.ask(7, request(1));
        shard.hear("a@h", shard.owner_is("b@h"));
        shard
    }

    /// The shard of b, which keeps `keys` keys that a owns. The key of the test is one of them.
    pub(super) fn keeper_of(keys: usize) -> Self {
        let mut shard = Self::of("b@h");
        let placement = Placement::of(&view(1, &["a@h", "b@h", "c@h"]));
        let names = (0..).map(|n| Key::new(ActorKind(1), format!("kept{n}")));
        let kept = names.filter(|key| placement.keepers(key, &id("a@h"), 1).eq([&id("b@h")]));
        for key in kept.take(keys) {
            shard.key = key;
            shard.put("a@h", 1, 1, "1");
        }
        shard
    }

    /// The shard of b, which shares so many offloaded records with a, and their keys in file order.
    pub(super) fn holder_of_stubs(count: usize) -> (Self, Vec<Key>) {
        let mut shard = Self::of("b@h");
        let placement = Placement::of(shard.engine.view());
        let names = (0..).map(|n| Key::new(ActorKind(1), format!("stub{n}")));
        let shared = names.filter(|key| placement.top(key, 1).all(|node| *node != id("c@h")));
        let keys = Vec::from_iter(shared.take(count));
        let mut offloaded = Vec::new();
        for (at, key) in (0..).zip(keys.clone()) {
            let data = stub::tests::large(b'a');
            let copied = super::Copied::hold(Epoch(1), 1, &data);
            assert!(
                shard
                    .engine
                    .keep(&id("a@h"), key.borrowed(), copied, &mut Vec::new())
            );
            let stub = Stub::new(&data, at / 100, u64::from(at % 100));
            offloaded.push(Offloaded { key, data, stub });
        }
        shard.step(Input::Offloaded(offloaded));
        (shard, keys)
    }

    /// Reports to the shard that these members refuse copies. So they are full, too.
    pub(super) fn report_refusing(&mut self, names: &[&str]) {
        let ids = Vec::from_iter(names.iter().map(|name| id(name)));
        self.step(Input::Headroom(Box::new(Headroom {
            full: ids.clone(),
            refusing: ids,
            ..Headroom::default()
        })));
    }

    pub(super) fn in_view(me: &str, view: View, key: Key) -> Self {
        Self {
            engine: Engine::new(id(me), view, 1, PENDING_MAX, 0),
            key,
            leased: true,
        }
    }

    pub(super) fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut out = Vec::new();
        self.engine.handle(self.leased, input, &mut out);
        self.engine.audit().expect("the audit passes");
        out
    }

    pub(super) fn ask(&mut self, token: u64, request: Request) -> Vec<Effect> {
        self.ask_with(None, token, request)
    }

    pub(super) fn ask_with(
        &mut self,
        hint: Option<&str>,
        token: u64,
        request: Request,
    ) -> Vec<Effect> {
        self.step(Input::Request {
            token,
            key: self.key.clone(),
            request,
            hint: hint.map(id),
        })
    }

    pub(super) fn cancel(&mut self, token: u64) -> Vec<Effect> {
        let key = self.key.clone();
        self.step(Input::Cancel { key, token })
    }

    pub(super) fn locate(&mut self, token: u64) -> Vec<Effect> {
        let key = self.key.clone();
        self.step(Input::Locate { token, key })
    }

    pub(super) fn hear(&mut self, from: &str, msg: Msg) -> Vec<Effect> {
        let epoch = self.engine.epoch();
        self.step(Input::Message {
            from: id(from),
            epoch,
            msg,
        })
    }

    /// A copy of the key without an owner.
    pub(super) fn hold(&self, gen_: u64, ver: u64, state: &'static str) -> Msg {
        Msg::Hold {
            key: self.key.clone(),
            gen_: Epoch(gen_),
            ver,
            data: data(state),
        }
    }

    /// The copies that these effects send to the node `name`.
    pub(super) fn copies_to(&self, name: &str, effects: &[Effect]) -> Vec<Msg> {
        let copies = effects.iter().filter_map(|effect| match effect {
            Effect::Copy { to, key, .. } if *to == id(name) => {
                Some(self.engine.copy_of(key, to)?.to_msg(key.clone()))
            }
            _ => None,
        });
        copies.collect()
    }

    /// The actor handles its oldest request. `state` is the new state, if it changes.
    pub(super) fn ran(&mut self, reply: &'static str, state: Option<&'static str>) -> Vec<Effect> {
        let (reply, data) = (data(reply), state.map(data));
        self.ran_with(Ran::Done { reply, data })
    }

    /// The actor handles its oldest request, with this outcome.
    pub(super) fn ran_with(&mut self, ran: Ran) -> Vec<Effect> {
        let key = self.key.clone();
        let gen_ = self.engine.owns(&key).expect("the key is owned");
        self.step(Input::Ran { key, gen_, ran })
    }

    /// A member sends its report for the key recovery.
    pub(super) fn reported(&mut self, from: &str, report: Report) -> Vec<Effect> {
        let key = self.key.clone();
        self.hear(from, Msg::Report { key, report })
    }

    /// A keeper acknowledges a version of the owned key.
    pub(super) fn acked(&mut self, from: &str, ver: u64) -> Vec<Effect> {
        let gen_ = self.engine.owns(&self.key).expect("the key is owned");
        self.hear(
            from,
            Msg::PutAck {
                key: self.key.clone(),
                gen_,
                ver,
            },
        )
    }

    pub(super) fn claimed(&mut self, from: &str) -> Vec<Effect> {
        self.hear(
            from,
            Msg::Claim {
                key: self.key.clone(),
                passivations: 0,
                class: Default::default(),
            },
        )
    }

    pub(super) fn put(
        &mut self,
        from: &str,
        gen_: u64,
        ver: u64,
        state: &'static str,
    ) -> Vec<Effect> {
        self.hear(
            from,
            Msg::Put {
                key: self.key.clone(),
                gen_: Epoch(gen_),
                ver,
                data: data(state),
            },
        )
    }

    pub(super) fn done_by(&mut self, names: &[&str]) -> Vec<Effect> {
        names
            .iter()
            .flat_map(|name| self.hear(name, done(true, true)))
            .collect()
    }

    /// The owner of the key. One request has changed the state, and no keeper has acknowledged the
    /// new state.
    pub(super) fn owner_of_an_unacked_version() -> Self {
        let mut shard = Self::of("a@h");
        shard.ask(1, request(1));
        shard.ran("one", Some("1"));
        shard
    }

    pub(super) fn passivate(&mut self) -> Vec<Effect> {
        self.step(Input::Passivate {
            key: self.key.clone(),
            gen_: Epoch(1),
        })
    }

    pub(super) fn held_by(&mut self, name: &str, ver: u64) -> Vec<Effect> {
        let key = self.key.clone();
        let gen_ = Epoch(1);
        self.hear(name, Msg::HoldAck { key, gen_, ver })
    }

    pub(super) fn granted(
        &mut self,
        ver: u64,
        state: &'static str,
        passivations: u64,
    ) -> Vec<Effect> {
        self.hear(
            "a@h",
            Msg::Grant {
                key: self.key.clone(),
                gen_: Epoch(1),
                ver,
                data: data(state),
                passivations,
            },
        )
    }

    /// The third node of the ranking owns the key. Its keeper has the latest version.
    pub(super) fn idle_owner() -> Self {
        let mut shard = Self::of("c@h");
        shard.ask(1, request(1));
        shard.granted(0, "", 0);
        shard.ran("one", Some("1"));
        shard.acked("a@h", 1);
        shard
    }
}

pub(super) fn answers(effects: &[Effect]) -> Vec<(u64, CallAnswer)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Answer { token, answer } => Some((*token, answer.clone())),
            _ => None,
        })
        .collect()
}

pub(super) fn reply(token: u64, text: &'static str) -> (u64, CallAnswer) {
    (token, CallAnswer::Reply(data(text)))
}

/// The messages that were sent to the node `name`.
pub(super) fn sent_to<'a>(name: &str, effects: &'a [Effect]) -> Vec<&'a Msg> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send { to, msg } if *to == id(name) => Some(msg),
            _ => None,
        })
        .collect()
}

pub(super) fn puts(effects: &[Effect]) -> Vec<&str> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Copy { to, .. } => Some(to.name.as_str()),
            _ => None,
        })
        .collect()
}

pub(super) fn has_progress(effects: &[Effect], wanted: BarrierProgress) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::Progress(_, progress) if *progress == wanted))
}

pub(super) fn runs(effects: &[Effect]) -> usize {
    effects
        .iter()
        .filter(|effect| matches!(effect, Effect::Run { .. }))
        .count()
}

pub(super) fn starts(effects: &[Effect]) -> Vec<&Blob> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Start { data, .. } => Some(data),
            _ => None,
        })
        .collect()
}

pub(super) fn grants(effects: &[Effect]) -> usize {
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send { msg, .. } => Some(msg),
        _ => None,
    });
    sent.filter(|msg| matches!(msg, Msg::Grant { .. })).count()
}

/// How many claims were sent to the node `name`.
pub(super) fn claims_to(name: &str, effects: &[Effect]) -> usize {
    let sent = sent_to(name, effects).into_iter();
    sent.filter(|msg| matches!(msg, Msg::Claim { .. })).count()
}

/// Whether the only effect is the refusal of a message.
pub(super) fn is_refusal(effects: &[Effect]) -> bool {
    matches!(effects, [Effect::Refused { .. }])
}

/// The reason why the shard has refused a message. The refusal must be the only effect.
pub(super) fn refusal(effects: &[Effect]) -> &str {
    match effects {
        [Effect::Refused { reason, .. }] => reason,
        _ => panic!("it is not refused: {effects:?}"),
    }
}
