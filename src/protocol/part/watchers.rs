//! Tells the nodes whose clients wait for changes of servers that live here.
//!
//! Rule: **Watchers** (casts and timers).
//!
//! A node asks for the version of a server, and thereby to be told of the next change. We tell it once, when all keepers have that change.
//! Then it asks again. A watched actor is not passivated, and a move counts as a change. Only speed depends on this: the other node
//! also asks again with each new view, and from time to time. This file only reads the engine.

use std::collections::BTreeMap;

use super::super::engine::{Engine, Index, Msg, Request};
use super::super::types::{Epoch, Key, NodeId, NodeName, spread};
use super::super::view::View;
use super::effect::Effect;
use super::out::Out;
use super::requests;
use super::settings::TICK_MS;

/// The longest time until a node asks for a version again, if its clients still wait.
pub const ASKED_AGAIN_MS: u64 = 5_000;

/// We forget a watched server if no node has asked for it during one whole period of this length.
const PERIOD_TICKS: u64 = 2 * ASKED_AGAIN_MS / TICK_MS;

/// The most servers of a part whose changes are told. Who waits for one more finds out when it asks again.
const WATCHED_MAX: usize = 100_000;

/// The nodes that wait for changes in one part.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Watchers {
    /// The nodes for each server that was asked for in this period, by [`number`].
    young: Index<Vec<NodeName>>,
    /// The same for the servers that were last asked for in the period before.
    old: Index<Vec<NodeName>>,
    /// The watched servers that have changed, with generation and version after the *first* change: the keepers of a busy server may never
    /// have the latest one.
    changed: BTreeMap<Key, (Epoch, u64)>,
    /// The ticks of this period.
    ticks: u64,
}

/// A change that is backed up, and the nodes that wait for it.
pub(super) struct News {
    key: Key,
    nodes: Vec<NodeName>,
}

impl Watchers {
    /// Reads a request on its way to its server, and notes if a member wants to hear of the next change.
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

    /// Whether somebody waits for a change of the server.
    #[inline]
    pub(super) fn has(&self, key: &Key) -> bool {
        let is_in = |period: &Index<_>| period.get(number(key)).is_some();
        self.len() > 0 && (is_in(&self.young) || is_in(&self.old))
    }

    /// Notes that the engine has taken a change of a server. Returns the news if no keeper has to acknowledge the change first.
    pub(super) fn changed(&mut self, key: &Key, engine: &Engine) -> Option<News> {
        if !self.has(key) {
            return None;
        }
        let (gen_, ver, _) = engine.owned_state(key)?;
        self.changed.entry(key.clone()).or_insert((gen_, ver));
        self.news_of(key, engine)
    }

    /// Takes the change of a server if its keepers have it by now, or if the server has moved.
    pub(super) fn news_of(&mut self, key: &Key, engine: &Engine) -> Option<News> {
        let &(gen_, ver) = self.changed.get(key)?;
        if engine.backed_up(key, gen_).is_some_and(|acked| acked < ver) {
            return None;
        }
        self.changed.remove(key);
        Some(self.take(key))
    }

    /// Takes the watchers of an actor that has moved. They ask its next owner.
    pub(super) fn moved(&mut self, key: &Key) -> News {
        self.changed.remove(key);
        self.take(key)
    }

    /// Whether a change waits for its keepers.
    pub(super) fn have_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Takes the news of all servers.
    pub(super) fn take_news(&mut self, engine: &Engine) -> Vec<News> {
        let keys: Vec<Key> = self.changed.keys().cloned().collect();
        keys.iter()
            .filter_map(|key| self.news_of(key, engine))
            .collect()
    }

    /// Counts a tick. No period runs while nobody watches.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks == PERIOD_TICKS || self.len() == 0 {
            self.ticks = 0;
            self.old = std::mem::take(&mut self.young);
        }
    }

    fn take(&mut self, key: &Key) -> News {
        let nodes = self
            .young
            .remove(number(key))
            .or_else(|| self.old.remove(number(key)));
        News {
            key: key.clone(),
            nodes: nodes.unwrap_or_default(),
        }
    }

    fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

impl News {
    /// Tells those of the nodes that are still members.
    pub(super) fn tell(self, me: &NodeId, view: &View, out: &mut Out) {
        for id in view.ids().filter(|id| self.nodes.contains(&id.name)) {
            let key = self.key.clone();
            match id == me {
                true => out.effects.push_back(Effect::Changed(key)),
                false => out.send(id, Msg::Changed { key }),
            }
        }
    }
}

/// The number under which a server is noted. If two have the same, the watchers of one find out when they ask again.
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
    fn each_node_is_told_once_when_the_keepers_have_the_change() {
        let mut pair = watched_by(&["a@h", "b@h", "b@h"]);
        for told in [vec![Effect::Changed(pair.key.clone())], vec![]] {
            assert_eq!(pair.change(), []);
            assert_eq!(pair.settle(), told);
            assert_eq!(effects(&mut pair.keeper), told);
        }
    }

    #[test]
    fn a_change_is_told_when_the_keepers_have_it_though_the_server_has_changed_again() {
        let mut pair = watched_by(&["a@h"]);
        pair.change();
        deliver(&mut pair.owner, &mut pair.keeper, pair.lease);
        pair.change();
        deliver(&mut pair.keeper, &mut pair.owner, pair.lease);
        assert!(effects(&mut pair.owner).contains(&Effect::Changed(pair.key)));
    }

    #[test]
    fn a_server_stays_awake_until_no_member_asks_any_more() {
        assert!(watched_by(&["stranger@h"]).rests());
        let mut pair = watched_by(&["b@h"]);
        for _ in 0..2 * PERIOD_TICKS {
            assert!(!pair.rests());
            pair.tick();
        }
        assert!(pair.rests());
    }
}
