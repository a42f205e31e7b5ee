//! The list of what this release cannot read, its log lines, and the cause of its alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::call::key_privacy::Audience;
use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::log::{one_line, replace_key, warn};
use crate::protocol::types::{ActorKind, Key};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shared::Shared;
use crate::saved::{kind_of, name_of};
use crate::util::advice::Finding;
use crate::util::clock::{self, Utc};

/// Something stored that the running release cannot read: see
/// [`Node::unreadable`](crate::Node::unreadable).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Unreadable {
    /// The type of its actor. If no member hosts it and the store does not know its name, this is
    /// `#` and the hash of that name.
    pub actor_type: String,
    /// The key of its actor. For a send, this is the receiver.
    pub key: String,
    /// The kind of the item, such as a state or a timer.
    #[serde(with = "LowerCaseKind")]
    pub kind: UnreadableKind,
    /// The name of the timer, the job or the table, or the variant of the send's call. Empty if it
    /// has none.
    pub name: String,
    /// When the timer became due, or the send or the event was made. Otherwise when this node first
    /// failed to read it.
    #[serde(rename = "since_ms", with = "clock::unix_ms")]
    pub since: SystemTime,
    /// Why it cannot be read. The text is for people, and may change.
    pub error: String,
    /// Whether all disks have damaged it. Only the node that has listed it knows that.
    #[serde(skip)]
    pub(super) is_damaged: bool,
}

/// Serializes a kind by its name in the shell. The public type has another form, which must stay.
#[derive(Serialize, Deserialize)]
#[serde(remote = "UnreadableKind", rename_all = "lowercase")]
enum LowerCaseKind {
    Type,
    State,
    Timer,
    Send,
    Job,
    Event,
    Table,
}

/// One line, as shells show it.
impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (actor_type, key) = (one_line(&self.actor_type), one_line(&self.key));
        write!(f, "{actor_type} '{key}', {}", self.kind.name())?;
        if !self.name.is_empty() {
            write!(f, " '{}'", one_line(&self.name))?;
        }
        let since = Utc(clock::to_ms(self.since));
        write!(f, ": since {since}: {}", one_line(&self.error))
    }
}

pub(super) fn list(shared: &Shared) -> Vec<Unreadable> {
    let items = shared.this_node.unreadable.list(clock::now_ms());
    if items.is_empty() {
        return Vec::new();
    }
    let names = shared.type_names();
    let items = items.into_iter();
    items
        .map(|(item, seen)| describe(item, seen, &names))
        .collect()
}

pub(super) fn describe(
    item: UnreadableItem,
    seen: ReadFailure,
    type_names: &BTreeMap<ActorKind, String>,
) -> Unreadable {
    Unreadable {
        actor_type: name_of(item.key.kind(), type_names),
        key: item.key.name().to_owned(),
        kind: item.kind,
        name: item.name.into(),
        since: clock::from_ms(seen.since_ms),
        error: seen.error,
        is_damaged: seen.is_damaged,
    }
}

/// The items as this audience may see them.
fn list_for(audience: Audience, shared: &Shared) -> Vec<Unreadable> {
    let mut items = list(shared);
    for item in &mut items {
        let key = Key::new(kind_of(&item.actor_type), item.key.as_str());
        item.key = shared.key_for(audience, &key).into_owned();
        item.name = replace_key(&item.name, key.name(), &item.key);
        item.error = replace_key(&item.error, key.name(), &item.key);
    }
    items
}

/// The description and the advice for the alarm, if something is unreadable.
pub(super) fn cause(shared: &Shared, audience: Audience) -> Option<Finding> {
    let list = list_for(audience, shared);
    let (oldest, count) = (list.first()?, list.len());
    if oldest.is_damaged {
        return Some(Finding::new(
            format!("stored actors are damaged on all disks, {count} in all; the oldest: {oldest}"),
            "restore those of 'unreadable list' with 'backup restore'",
        ));
    }
    Some(Finding::new(
        format!("this release cannot read what is stored, {count} in all; the oldest: {oldest}"),
        "deploy a release that reads what 'unreadable list' shows",
    ))
}

/// Logs each kind of unreadable item of each actor type once, while the alarm lasts. The alarm
/// itself has logged the oldest item.
#[derive(Default)]
pub(super) struct UnreadableLog(BTreeSet<(String, UnreadableKind)>);

impl UnreadableLog {
    pub(super) fn poll(&mut self, shared: &Shared, is_raised: bool) {
        if !is_raised {
            return self.0.clear();
        }
        for item in list_for(Audience::Log, shared) {
            if self.0.insert((item.actor_type.clone(), item.kind)) && self.0.len() > 1 {
                let reader = if item.is_damaged { "node" } else { "release" };
                warn!(target: TARGET, node = %shared.name, "this {reader} cannot read {item}; 'unreadable list' shows all such items");
            }
        }
    }
}
