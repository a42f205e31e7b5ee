//! Reads the values of a record without an actor, for imports, migrations and the check of a
//! deploy. A panic of the application's code counts as a failed read.

use crate::call::unreadable::UnreadableKind;
use crate::encoding;
use crate::protocol::blob::Blob;
use crate::protocol::history::{EXPIRY_TIMER, HistoryPage};
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::saved::SavedState;
use crate::util::discard::discard;
use crate::util::panics::caught;

use super::hosting::Hosting;
use crate::runtime::jobs::list::runnable;

/// An item of a record that this release cannot read.
pub(crate) struct FailedRead {
    pub(crate) kind: UnreadableKind,
    pub(crate) name: String,
    pub(crate) reason: String,
}

impl Hosting {
    /// Converts an imported call if it does not deserialize as it is.
    pub(crate) fn convert_call(&self, call: &Blob, is_edited: bool) -> Result<Blob, String> {
        contained(|| self.handlers.convert_call(call, is_edited))
    }

    /// Checks that an imported state can be read or converted, unless its version is later.
    pub(crate) fn check_import(&self, saved: &SavedState) -> Result<(), String> {
        if saved.state_version > self.version {
            return Ok(());
        }
        let state = encoding::join_state(saved.state_version, &saved.state);
        let state = state.map_err(|error| error.reason())?;
        contained(|| self.handlers.convert_state(&state, saved.is_edited)).map(drop)
    }

    /// Whether a migration would store this state anew, or fail on it.
    pub(crate) fn needs_migration(&self, state: &[u8]) -> bool {
        if encoding::is_later(state, self.version) {
            return false;
        }
        let Ok(decoded) = contained(|| self.handlers.read_state(state)) else {
            return true;
        };
        let is_needed = decoded.migrated().is_some();
        discard(decoded);
        is_needed
    }

    /// What this release cannot read of a record: its state, timers and jobs, and its latest events
    /// and rows. A state of a later version runs on another member, so nothing of it counts.
    pub(crate) fn failed_reads(&self, record: &Snapshot) -> Vec<FailedRead> {
        let state = record.content.state();
        let Some(state) = state.filter(|state| !encoding::is_later(state, self.version)) else {
            return Vec::new();
        };
        let mut failed = Vec::new();
        let mut read = |kind, name: &str, check: &dyn Fn() -> Result<(), String>| {
            if let Err(reason) = contained(check) {
                let name = name.to_owned();
                failed.push(FailedRead { kind, name, reason });
            }
        };
        read(UnreadableKind::State, "", &|| self.check_state(state));
        let unnamed = match &record.content {
            SnapshotContent::Timed(timer, _) => Some(timer),
            _ => None,
        };
        let named = record.named_timers.iter();
        for timer in named
            .filter(|timer| timer.name != EXPIRY_TIMER)
            .chain(unnamed)
        {
            let check = || self.handlers.check_call(&timer.call);
            read(UnreadableKind::Timer, &timer.name, &check);
        }
        for job in &record.jobs.0 {
            read(UnreadableKind::Job, &job.name, &|| {
                runnable(self, job).map(drop)
            });
        }
        if let (Some(events), Some(history)) = (self.handlers.events(), &record.history) {
            read(UnreadableKind::Event, "", &|| {
                let latest = history.recent.iter().flat_map(HistoryPage::events);
                latest
                    .filter(|event| !encoding::is_later(&event.data, events.version))
                    .try_for_each(|event| (events.check)(&event.data))
            });
        }
        let tables = self.handlers.tables();
        for table in &record.tables {
            read(UnreadableKind::Table, &table.name, &|| {
                tables.check_latest_rows(table)
            });
        }
        let mut listed = tables.listed.iter();
        let renamed = listed.find_map(|table| tables.renamed(&record.tables, table.name()));
        if let Some((old, reason)) = renamed {
            read(UnreadableKind::Table, &old.name, &|| Err(reason.clone()));
        }
        failed
    }
}

fn contained<T>(read: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    caught(read).unwrap_or_else(|| Err("its deserialization panics".to_owned()))
}
