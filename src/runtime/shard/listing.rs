//! Lists the actors that a shard owns. There may be so many that one pass would delay clients, so
//! the shard looks up a small batch at a time, between its rounds.

use tokio::sync::oneshot;

use crate::protocol::blob::Blob;
use crate::protocol::engine::{Engine, PREFETCHED};
use crate::protocol::types::{ActorKind, Key, NodeId};

/// The batch size: how many keys are looked up between two rounds.
const AT_ONCE: usize = 8 * PREFETCHED;

/// An actor on this node: key, state, version, keepers.
pub(crate) type ListedActor = (Key, Blob, u64, Vec<NodeId>);

/// A listing in progress. An actor that stays on this node from the request to the answer appears
/// exactly once.
pub(crate) struct LocalListing {
    /// The keys that are still to be looked up.
    keys: std::vec::IntoIter<Key>,
    found: Vec<ListedActor>,
    reply_tx: oneshot::Sender<Vec<ListedActor>>,
}

impl LocalListing {
    /// Begins to list the actors of that type. Collects all their keys at once.
    pub(crate) fn begin(
        engine: &Engine,
        kind: ActorKind,
        reply_tx: oneshot::Sender<Vec<ListedActor>>,
    ) -> Self {
        let keys = engine.owned_keys().filter(|key| key.kind() == kind);
        let keys: Vec<Key> = keys.collect();
        Self {
            found: Vec::with_capacity(keys.len()),
            keys: keys.into_iter(),
            reply_tx,
        }
    }

    /// Looks up the next batch of keys. Returns None when the list is complete and sent, or when
    /// the client has stopped waiting.
    pub(crate) fn advance(mut self, engine: &Engine) -> Option<Self> {
        if self.reply_tx.is_closed() {
            return None;
        }
        engine.prefetch(self.keys.as_slice().iter().take(AT_ONCE).map(Key::borrowed));
        for key in self.keys.by_ref().take(AT_ONCE) {
            // The actor may have moved by now.
            if let Some((_, ver, data)) = engine.owned_state(&key) {
                let data = data.clone();
                let keepers = engine.keepers_of(&key).into_iter().flatten().cloned();
                let keepers = keepers.collect();
                self.found.push((key, data, ver, keepers));
            }
        }
        if !self.keys.as_slice().is_empty() {
            return Some(self);
        }
        // The client may have stopped waiting just now.
        let _ = self.reply_tx.send(self.found);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::engine::{Input, Request};
    use crate::protocol::types::{ClusterId, Epoch, Member};
    use crate::protocol::view::View;

    /// A shard of `a@h`, in a cluster with `b@h`, that owns the actors with these names.
    fn owner_of(names: &[String]) -> Engine {
        let member = |name: &str| Member::new(NodeId::new(name, 1), name);
        let view = View {
            recovery: None,
            cluster: ClusterId(1),
            epoch: Epoch(1),
            members: vec![member("a@h"), member("b@h")],
            leaving: Vec::new(),
            cluster_config: Default::default(),
            later: Default::default(),
        };
        let mut engine = Engine::new(NodeId::new("a@h", 1), view, 1, usize::MAX, 0);
        for (token, name) in (0..).zip(names) {
            let key = Key::new(ActorKind(1), name.as_str());
            let (request, hint) = (Request::default(), None);
            let input = Input::Request {
                token,
                key,
                request,
                hint,
            };
            engine.handle(true, input, &mut Vec::new());
        }
        engine
    }

    #[test]
    fn a_list_made_in_steps_has_all_actors_of_its_kind() {
        // This node is the home of half of the names, and so owns those at once.
        let names: Vec<String> = (0..5 * AT_ONCE).map(|n| n.to_string()).collect();
        let engine = owner_of(&names);
        let mut owned: Vec<Key> = engine.owned_keys().collect();
        assert!(owned.len() > AT_ONCE, "one step must not be enough");
        let (reply_tx, mut answer) = oneshot::channel();
        let (other, mut none) = oneshot::channel();
        let mut listing = Some(LocalListing::begin(&engine, ActorKind(1), reply_tx));
        let mut steps = 0;
        while let Some(made) = listing.take() {
            listing = made.advance(&engine);
            steps += 1;
        }
        assert_eq!(steps, owned.len().div_ceil(AT_ONCE));
        let mut found: Vec<Key> = answer
            .try_recv()
            .expect("it is complete")
            .into_iter()
            .map(|(key, ..)| key)
            .collect();
        owned.sort();
        found.sort();
        assert_eq!(found, owned);
        assert!(
            LocalListing::begin(&engine, ActorKind(2), other)
                .advance(&engine)
                .is_none()
        );
        assert_eq!(none.try_recv().expect("it is complete"), []);
    }

    #[test]
    fn a_list_that_nobody_waits_for_ends() {
        let engine = owner_of(&(0..5 * AT_ONCE).map(|n| n.to_string()).collect::<Vec<_>>());
        let (reply_tx, answer) = oneshot::channel();
        drop(answer);
        assert!(
            LocalListing::begin(&engine, ActorKind(1), reply_tx)
                .advance(&engine)
                .is_none()
        );
    }
}
