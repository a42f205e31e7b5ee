//! Change notification: notifies the nodes whose clients watch actors that this node owns.
//!
//! Rule: **Watchers** (casts, timers, sends and jobs).
//!
//! A node that asks for the version of an actor also subscribes to its next change. It is notified
//! once, when all keepers have that change, and then asks again. Only latency depends on this: the
//! watching node also polls, with each new view and periodically.
//!
//! A watched actor is passivated only for a move, or while a member is short of memory:
//!
//! - *The home answers for a passivated actor,* from the version of its record, and keeps the
//!   watchers. Each change needs its grant first.
//! - *Watchers follow the actor.* They are notified when the home grants the key to a peer, and
//!   when another owner passivates the actor. They then ask the next node.
//! - *At the home, a passivation is no change.* It raises the version, and a reader that took that
//!   for a change would activate the actor again. So the home reports the first version that it
//!   knows to have the same value.
//!
//! This file only reads the engine.

use std::collections::BTreeMap;

use super::super::engine::{Engine, Msg, Request, TICK_MS};
use super::super::types::{Epoch, Key, NodeId, NodeName, spread};
use super::super::view::View;
use super::effect::Effect;
use super::out::Out;
use super::requests;
use crate::maps::Index;

/// The polling interval: the longest time until a node asks for a version again, if its clients
/// still wait.
pub const WATCH_POLL_MS: u64 = 5_000;

/// A watch expires if no node has renewed it during one whole period of this length.
const PERIOD_TICKS: u64 = 2 * WATCH_POLL_MS / TICK_MS;

/// The most watched actors per shard. The watchers of further actors learn of changes by polling.
const WATCHED_MAX: usize = 100_000;

/// The subscriptions to changes in one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Watchers {
    /// The watch of each actor that was asked for in this period, by [`number`].
    young: Index<Watch>,
    /// The same for the actors that were last asked for in the previous period.
    old: Index<Watch>,
    /// The watched actors that have changed, with generation and version after the *first* change,
    /// since the keepers of a busy actor may never have the latest one.
    changed: BTreeMap<Key, (Epoch, u64)>,
    /// The ticks of this period.
    ticks: u64,
}

/// A generation and a version.
type StateVersion = (Epoch, u64);

/// The subscriptions to one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Watch {
    nodes: Vec<NodeName>,
    /// Only passivations and grants lie between these two versions.
    first: StateVersion,
    last: StateVersion,
}

/// A change that is backed up, and the nodes that wait for it.
pub(super) struct ChangeNotice {
    key: Key,
    nodes: Vec<NodeName>,
}

impl Watchers {
    /// Inspects a request on its way to its actor, and subscribes the member if it is a watch
    /// request.
    pub(super) fn read(&mut self, key: &Key, request: &Request, engine: &Engine) {
        let view = engine.view();
        let Some(node) = requests::watcher(request).filter(|node| view.named(node).is_some())
        else {
            return;
        };
        let last = version_of(key, engine);
        let first = self.reported(key, last);
        let mut nodes = self.take(key).nodes;
        if !nodes.contains(&node) {
            nodes.push(node);
        }
        if self.len() < WATCHED_MAX {
            self.young.insert(number(key), Watch { nodes, first, last });
        }
    }

    /// The version that watchers get for a record with this one.
    pub(super) fn reported(&self, key: &Key, version: StateVersion) -> StateVersion {
        let watch = self.young.get(number(key)).or(self.old.get(number(key)));
        watch
            .filter(|watch| watch.last == version)
            .map_or(version, |watch| watch.first)
    }

    /// Records that a passivation or a grant has given the same value another version.
    pub(super) fn renumber(&mut self, key: &Key, before: StateVersion, after: StateVersion) {
        let watch = self
            .young
            .get_mut(number(key))
            .or(self.old.get_mut(number(key)));
        if let Some(watch) = watch.filter(|watch| watch.last == before) {
            watch.last = after;
        }
    }

    /// Whether any node watches the actor.
    #[inline]
    pub(super) fn has(&self, key: &Key) -> bool {
        let is_in = |period: &Index<_>| period.get(number(key)).is_some();
        self.len() > 0 && (is_in(&self.young) || is_in(&self.old))
    }

    /// Records that the engine has accepted a change of an actor. Returns the notification if no
    /// keeper has to acknowledge the change first.
    pub(super) fn changed(&mut self, key: &Key, engine: &Engine) -> Option<ChangeNotice> {
        if !self.has(key) {
            return None;
        }
        let (gen_, ver, _) = engine.owned_state(key)?;
        self.changed.entry(key.clone()).or_insert((gen_, ver));
        self.notice_of(key, engine)
    }

    /// Takes the notification for a changed actor, if its keepers have the change by now or the
    /// actor has moved.
    pub(super) fn notice_of(&mut self, key: &Key, engine: &Engine) -> Option<ChangeNotice> {
        let &(gen_, ver) = self.changed.get(key)?;
        if engine.backed_up(key, gen_).is_some_and(|acked| acked < ver) {
            return None;
        }
        self.changed.remove(key);
        Some(self.take(key))
    }

