//! An exported actor, and how it is decoded from a backup.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::dead_letter::SavedDeadLetter;
use super::history::SavedHistory;
use super::job::SavedJob;
use super::sends::{SavedSend, SavedSendState};
use super::table::SavedTable;
use super::timer::SavedTimer;
use super::type_names::name_of;
use crate::call::Version;
use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::codec::is_default;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::snapshot::{self, Snapshot};
use crate::protocol::types::{ActorKind, Epoch, Key};

/// Why a request of a restore is refused, if its command no longer has restore mode.
pub const FENCED: &str = "another command has ended restore mode, or taken it over";

/// One exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Saved {
    /// The name of its type. If no member hosts the type, this is `#` and the hash of that name.
    pub actor_type: String,
    /// Its key.
    pub key: String,
    /// The version that it had. An import ignores this.
    pub version: Version,
    /// Its state, timers, sends, jobs, events, tables and dead letters.
    pub content: SavedContent,
}

/// All that is exported of an actor. Its dedup window is not.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SavedContent {
    /// The [`VERSION`](crate::GenServer::VERSION) of the release that wrote the state.
    pub state_version: u32,
    /// The state, in MessagePack. Empty if the actor is deleted.
    pub state: Blob,
    /// Sorted by due time.
    pub timers: Vec<SavedTimer>,
    /// None unless the actor has sends or high-water marks, or is deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub send_state: Option<Box<SavedSendState>>,
    /// Its jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jobs: Vec<SavedJob>,
    /// None unless the actor has emitted events.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: Option<Box<SavedHistory>>,
    /// Whether an import pauses the actor, and will resume it. An export never sets this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_paused: bool,
    /// Whether an import keeps the values that the node cannot read, instead of refusing the actor.
    /// An export never sets this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_unreadable: bool,
    /// Whether an unreadable state may replace a readable one. An export never sets this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allows_unreadable: bool,
    /// The epoch in which the importing command got restore mode, which it must still have. The
    /// actor then forgets its call ids, and deletes no page, since the restore decides about each
    /// page itself. An export never sets this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore_epoch: Option<u64>,
    /// Its tables that have rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tables: Vec<SavedTable>,
    /// Its dead letters, the oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dead_letters: Vec<SavedDeadLetter>,
    /// Whether a person or a tool has written or changed its values. Only then does an import apply
    /// all conversions to them. An export never sets this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_edited: bool,
}

/// The state of a [`Saved`], for a check whether its type can read it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedState {
    /// As in [`Saved`].
    pub actor_type: String,
    /// As in [`SavedContent`].
    pub state_version: u32,
    /// As in [`SavedContent`].
    pub state: Blob,
    /// As in [`SavedContent`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_edited: bool,
}

impl Saved {
    /// Decodes the backup of an actor that is no tombstone. `types` has the names of the known
    /// types. Also returns whether the actor has ever sent or received a send.
    pub(crate) fn of_backup(
        key: &Key,
        version: Version,
        backup: &[u8],
        types: &BTreeMap<ActorKind, String>,
    ) -> Result<(Self, bool), String> {
        let actor_type = name_of(key.kind(), types);
        let unreadable = |reason| {
            format!(
                "the backup of {actor_type} '{}' cannot be read: {reason}; export with the latest release",
                key.name()
            )
        };
        let snapshot = Snapshot::decode(backup).map_err(unreadable)?;
        let uses_sends = snapshot.send_state.is_some();
        let content = SavedContent::of_snapshot(key, snapshot, types).map_err(unreadable)?;
        let saved = Self {
            actor_type,
            key: key.name().to_owned(),
            version,
            content,
        };
        Ok((saved, uses_sends))
    }
}

impl SavedContent {
    fn of_snapshot(
        key: &Key,
        snapshot: Snapshot,
        types: &BTreeMap<ActorKind, String>,
    ) -> Result<Self, String> {
        let Snapshot {
            content,
            mut named_timers,
            send_state,
            jobs,
            history,
            tables,
            dead_letters,
            ..
        } = snapshot;
        let dead_letters = dead_letters.0.into_iter();
        let dead_letters: Vec<_> = dead_letters
            .map(|letter| SavedDeadLetter::of(letter, types))
            .collect();
        let is_deleted = content.state().is_none();
        // Only the send state can say that an actor is deleted.
        let send_state = if is_deleted && !dead_letters.is_empty() {
            Some(send_state.unwrap_or_default())
        } else {
            send_state.filter(|it| it.is_pending())
        };
        let send_state = send_state.map(|it| Box::new(SavedSendState::of(*it, is_deleted, types)));
        let (unnamed, state) = match content {
            snapshot::SnapshotContent::Nothing if send_state.is_some() => {
                return Ok(Self {
                    send_state,
                    dead_letters,
                    ..Self::default()
                });
            }
            snapshot::SnapshotContent::Nothing => return Err("it has no state".to_owned()),
            snapshot::SnapshotContent::State(state) => (None, state),
            snapshot::SnapshotContent::Timed(timer, state) => (Some(timer), state),
        };
        // An import sets this timer again.
        named_timers.retain(|it| it.name != EXPIRY_TIMER);
        let mut timers: Vec<SavedTimer> = named_timers
            .into_iter()
            .chain(unnamed)
            .map(SavedTimer::of)
            .collect();
        timers.sort_by_key(|timer| timer.due_ms);
        let (state_version, state) = encoding::split_state(&state)?;
        Ok(Self {
            state_version,
            state: state.into(),
            timers,
            send_state,
            dead_letters,
            jobs: jobs.0.into_iter().map(SavedJob::of).collect(),
            history: history
                .map(|it| SavedHistory::of(&it, key).map(Box::new))
                .transpose()?,
            tables: tables
                .iter()
                .map(|table| SavedTable::of(table, key))
                .collect::<Result<_, _>>()?,
            ..Self::default()
        })
    }

