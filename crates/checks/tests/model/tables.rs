//! Tables, model-checked: whatever fails, a handler sees exactly the committed rows, or an error.
//!
//! The [`LoadedJournal`] and the [`StoredTable`] are the shipped code. The calls follow a script.
//! Each state is checked twice: with the table that the owner has in memory, and with a new load.

use std::collections::BTreeMap;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::history::EditContext;
use statekeeper_protocol::tables::{
    COPIES_BYTES_MAX, EditsOutcome, JournalPage, KeyChange, LoadedJournal, ReplayError, RowId,
    StoredTable, TableCommit,
};
use stateright::{Model, Property};

use super::pages::{Pages, SendStep};
use super::search::Size::{Medium, Small};
use super::search::{Searchable, Situation, applicable, check};
use Step::{Clear, Put, Remove, Rewrite};

const CURRENT: &str = "K1: a table in memory has the committed rows, or is loaded again";
const LOADABLE: &str = "K2: a table can be loaded, unless one of its pages was lost";
const WHOLE: &str = "K3: a load gives all committed rows, or an error";
const CLEAN: &str = "when all sends are settled, only the pages of the journal exist";
const ROLLS_BACK: &str = "a failed call costs no load";

/// An entry is its key, the number of its call or 0 in a tombstone, and padding.
const ENTRY_BYTES: usize = 64;

/// The bytes of an entry in a page.
const STORED_BYTES: usize = ENTRY_BYTES + 10;

/// The value of each key.
type Rows = BTreeMap<u8, u8>;

#[derive(Clone, Copy, Debug)]
struct Tables {
    /// The steps of each call.
    script: &'static [&'static [Step]],
    entries_per_page: usize,
    faults: u8,
    planted: Planted,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Put(u8),
    Remove(u8),
    Clear,
    /// A step of the command `migrate`.
    Rewrite,
}

/// All records of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Records {
    table: Option<StoredTable>,
    pages: Pages,
    /// The rows that the committed calls have written.
    rows: Rows,
}

/// A table in the memory of a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Loaded {
    journal: LoadedJournal,
    keys: BTreeMap<u8, RowId>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    records: Records,
    durable: Records,
    loaded: Option<Loaded>,
    calls: u8,
    faults: u8,
    has_lost_page: bool,
    /// Whether the last change of this state was a call that failed.
    has_just_failed: bool,
    has_copied: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Commit,
    /// The handler fails after its edits.
    Refuse,
    /// The handler succeeds, and its version is not admitted or not replicated.
    LoseVersion,
    /// Another node is the owner for one call, while the first keeps its table in memory.
    CommitElsewhere,
    Evict,
    /// The disks catch up.
    Sync,
    Send(SendStep),
    Delete,
    /// The table stays in memory, as on a node that has not lost its power.
    PowerLoss,
    /// All copies of the page with this index are lost, and an operator accepts that.
    LosePage(usize),
}

impl Loaded {
    fn rows(&self) -> Rows {
        let row = |(key, id): (&u8, &RowId)| (*key, self.journal.entry(*id)[1]);
        self.keys.iter().map(row).collect()
    }

    /// Ends the pending edits. None if the table must be loaded again.
    fn settled(mut self, records: &Records) -> Option<Self> {
        let undo = |journal: &LoadedJournal, entry, change: KeyChange| {
            let key = journal.entry(entry)[0];
            match change.replaced() {
                Some(row) => self.keys.insert(key, row),
                None => self.keys.remove(&key),
            };
        };
        let outcome = self.journal.settle(records.table.as_ref(), undo);
        (outcome != EditsOutcome::Superseded).then_some(self)
    }
}

impl Tables {
    fn load(&self, records: &Records) -> Result<Loaded, ReplayError> {
        let mut loaded = self.empty(records.table.as_ref());
        let Some(table) = &records.table else {
            return Ok(loaded);
        };
        for page in table.pages(&records.pages.outbox, self.planted) {
            let page = match &page {
                JournalPage::InBackup(page) => Some(page),
                JournalPage::Archived(key) => {
                    let record = records.pages.records.get(key);
                    record.and_then(|record| record.recent.first())
                }
            };
            loaded.journal.replay(table, page, |entry, id| {
                Ok(match entry[1] {
                    0 => KeyChange::Remove(loaded.keys.remove(&entry[0])),
                    _ => KeyChange::Put(loaded.keys.insert(entry[0], id)),
                })
            })?;
        }
        loaded.journal.end_replay(table)?;
        Ok(loaded)
    }

