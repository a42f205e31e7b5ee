//! The operator's commands for an upgrade of the application: `unreadable`, `discard`, `versions`
//! and `migrate`.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;

use crate::call::Maintenance;
use crate::call::unreadable::{UnreadableItem, UnreadableKind};
use crate::error::CallError;
use crate::export::{BATCH_ACTORS_MAX, kind_of, name_of};
use crate::log::{one_line, warn};
use crate::protocol::engine::{ListedBackup, Selection};
use crate::protocol::snapshot;
use crate::protocol::stub::DAMAGED;
use crate::protocol::types::{ActorKind, Key, is_page};
use crate::runtime::report::cluster_log::TARGET;
use crate::util::clock;

use super::Node;
use super::import::NotDone;
use super::names::scan;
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

    /// Counts the states of the cluster by type and schema version, and those that are damaged.
    pub(crate) async fn version_counts(
        &self,
    ) -> Result<(BTreeMap<(String, u32), u64>, u64), CallError> {
        let (mut counts, names) = (BTreeMap::new(), self.shared.type_names());
        let (mut pages, mut lost) = (scan(&self.shared, ActorKind(0), Selection::backups()), 0);
        while let Some(page) = pages.try_next().await? {
            for ListedBackup { key, data, .. } in page.backups.iter().flatten() {
                if **data == *DAMAGED {
                    lost += 1;
                } else if !snapshot::is_stateless(data) && !is_page(key.kind()) {
                    let group = (name_of(key.kind(), &names), snapshot::schema_version(data));
                    *counts.entry(group).or_insert(0_u64) += 1;
                }
            }
        }
        Ok((counts, lost))
    }

    /// The lines of the command `versions`.
    pub(super) async fn versions(&self) -> Result<Vec<String>, CallError> {
        let (counts, lost) = self.version_counts().await?;
        let line = |((name, version), count)| format!("{name} version {version}: {count}");
        let lost =
            (lost > 0).then(|| format!("unknown version, since no disk can read them: {lost}"));
        Ok(counts.into_iter().map(line).chain(lost).collect())
    }

    /// Lets these actors store their states as this schema version reads them.
    pub(super) async fn migrate_states(
        &self,
        keys: Vec<Key>,
        version: u32,
    ) -> Result<(), CallError> {
        for batch in keys.chunks(BATCH_ACTORS_MAX) {
            let request = || Maintenance::Migrate(version).request();
            let asked = batch
                .iter()
                .map(|key| self.ask::<bool>(key.borrowed(), request()));
            try_join_all(asked.collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    /// Stores all states and rows of a type as this node writes them, without what it has dropped.
    /// The lines say how many states and tables it has rewritten.
    pub(super) async fn migrate(&self, actor_type: &str) -> Result<Vec<String>, String> {
        let kind = kind_of(actor_type);
        let hosted = self.shared.types.get(&kind).ok_or_else(|| {
            format!("this node does not host '{actor_type}'; run the command on one that does")
        })?;
        let conditions = self.shared.members.conditions();
        if conditions.mixed.contains(&kind) {
            let reason = "the members have different releases; finish the upgrade first";
            return Err(format!("nothing was migrated, since {reason}"));
        }
        let version = hosted.schema().version;
        let hosting = hosted.hosting();
        let request = |listed: &ListedBackup| {
            let state = snapshot::state(&listed.data).filter(|_| listed.key.kind() == kind)?;
            (hosting.needs_migration(state)).then(|| Maintenance::Migrate(version).request())
        };
        let (count, failed) = self.ask_each(request).await.map_err(|error| {
            format!("some states are not migrated: {error}; fix that, and repeat this command")
        })?;
        let mut lines = vec![progress("migrated", count, failed)?];
        if hosted.has_tables() {
            let (count, failed) = self.rewrite_tables(kind).await.map_err(|error| {
                format!("some tables are not rewritten: {error}; fix that, and repeat this command")
            })?;
            lines.push(progress("rewritten tables", count, failed)?);
        }
        Ok(lines)
    }
}

/// The line about one part of `migrate`. It is an error if any actor has failed.
fn progress(what: &str, count: usize, failed: NotDone) -> Result<String, String> {
    let (key, why) = match (failed.first_error, failed.first_refused) {
        (Some((key, error)), _) => (key, error.to_string()),
        (None, Some(key)) => (key, "'unreadable list' says why".to_owned()),
        (None, None) => return Ok(format!("{what}: {count}")),
    };
    Err(format!(
        "{what}: {count}, failed: {}; one is '{}': {why}",
        failed.count,
        one_line(key.name())
    ))
}

/// The text for the operator if a discard has not succeeded.
pub(super) fn why_not_discarded(kind: UnreadableKind, error: Option<CallError>) -> String {
    match (kind, error) {
        (UnreadableKind::State, None) => {
            "nothing was discarded: the state is readable, or the actor does not exist".to_owned()
        }
        (UnreadableKind::State, Some(CallError::Unknown { timeout_ms })) => format!(
            "no answer within {timeout_ms} ms, so the outcome is unknown; a state is not discarded while its read hangs or has a transient error on any node; check the nodes' alarms, and repeat this command"
        ),
        (UnreadableKind::Table, None) => {
            "nothing was discarded: the table is readable, or the actor has none of that name; see 'actor show'".to_owned()
        }
        (UnreadableKind::Job, None) => {
            "nothing was discarded; the actor has no such job; see 'job list'".to_owned()
        }
        (_, Some(error)) => error.to_string(),
        (_, None) => {
            "nothing was discarded; name an item as 'unreadable list' shows it, on the node that lists it; one that is readable again stays listed for 30 s".to_owned()
        }
    }
}

/// The item that the arguments of `discard` name.
pub(super) fn item_of(
    actor_type: &str,
    key: &str,
    kind: &str,
    name: &str,
) -> Result<UnreadableItem, String> {
    Key::check(key)?;
    let found = UnreadableKind::ALL.into_iter().find(|it| it.name() == kind);
    let kinds = || UnreadableKind::ALL.map(UnreadableKind::name).join(", ");
    let kind = found.ok_or_else(|| format!("'{kind}' is none of the kinds: {}", kinds()))?;
    if !name.is_empty() && matches!(kind, UnreadableKind::Type | UnreadableKind::State) {
        return Err("nothing was discarded: a state or a type has no name".to_owned());
    }
    let key = Key::new(kind_of(actor_type), key);
    Ok(UnreadableItem::new(kind, &key, name))
}