    /// Fails if this belongs to a restore that no longer has restore mode.
    pub(crate) fn check_fence(&self, conditions: &ClusterConditions) -> Result<(), String> {
        match self.restore_epoch {
            Some(epoch) if !conditions.admits_restore(Epoch(epoch)) => Err(FENCED.to_owned()),
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the actor has no state, but only sends, high-water marks or dead letters.
    pub fn is_deleted(&self) -> bool {
        let send_state = self.send_state.as_ref();
        send_state.is_some_and(|send_state| send_state.is_deleted)
    }

    /// Whether it has what release 0.2.19 does not know: dead letters, a deletion that was sent,
    /// the result of a job, or a job that waits for another of its name.
    pub fn has_failed_work(&self) -> bool {
        let names: BTreeSet<_> = self.jobs.iter().map(|job| &job.name).collect();
        !self.dead_letters.is_empty()
            || self.sends().iter().any(SavedSend::deletes)
            || self.jobs.iter().any(|job| job.result.is_some())
            || names.len() < self.jobs.len()
    }

    /// Checks that the jobs can be told apart, with those in dead letters.
    ///
    /// # Errors
    /// A text for the user.
    pub fn check_jobs(&self) -> Result<(), String> {
        let failed = self.dead_letters.iter().flat_map(SavedDeadLetter::jobs);
        let (mut ids, mut counts) = (BTreeSet::new(), BTreeMap::new());
        for job in self.jobs.iter().chain(failed) {
            let count = counts.entry(&job.name).or_insert(0);
            *count += 1;
            if !ids.insert(&job.id) || *count > 2 {
                return Err(
                    "two jobs have one id, or three have one name; give each its own".to_owned(),
                );
            }
        }
        Ok(())
    }

    /// Whether an import sets a timer: one of the actor, or the one that drops its old events.
    pub fn has_timers(&self) -> bool {
        let expires = |it: &SavedHistory| it.retention.expires();
        !self.timers.is_empty() || self.history.as_deref().is_some_and(expires)
    }

    /// Its sends under way.
    pub fn sends(&self) -> &[SavedSend] {
        self.send_state.as_ref().map_or(&[], |state| &state.sends)
    }

    /// Its history, and the journals of its tables.
    pub fn histories(&self) -> impl Iterator<Item = &SavedHistory> {
        let journals = self.tables.iter().map(|table| &table.journal);
        self.history.as_deref().into_iter().chain(journals)
    }

    /// Its events, and the entries of its journals.
    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Blob> {
        let journals = self.tables.iter_mut().map(|table| &mut table.journal);
        let histories = self.history.as_deref_mut().into_iter().chain(journals);
        histories.flat_map(|history| history.events.iter_mut().map(|event| &mut event.value))
    }

    /// Visits each serialized value of the application, the state first. Exports rely on the order.
    pub fn for_each_value(&mut self, mut visit: impl FnMut(&mut Blob)) {
        visit(&mut self.state);
        self.timers
            .iter_mut()
            .for_each(|timer| visit(&mut timer.call));
        if let Some(send_state) = &mut self.send_state {
            let sends = send_state.sends.iter_mut();
            sends.flat_map(SavedSend::values_mut).for_each(&mut visit);
            send_state
                .marks
                .iter_mut()
                .for_each(|mark| visit(&mut mark.result));
        }
        self.jobs
            .iter_mut()
            .flat_map(SavedJob::values_mut)
            .for_each(&mut visit);
        let letters = self.dead_letters.iter_mut();
        letters
            .flat_map(SavedDeadLetter::values_mut)
            .for_each(&mut visit);
        self.entries_mut().for_each(visit);
    }

    /// The approximate size in bytes.
    pub fn approx_bytes(&self) -> usize {
        let of_timers = self.timers.iter().map(SavedTimer::approx_bytes);
        let of_dead_letters = self.dead_letters.iter().map(SavedDeadLetter::approx_bytes);
        let of_sends = self.send_state.as_ref().map_or(0, |it| it.approx_bytes());
        let of_jobs = self.jobs.iter().map(SavedJob::approx_bytes);
        let of_histories = self.histories().map(SavedHistory::approx_bytes);
        let of_names = self.tables.iter().map(|table| table.name.len());
        let of_lists = of_timers.chain(of_jobs).chain(of_histories).chain(of_names);
        self.state.len() + of_sends + of_lists.chain(of_dead_letters).sum::<usize>()
    }
}
