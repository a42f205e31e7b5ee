//! Loads a table: fetches the pages of its journal, replays them, and checks each live row. The
//! task yields after each page, so a load delays no other actor.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::task::yield_now;

use crate::call::{self, CallTransport};
use crate::encoding;
use crate::error::CallError;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Request, WorkClass};
use crate::protocol::history::{HistoryPage, HistoryQuery};
use crate::protocol::sends::QueuedSend;
use crate::protocol::tables::{JournalPage, LoadedJournal, ReplayError, StoredTable};
use crate::protocol::types::Key;

use super::super::retry;
use super::maps::{KEYS_COLLIDE, LoadedTable};

/// How many pages are fetched at once.
const PAGES_AT_ONCE: usize = 16;

/// For how many milliseconds the read of a page is retried after a temporary error.
const PAGE_RETRIES_MS: u64 = 5_000;

/// How many rows are deserialized between two yields.
pub(super) const ROWS_AT_ONCE: usize = 256;

/// Why a table cannot be opened or edited.
#[derive(Clone, Debug)]
pub(crate) struct TableFailure {
    /// The error for the handler.
    pub(crate) error: CallError,
    /// Why the table is unreadable. None if the error has another cause.
    pub(crate) unreadable: Option<Box<str>>,
}

impl From<CallError> for TableFailure {
    fn from(error: CallError) -> Self {
        let unreadable = None;
        Self { error, unreadable }
    }
}

/// One load.
pub(super) struct TableLoad<'a> {
    pub(super) transport: &'a dyn CallTransport,
    pub(super) actor: &'a Key,
    pub(super) stored: &'a StoredTable,
    pub(super) outbox: &'a [QueuedSend],
    /// Whether an import may still bring the pages that are missing.
    pub(super) is_importing: bool,
}

impl TableLoad<'_> {
    /// Fills a new table. `on_page` sees it grow.
    pub(super) async fn run(
        &self,
        table: &mut LoadedTable,
        on_page: impl Fn(&LoadedTable) + Sync,
    ) -> Result<(), TableFailure> {
        let mut replayed = self.replay(table, &on_page).await?;
        if matches!(replayed, Err(ReplayError::OtherCount(_))) {
            table.journal = LoadedJournal::new(Some(self.stored), Planted::NONE);
            table.maps = table.maps.emptied();
            table.maps.link_by_bytes();
            replayed = self.replay(table, &on_page).await?;
        }
        let LoadedTable { journal, maps, .. } = table;
        let ended =
            replayed.and_then(|()| maps.end_replay(journal).map_err(ReplayError::Unreadable));
        ended.map_err(|error| self.failure(error, false))?;
        let rows = Vec::from_iter(table.journal.live_rows().map(|(_, row)| row));
        for rows in rows.chunks(ROWS_AT_ONCE) {
            for row in rows {
                let entry = table.journal.entry(*row);
                match table.maps.check_row(entry) {
                    Ok(None) => {}
                    Ok(Some(migrated)) => table.journal.migrate(*row, &migrated),
                    Err(reason) => {
                        let is_later = encoding::is_later(entry, table.maps.version());
                        return Err(self.failure(ReplayError::Unreadable(reason), is_later));
                    }
                }
            }
            yield_now().await;
        }
        Ok(())
    }

    /// The outer error is a page that has not answered.
    async fn replay(
        &self,
        table: &mut LoadedTable,
        on_page: &(dyn Fn(&LoadedTable) + Sync),
    ) -> Result<Result<(), ReplayError>, CallError> {
        let mut pages: Box<dyn Iterator<Item = JournalPage> + Send> =
            Box::new(self.stored.pages(self.outbox, Planted::NONE));
        let mut fetches = FuturesOrdered::new();
        loop {
            while fetches.len() < PAGES_AT_ONCE
                && let Some(page) = pages.next()
            {
                fetches.push_back(self.fetch(page));
            }
            let Some(page) = fetches.next().await else {
                return Ok(table.journal.end_replay(self.stored));
            };
            let LoadedTable { journal, maps, .. } = table;
            let replayed = journal.replay(self.stored, page?.as_ref(), |entry, id| {
                maps.link(entry, id)
            });
            if replayed.is_err() {
                return Ok(replayed);
            }
            on_page(table);
            yield_now().await;
        }
    }

    /// None if the record of the page does not exist.
    async fn fetch(&self, page: JournalPage) -> Result<Option<HistoryPage>, CallError> {
        let key = match page {
            JournalPage::InBackup(page) => return Ok(Some(page)),
            JournalPage::Archived(key) => key,
        };
        let deadline_ms = self.transport.now_ms().saturating_add(PAGE_RETRIES_MS);
        let mut pauses = 0;
        loop {
            match self.read(&key).await {
                Err(error) if error.is_temporary() && self.may_retry(deadline_ms) => {}
                // These would say that the call which opens the table may have been carried out.
                Err(CallError::Unknown { .. } | CallError::Lost) => {
                    return Err(CallError::Overloaded);
                }
                read => return read,
            }
            let pause = retry::backoff(pauses, self.transport.random());
            self.transport.sleep(pause).await;
            pauses += 1;
        }
    }

    fn may_retry(&self, deadline_ms: u64) -> bool {
        self.transport.now_ms() < deadline_ms && !self.transport.is_leaving()
    }

    async fn read(&self, page: &Key) -> Result<Option<HistoryPage>, CallError> {
        let request = Request {
            class: WorkClass::Nested,
            ..Request::of_history(HistoryQuery::Recent)
        };
        let asked = self.transport.ask(page.borrowed(), request, None)?;
        let mut slice = call::read_history_slice(&asked.outcome().await?)?;
        // The read has activated the page, which then takes twice the memory.
        self.transport.passivate(page);
        Ok(slice.pages.pop())
    }

    /// `is_later` is whether a later release has written the entry.
    fn failure(&self, error: ReplayError, is_later: bool) -> TableFailure {
        let is_gap = matches!(error, ReplayError::Gap(_));
        if is_gap && self.is_importing {
            return CallError::Restoring.into();
        }
        let reason = match error {
            ReplayError::Gap(position) => format!(
                "the page after its entry {position} is lost; restore the actor from a point before the loss (--at), or discard the table"
            ),
            ReplayError::OtherCount(rows) => format!(
                "its journal gives {rows} rows instead of {}; {KEYS_COLLIDE}",
                self.stored.size.rows
            ),
            ReplayError::Unreadable(reason) => reason,
        };
        let is_mixed = self
            .transport
            .conditions()
            .mixed
            .contains(&self.actor.kind());
        let error = if is_gap {
            CallError::Damaged
        } else if is_later || is_mixed && encoding::is_unknown_variant(&reason) {
            CallError::OtherRelease
        } else {
            table_error(&self.stored.name, CallError::Codec(reason.clone()))
        };
        let unreadable = Some(reason.into());
        TableFailure { error, unreadable }
    }
}

/// Says that an error is about this table.
pub(super) fn table_error(name: &str, error: CallError) -> CallError {
    error.about(format_args!("the table '{name}'"))
}
