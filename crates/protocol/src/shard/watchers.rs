//! Change notification: notifies the nodes whose clients watch actors that this node owns.
//!
//! Rule: **Watchers** (casts, timers, sends and jobs).
//!
//! A node that asks for the version of an actor also subscribes to its next change. It is notified
//! once, when all keepers have that change, and then asks again. A watched actor is not passivated,
//! and a move counts as a change. Only latency depends on this: the watching node also polls, with
//! each new view and periodically. This file only reads the engine.

use std::collections::BTreeMap;

use super::super::engine::{Engine, Msg, Request};
use super::super::types::{Epoch, Key, NodeId, NodeName, spread};
use super::super::view::View;
use super::effect::Effect;
use super::out::Out;
use super::requests;
use super::settings::TICK_MS;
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
    /// The watching nodes of each actor that was asked for in this period, by [`number`].
    young: Index<Vec<NodeName>>,
    /// The same for the actors that were last asked for in the previous period.
    old: Index<Vec<NodeName>>,
    /// The watched actors that have changed, with generation and version after the *first* change,
    /// since the keepers of a busy actor may never have the latest one.
    changed: BTreeMap<Key, (Epoch, u64)>,
    /// The ticks of this period.
    ticks: u64,
}

/// A change that is backed up, and the nodes that wait for it.
pub(super) struct ChangeNotice {
    key: Key,
    nodes: Vec<NodeName>,
}

impl Watchers {
    /// Inspects a request on its way to its actor, and subscribes the member if it is a watch
    /// request.
    pub(super) fn read(&mut self, key: &Key, request: &Request, view: &View) {
        let Some(node) = requests::watcher(request).filter(|node| view.named(node).is_some())
        else {
            return;
        };
        let mut nodes = self.take(key).nodes;
        if !nodes.contains(&node) {
            nodes.push(node);
        }
        if self.len() < WATCHED_MAX {
            self.young.insert(number(key), nodes);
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

    /// Takes the watchers of an actor that has moved. They ask its next owner.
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
        let nodes = self
            .young
            .remove(number(key))
            .or_else(|| self.old.remove(number(key)));
        ChangeNotice {
            key: key.clone(),
            nodes: nodes.unwrap_or_default(),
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

/// The hash under which an actor is tracked. If two collide, the watchers of one learn of its
/// changes by polling.
fn number(key: &Key) -> u64 {
    spread(key.hash())
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Pair, deliver, effects};
    use super::*;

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
