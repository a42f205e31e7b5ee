//! Follows a history from a position: says which record to ask next, and checks each reply.
//!
//! Rule: **History reader** (events).
//!
//! The reader asks the actor first. If the next event is archived, it reads that run of pages, and
//! then returns to the actor. A page of such a run is missing only if it was deleted or lost since.
//! The actor's next reply tells which, and the reader looks for the next page that exists. So a
//! reader either gets the very next event, or is told why it cannot.
//!
//! A position that is no longer stored cannot be compared. Its tag still tells whether it is of
//! this history, so the reader of a deleted actor does not continue with its successor's events.

use super::page::{HistoryPage, Position};
use super::query::{ArchivedRun, HistoryQuery, HistorySlice};
use crate::defect::{Defect, Planted};
use crate::types::Key;

/// Why a reader cannot continue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum HistoryGap {
    /// The next events are no longer stored, up to this position.
    Dropped(Position),
    /// The reader's position is not in the history.
    Diverged,
}

/// The result of a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadProgress {
    /// These are the next events.
    Events(Vec<HistoryPage>),
    /// The reader has the latest event.
    AtEnd,
    /// Another record must be asked.
    Continues,
}

/// One reader of one history.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HistoryReader {
    position: Position,
    scan: Option<PageScan>,
    planted: Planted,
}

/// The progress through a run of archived pages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct PageScan {
    run: ArchivedRun,
    page: u64,
    /// Whether the page before was missing.
    follows_missing: bool,
    /// Whether the actor has named the run since then.
    is_confirmed: bool,
}

impl HistoryReader {
    /// A reader of the events after this position.
    pub fn new(position: Position, planted: Planted) -> Self {
        Self {
            position,
            scan: None,
            planted,
        }
    }

    /// The position of the last event that was read.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The next query, and the page to ask. None stands for the actor.
    pub fn query(&self) -> (Option<Key>, HistoryQuery) {
        let page = self.page_scan().map(|it| it.run.id.key(it.page));
        (page, HistoryQuery::After(self.position.number))
    }

    /// Takes the reply to the last [`query`](Self::query).
    ///
    /// # Errors
    /// The reader cannot continue.
    pub fn advance(&mut self, reply: HistorySlice) -> Result<ReadProgress, HistoryGap> {
        match self.page_scan() {
            Some(scan) => self.of_page(scan, reply),
            None => self.of_actor(reply),
        }
    }

    fn page_scan(&self) -> Option<PageScan> {
        let scan = self.scan.filter(|it| it.is_confirmed);
        scan.filter(|it| it.page <= it.run.last.page)
    }

    fn of_actor(&mut self, reply: HistorySlice) -> Result<ReadProgress, HistoryGap> {
        let earlier = self.scan.take();
        let checks_tag = [Defect::TagUnchecked, Defect::PositionUnchecked]
            .iter()
            .all(|it| !self.planted.has(*it));
        if checks_tag && reply.is_foreign(self.position) {
            return Err(HistoryGap::Diverged);
        } else if self.position.number < reply.floor.number {
            return Err(HistoryGap::Dropped(reply.floor));
        }
        let Some(run) = reply.archived.filter(|_| reply.pages.is_empty()) else {
            return self.accept(reply);
        };
        let missed = earlier.filter(|it| it.follows_missing && it.run.id == run.id);
        let page = missed.map_or(self.position.page.max(run.first_page), |it| it.page);
        if page > run.last.page {
            return Err(missed.map_or(HistoryGap::Diverged, |_| HistoryGap::Dropped(run.last)));
        }
        self.scan = Some(PageScan {
            run,
            page,
            follows_missing: missed.is_some(),
            is_confirmed: true,
        });
        Ok(ReadProgress::Continues)
    }

    fn of_page(&mut self, scan: PageScan, reply: HistorySlice) -> Result<ReadProgress, HistoryGap> {
        let is_missing = reply.end == Position::START;
        self.scan = Some(PageScan {
            page: scan.page + 1,
            follows_missing: is_missing,
            is_confirmed: !is_missing,
            ..scan
        });
        if is_missing {
            return Ok(ReadProgress::Continues);
        } else if scan.follows_missing && self.position.number < reply.floor.number {
            return Err(HistoryGap::Dropped(reply.floor));
        }
        match self.accept(reply)? {
            // The run has later events, so its last page cannot end at this position.
            ReadProgress::AtEnd if scan.page == scan.run.last.page => Err(HistoryGap::Diverged),
            ReadProgress::AtEnd => Ok(ReadProgress::Continues),
            events => Ok(events),
        }
    }

    /// The consistency check.
    fn accept(&mut self, reply: HistorySlice) -> Result<ReadProgress, HistoryGap> {
        let before = reply.pages.first().map_or(reply.end, |it| it.before);
        if before != self.position && !self.planted.has(Defect::PositionUnchecked) {
            return Err(HistoryGap::Diverged);
        }
        let Some(last) = reply.pages.last() else {
            return Ok(ReadProgress::AtEnd);
        };
        self.position = last.end();
        Ok(ReadProgress::Events(reply.pages))
    }
}