    /// Takes the watchers of an actor that has left this node. They ask the next one.
    pub(super) fn moved(&mut self, key: &Key) -> ChangeNotice {
        self.changed.remove(key);
        self.take(key)
    }

    /// Whether a change waits for its keepers.
    pub(super) fn have_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Takes the notifications that are ready, for all actors.
    pub(super) fn take_notices(&mut self, engine: &Engine) -> Vec<ChangeNotice> {
        let keys: Vec<Key> = self.changed.keys().cloned().collect();
        keys.iter()
            .filter_map(|key| self.notice_of(key, engine))
            .collect()
    }

    /// Counts a tick. No period runs while there are no watchers.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks == PERIOD_TICKS || self.len() == 0 {
            self.ticks = 0;
            self.old = std::mem::take(&mut self.young);
        }
    }

    fn take(&mut self, key: &Key) -> ChangeNotice {
        let watch = self
            .young
            .remove(number(key))
            .or_else(|| self.old.remove(number(key)));
        ChangeNotice {
            key: key.clone(),
            nodes: watch.unwrap_or_default().nodes,
        }
    }

    fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

impl ChangeNotice {
    /// Notifies the nodes that are still members.
    pub(super) fn send(self, me: &NodeId, view: &View, out: &mut Out) {
        for id in view.ids().filter(|id| self.nodes.contains(&id.name)) {
            let key = self.key.clone();
            match id == me {
                true => out.effects.push_back(Effect::Changed(key)),
                false => out.send(id, Msg::Changed { key }),
            }
        }
    }
}

/// The version of `key` on this node, as its owner or its home.
pub(super) fn version_of(key: &Key, engine: &Engine) -> StateVersion {
    let owned = engine.owned_state(key).map(|(gen_, ver, _)| (gen_, ver));
    let kept = || engine.record(key).map(|(gen_, ver, ..)| (gen_, ver));
    owned.or_else(kept).unwrap_or_default()
}

/// The hash under which an actor is tracked. If two collide, the watchers of one learn of its
/// changes by polling.
fn number(key: &Key) -> u64 {
    spread(key.hash())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{GEN, Pair, deliver, effects};
    use super::*;
    use crate::engine::{CallAnswer, Headroom, WorkClass};
    use crate::shard::Input;

    fn watched_by(names: &[&str]) -> Pair {
        let mut pair = Pair::new();
        for name in names {
            pair.call(requests::watch(&NodeName::new(*name)), None);
        }
        pair
    }

    #[test]
    fn each_node_is_notified_once_when_the_keepers_have_the_change() {
        let mut pair = watched_by(&["a@h", "b@h", "b@h"]);
        for notified in [vec![Effect::Changed(pair.key.clone())], vec![]] {
            assert_eq!(pair.change(), []);
            assert_eq!(pair.settle(), notified);
            assert_eq!(effects(&mut pair.keeper), notified);
        }
    }

    #[test]
    fn a_change_is_reported_when_the_keepers_have_it_though_the_actor_has_changed_again() {
        let mut pair = watched_by(&["a@h"]);
        pair.change();
        deliver(&mut pair.owner, &mut pair.keeper, pair.lease);
        pair.change();
        deliver(&mut pair.keeper, &mut pair.owner, pair.lease);
        assert!(effects(&mut pair.owner).contains(&Effect::Changed(pair.key)));
    }

    #[test]
    fn under_memory_pressure_the_home_reports_no_change_for_a_passivation() {
        let mut pair = watched_by(&["a@h"]);
        let short = vec![pair.keeper.me.clone()];
        pair.step(Input::Headroom(Box::new(Headroom {
            short,
            ..Headroom::default()
        })));
        for _ in 0..2 {
            assert!(pair.passivates());
            assert_eq!(pair.settle(), []);
            let request = Request {
                class: WorkClass::Watch,
                ..requests::watch(&NodeName::new("a@h"))
            };
            let effects = pair.step(Input::Call {
                token: 1,
                key: pair.key.clone(),
                request,
                is_inside: true,
            });
            let answer = CallAnswer::Reply(requests::watch_reply((GEN, 1)));
            assert_eq!(effects, [Effect::Answer { token: 1, answer }]);
            pair.call(Request::default(), None);
            assert_eq!(pair.settle(), []);
        }
        pair.change();
        assert_eq!(pair.settle(), [Effect::Changed(pair.key)]);
    }

    #[test]
    fn an_actor_stays_active_until_no_member_asks_any_more() {
        assert!(watched_by(&["stranger@h"]).passivates());
        let mut pair = watched_by(&["b@h"]);
        for _ in 0..2 * PERIOD_TICKS {
            assert!(!pair.passivates());
            pair.tick();
        }
        assert!(pair.passivates());
    }
}
