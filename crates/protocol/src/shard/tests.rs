//! A fixture of two shards for the tests of all rules in this directory, and the tests of the order
//! in which a shard does things.

use super::super::blob::Blob;
use super::super::defect::breaks;
use super::super::types::{ActorKind, ClusterId, Member, StoreId};
use super::*;
use crate::types::DurabilityMode;

/// The generation of the actor.
pub(super) const GEN: Epoch = Epoch(1);

/// Two shards: the owner of one actor, which is also its home, and the actor's keeper.
pub(super) struct Pair {
    pub(super) owner: Shard,
    pub(super) keeper: Shard,
    pub(super) key: Key,
    pub(super) lease: Leased,
}

pub(super) fn member(name: &str) -> Member {
    Member::new(NodeId::new(name, 1), "h:1")
}

pub(super) fn effects(shard: &mut Shard) -> Vec<Effect> {
    std::iter::from_fn(|| shard.next_effect()).collect()
}

/// Delivers the frames from one shard to another, and drops those for other nodes. Returns whether
/// any were delivered.
pub(super) fn deliver(from: &mut Shard, to: &mut Shard, lease: Leased) -> bool {
    let (mut messages, mut any) = (Vec::new(), false);
    while let Some((peer, head)) = from.next_frame(&mut OpenLinks, &mut messages) {
        if *peer == to.me {
            let frame = ShardFrame {
                from: &from.me,
                cluster: from.engine.view().cluster,
                head,
                messages: messages.iter().map(|msg| Ok(msg.into())),
            };
            let Ok(()) = to.receive_frame::<Infallible>(lease, frame);
            any = true;
        }
        messages.clear();
    }
    any
}

impl Pair {
    /// Both shards have version 1 of the actor.
    pub(super) fn new() -> Self {
        Self::of_members(vec![member("a@h"), member("b@h")])
    }

    /// The same with disks, which write nothing by themselves.
    pub(super) fn with_disks() -> Self {
        let with_store = |(name, store)| Member {
            store: Some(StoreId(store)),
            ..member(name)
        };
        Self::of_members([("a@h", 1), ("b@h", 2)].map(with_store).into())
    }

    fn of_members(members: Vec<Member>) -> Self {
        let settings = Settings {
            has_disk: members[0].store.is_some(),
            ..Settings::default()
        };
        let view = View {
            members,
            ..View::alone(ClusterId(1), member("a@h"))
        };
        let shard = |name| Shard::new(member(name).id, view.clone(), settings.clone());
        let (owner, keeper) = (shard("a@h"), shard("b@h"));
        let mut keys = (0..100).map(|n| Key::new(ActorKind(1), n.to_string()));
        let key = keys.find(|key| owner.engine.has_authority(key));
        let mut pair = Self {
            owner,
            keeper,
            key: key.expect("it is the home of half of all keys"),
            lease: Leased::of(&view, true),
        };
        pair.change();
        pair.settle();
        pair
    }

    /// Gives the owner an input, and returns its effects.
    pub(super) fn step(&mut self, input: Input) -> Vec<Effect> {
        self.owner.handle(self.lease, input);
        effects(&mut self.owner)
    }

    /// The actor handles a request, and produces `data`. No frame is delivered.
    pub(super) fn call(&mut self, request: Request, data: Option<Blob>) -> Vec<Effect> {
        self.step(Input::Call {
            token: 0,
            key: self.key.clone(),
            request,
            is_inside: false,
        });
        let reply = Blob::EMPTY;
        self.step(Input::Ran {
            key: self.key.clone(),
            gen_: GEN,
            ran: Ran::Done { reply, data },
            direct: None,
        })
    }

    /// The actor makes its next version. No frame is delivered.
    pub(super) fn change(&mut self) -> Vec<Effect> {
        self.call(requests::plain(Blob::EMPTY), Some(Blob::from(b"state")))
    }

    /// Delivers all frames. Returns the effects of the owner, without the answers to clients.
    pub(super) fn settle(&mut self) -> Vec<Effect> {
        let Self { owner, keeper, .. } = self;
        while deliver(owner, keeper, self.lease) | deliver(keeper, owner, self.lease) {}
        let mut effects = effects(owner);
        effects.retain(|effect| !matches!(effect, Effect::Answer { .. }));
        effects
    }

    /// Offers the actor for passivation, and returns whether it is passivated.
    pub(super) fn passivates(&mut self) -> bool {
        self.step(Input::Passivate {
            key: self.key.clone(),
            gen_: GEN,
            snapshot: None,
        });
        self.owner.engine.owns(&self.key).is_none()
    }

    pub(super) fn tick(&mut self) -> Vec<Effect> {
        self.step(Input::Tick { now_ms: 0 })
    }
}

pub(super) fn install(view: &View) -> Input {
    Input::Install {
        view: view.clone(),
        left: Vec::new(),
    }
}

#[test]
fn a_lease_counts_only_in_its_own_view() {
    let mut pair = Pair::new();
    let view = pair.owner.engine.view().clone();
    pair.lease = Leased::of(&view.next(&[], None, &[]), true);
    assert_eq!(pair.call(requests::plain(Blob::EMPTY), None), []);
    pair.lease = Leased::of(&view, true);
    assert!(matches!(
        pair.step(Input::Leased)[..],
        [Effect::Answer { .. }]
    ));
}

#[test]
fn an_acknowledgement_from_before_an_install_counts_for_nothing() {
    let mut pair = Pair::new();
    pair.change();
    deliver(&mut pair.owner, &mut pair.keeper, pair.lease);
    let next = pair.owner.engine.view().next(&[], None, &[]);
    pair.step(install(&next));
    pair.keeper.handle(pair.lease, install(&next));
    deliver(&mut pair.keeper, &mut pair.owner, pair.lease);
    assert_ne!(pair.owner.engine.backed_up(&pair.key, GEN), Some(2));
    pair.settle();
    assert_eq!(pair.owner.engine.backed_up(&pair.key, GEN), Some(2));
}

#[test]
fn the_end_of_an_incarnation_ends_all_waits_and_leaves_nothing_behind() {
    let mut pair = Pair::new();
    pair.change();
    pair.step(Input::AwaitBackup {
        token: 7,
        key: pair.key.clone(),
        gen_: GEN,
        ver: 2,
        mode: DurabilityMode::Default,
    });
    let me = NodeId::new("a@h", 2);
    let view = View::alone(ClusterId(2), Member::new(me.clone(), "h:1"));
    let new = Shard::new(me.clone(), view.clone(), Settings::default());
    let unknown = Effect::Answer {
        token: 0,
        answer: CallAnswer::Unknown,
    };
    assert_eq!(
        pair.step(Input::Reset { me, view }),
        [Effect::NotBackedUp { token: 7 }, unknown]
    );
    assert_eq!(pair.owner, new);
}

#[test]
fn a_shard_with_nothing_on_probation_passes_its_turn_on_once() {
    let mut pair = Pair::new();
    assert_eq!(pair.step(Input::Synced(GEN)), [Effect::TurnOver(GEN)]);
    assert_eq!(pair.tick(), []);
}

#[test]
fn a_move_tells_the_watchers_to_ask_again() {
    breaks(Defect::MoveForgetsWatchers, |planted| {
        let mut pair = Pair::new();
        pair.owner.settings.planted = planted;
        let (key, to) = (pair.key.clone(), pair.keeper.me.clone());
        pair.call(requests::watch(&to.name), None);
        pair.step(Input::Move { key, gen_: GEN, to });
        assert!(pair.passivates());
        pair.settle();
        effects(&mut pair.keeper).contains(&Effect::Changed(pair.key))
    });
}