    fn empty(&self, stored: Option<&StoredTable>) -> Loaded {
        Loaded {
            journal: LoadedJournal::new(stored, self.planted),
            keys: BTreeMap::new(),
        }
    }

    fn context<'a>(&self, records: &'a Records) -> EditContext<'a> {
        EditContext {
            actor: ("project", "a"),
            is_on_disk: true,
            outbox: &records.pages.outbox,
            now_ms: 0,
            page_bytes: self.entries_per_page * STORED_BYTES,
            planted: self.planted,
        }
    }

    /// Runs the next call of the script, which ends as `action` says. None if it finds a gap.
    fn call(&self, s: &mut State, action: Action) -> Option<()> {
        let own = s.loaded.clone();
        let own = own.filter(|_| action != Action::CommitElsewhere);
        let own = own.and_then(|loaded| loaded.settled(&s.records));
        let mut loaded = own.or_else(|| self.load(&s.records).ok())?;
        let steps = self.script[usize::from(s.calls)];
        s.calls += 1;
        let mut rows = s.records.rows.clone();
        let mut uncleared = None;
        for step in steps {
            let entry = |key, value| [&[key, value], &[0; ENTRY_BYTES - 2][..]].concat();
            match *step {
                Put(key) => {
                    let change = KeyChange::Put(loaded.keys.get(&key).copied());
                    let id = loaded.journal.edit(&entry(key, s.calls), change);
                    loaded.keys.insert(key, id);
                    rows.insert(key, s.calls);
                }
                Remove(key) => {
                    let change = KeyChange::Remove(loaded.keys.remove(&key));
                    loaded.journal.edit(&entry(key, 0), change);
                    rows.remove(&key);
                }
                Clear => {
                    uncleared = Some(std::mem::replace(&mut loaded, self.empty(None)));
                    rows.clear();
                }
                Rewrite => {}
            }
        }
        let before = s.records.table.as_ref();
        let end = before.map_or(0, |table| table.journal.end.number());
        let commit = TableCommit {
            name: "tickets",
            random: u64::from(s.calls) << 32,
            copies_bytes_max: COPIES_BYTES_MAX,
            rewrite_until: if steps.contains(&Rewrite) { end } else { 0 },
            is_memory_short: false,
            cx: self.context(&s.records),
        };
        let version = (action != Action::Refuse).then(|| loaded.journal.prepare(before, commit));
        match version.filter(|_| action != Action::LoseVersion) {
            Some((table, sends)) => {
                let next_end = table.as_ref().map_or(0, |it| it.journal.end.number());
                let edits = steps.iter().filter(|step| **step != Rewrite).count();
                s.has_copied |= next_end > end + edits as u64;
                s.records.table = table;
                s.records.pages.outbox.extend(sends);
                s.records.rows = rows;
            }
            None => {
                loaded = uncleared.unwrap_or(loaded);
                s.has_just_failed = true;
            }
        }
        if action != Action::CommitElsewhere {
            s.loaded = s.records.table.is_some().then_some(loaded);
        }
        Some(())
    }
}

impl Searchable for Tables {}

