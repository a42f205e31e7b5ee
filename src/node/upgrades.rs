//! Supports upgrades of the application: lists the releases of the members, discards unreadable
//! items, and migrates states.

use futures_util::future::try_join_all;

use crate::call::Maintenance;
use crate::call::unreadable::{UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::log::{one_line, warn};
use crate::protocol::types::{ActorKind, Key};
use crate::runtime::report::cluster_log::TARGET;
use crate::util::clock;

use super::Node;
use super::each_actor::ASKED_MAX;
use super::unreadable::{Unreadable, list};

impl Node {
    /// The stored items that this node has failed to read, the oldest first: at most 1,000
    /// of each kind. Each is kept, and continues under a release that can read it. See
    /// [changing types](crate::guide::migrations#what-a-release-cannot-read).
    pub fn unreadable(&self) -> Vec<Unreadable> {
        list(&self.shared)
    }

    /// Whether the members have different releases of this actor type.
    pub(crate) fn has_mixed_releases(&self, actor_type: &str) -> bool {
        let conditions = self.shared.members.conditions();
        conditions.mixed.contains(&ActorKind::of(actor_type))
    }

    /// Whether this node lacks an actor type that another release of its program seems to have. A
    /// member that shares no type with this node has another role, so it does not count.
    pub(crate) fn lacks_type_of_peer(&self, actor_type: &str) -> bool {
        let hosts = self.view().hosts;
        let is_here = |nodes: &&Vec<_>| nodes.contains(self.name());
        let mut peers = hosts.values().filter(is_here).flatten();
        let elsewhere = hosts.get(actor_type).filter(|nodes| !is_here(nodes));
        elsewhere.is_some_and(|nodes| peers.any(|peer| nodes.contains(peer)))
    }

    /// Discards an item of an actor. Returns false if it has no such item.
    pub(super) async fn discard(&self, item: UnreadableItem) -> Result<bool, CallError> {
        let (items, key) = (&self.shared.this_node.unreadable, item.key.borrowed());
        let is_done = match item.kind {
            UnreadableKind::Send | UnreadableKind::Event => {
                let Some(until_ms) = items.discard_time(item.clone(), clock::now_ms()) else {
                    return Ok(false);
                };
                // The receiver stores the discard, since its next delivery may find it on another
                // node. An event is never rewritten.
                if item.kind == UnreadableKind::Send {
                    let request = Maintenance::DiscardSends(item.name.to_string(), until_ms);
                    self.ask::<bool>(key, request.request()).await?;
                    items.remove(item.clone());
                } else {
                    items.discard(item.clone(), until_ms);
                }
                true
            }
            kind => {
                let request = Maintenance::Discard(kind, item.name.to_string()).request();
                let is_done = match self.ask(key, request).await {
                    // No actor can start from a lost record, but its home replaces it if the
                    // rereads fail too.
                    Err(CallError::Damaged) if kind == UnreadableKind::State => {
                        let request = Maintenance::DiscardLost(rand::random()).request();
                        self.ask(key, request).await?
                    }
                    answer => answer?,
                };
                items.remove(item.clone());
                is_done
            }
        };
        if is_done {
            let actor = self.shared.logged_label(&item.key);
            let kind = item.kind.name();
            let name = one_line(&self.key_policy().logged_text(&item.name, &item.key));
            warn!(target: TARGET, node = %self.name(), %name, "an operator has discarded the {kind} of {actor}");
        }
        Ok(is_done)
    }

    /// Lets these actors store their states as this schema version reads them.
    pub(super) async fn migrate_states(
        &self,
        keys: Vec<Key>,
        version: u32,
    ) -> Result<(), CallError> {
        for batch in keys.chunks(ASKED_MAX) {
            let request = || Maintenance::Migrate(version).request();
            let asked = batch
                .iter()
                .map(|key| self.ask::<bool>(key.borrowed(), request()));
            try_join_all(asked.collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}