impl Model for Tables {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        let has_call = usize::from(s.calls) < self.script.len();
        actions.push(Action::Sync);
        actions.extend(has_call.then_some(Action::Commit));
        actions.extend(s.records.pages.steps().map(Action::Send));
        if s.faults == self.faults {
            return;
        }
        if has_call {
            actions.extend([Action::Refuse, Action::LoseVersion]);
            actions.extend([Action::CommitElsewhere, Action::Evict]);
        }
        actions.extend([Action::Delete, Action::PowerLoss]);
        actions.extend((0..s.records.pages.records.len()).map(Action::LosePage));
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        s.has_just_failed = false;
        match action {
            Action::Commit | Action::Refuse | Action::LoseVersion | Action::CommitElsewhere => {
                self.call(&mut s, action)?;
            }
            Action::Evict => s.loaded = None,
            Action::Sync => s.durable = s.records.clone(),
            Action::Send(step) => s.records.pages.take(step, &s.durable.pages)?,
            Action::Delete => {
                let table = s.records.table.take()?;
                let sends = table.deletions(&[], self.context(&s.records));
                s.records.pages.outbox.extend(sends);
                s.records.rows.clear();
            }
            Action::PowerLoss => s.records = s.durable.clone(),
            Action::LosePage(index) => {
                s.records.pages.lose(index, &mut s.durable.pages)?;
                s.has_lost_page = true;
            }
        }
        let is_fault = !matches!(action, Action::Commit | Action::Sync | Action::Send(_));
        (s != *before).then(|| State {
            faults: s.faults + u8::from(is_fault),
            ..s
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn settled(s: &State) -> Option<Loaded> {
            s.loaded.clone()?.settled(&s.records)
        }
        let mut properties = vec![
            Property::always(CURRENT, |_, s: &State| {
                settled(s).is_none_or(|loaded| loaded.rows() == s.records.rows)
            }),
            Property::always(LOADABLE, |model: &Self, s: &State| {
                s.has_lost_page || model.load(&s.records).is_ok()
            }),
            Property::always(WHOLE, |model: &Self, s: &State| {
                let loaded = model.load(&s.records).ok();
                loaded.is_none_or(|loaded| loaded.rows() == s.records.rows)
            }),
            Property::always(CLEAN, |_, s: &State| {
                let table = s.records.table.as_ref();
                let segments = table.map_or(&[][..], |table| &table.journal.segments);
                s.records.pages.belong_to(segments)
            }),
            Property::always(ROLLS_BACK, |_, s: &State| {
                !s.has_just_failed || s.records.table.is_none() || settled(s).is_some()
            }),
        ];
        let has_faults = self.faults > 0;
        let copies = self.script == CLEANED || self.script == REWRITTEN;
        let situations: [Situation<Self>; _] = [
            (copies, "a live entry is copied", |_, s| s.has_copied),
            (has_faults, "a load finds a gap", |model, s| {
                matches!(model.load(&s.records), Err(ReplayError::Gap(_)))
            }),
            (has_faults, "a table in memory is superseded", |_, s| {
                s.loaded.is_some() && settled(s).is_none()
            }),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

/// The row 1 stays while another is overwritten, until cleaning copies it.
const CLEANED: &[&[Step]] = &[&[Put(1), Put(2)], &[Put(2)], &[Put(2)]];
const REWRITTEN: &[&[Step]] = &[&[Put(1), Put(2)], &[Remove(2)], &[Rewrite]];
const CLEARED: &[&[Step]] = &[&[Put(1), Put(2)], &[Put(1), Clear, Put(2)], &[Remove(2)]];

fn model(script: &'static [&'static [Step]], entries_per_page: usize, faults: u8) -> Tables {
    Tables {
        script,
        entries_per_page,
        faults,
        planted: Planted::NONE,
    }
}

#[test]
fn a_handler_sees_the_committed_rows_or_an_error_through_each_fault() {
    for script in [CLEANED, REWRITTEN, CLEARED] {
        check(model(script, 2, 1), Small);
    }
}

#[test]
fn that_holds_also_with_two_faults_and_with_a_page_for_each_entry() {
    for script in [CLEANED, REWRITTEN, CLEARED] {
        check(model(script, 2, 2), Medium);
        check(model(script, 1, 1), Medium);
    }
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_of_tables_is_found() {
    use statekeeper_protocol::defect::Defect;

    use super::search::assert_violates;

    for (defect, model, property) in [
        (Defect::FailedEditsKept, model(CLEANED, 2, 1), CURRENT),
        (Defect::SupersededTableKept, model(CLEANED, 2, 1), CURRENT),
        (Defect::FloorTooHigh, model(CLEANED, 4, 0), LOADABLE),
        (Defect::OutboxUnread, model(CLEANED, 2, 0), LOADABLE),
        (Defect::GapSkipped, model(CLEANED, 2, 1), WHOLE),
        (Defect::DeletionOvertakes, model(CLEARED, 1, 0), CLEAN),
    ] {
        let planted = defect.into();
        assert_violates(Tables { planted, ..model }, property);
    }
}
