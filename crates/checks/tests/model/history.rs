//! Histories, model-checked: a reader gets each event once and in order, or is told why not; and no
//! page outlives its segment.
//!
//! The [`StoredHistory`] and the [`HistoryReader`] are the shipped code. Each step of the reader is
//! one committed read.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::history::{
    EditContext, HistoryEdit, HistoryGap, HistoryPage, HistoryReader, NewEvent, Position,
    ReadProgress, Retention, StoredHistory,
};
use stateright::{Model, Property};

use super::pages::{Pages, SendStep};
use super::search::Size::Small;
use super::search::{Searchable, Situation, applicable, check};

const ORDERED: &str = "each event that is read follows the one before";
const HONEST: &str = "a reader is told of a gap only if there is one";
const RECREATED: &str = "the reader of a deleted actor is not sent on into its successor's history";
const CLEAN: &str = "when all sends are settled, only the pages of segments exist";
const COMPLETE: &str = "without further changes, a reader reaches the end";
const RESUMES: &str = "a reader is told of a gap";

/// The bytes of an event of this model in a page.
const EVENT_BYTES: usize = 12;

#[derive(Clone, Copy, Debug)]
struct Histories {
    events: u8,
    events_per_page: usize,
    retention: Retention,
    /// How many events are emitted without a limit, before that retention applies.
    unlimited: u8,
    /// How many deletions, power losses and lost pages may happen.
    faults: u8,
    planted: Planted,
}

/// All records of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Records {
    history: StoredHistory,
    pages: Pages,
    /// The ids of all events of this history, including the dropped ones.
    lineage: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    records: Records,
    durable: Records,
    reader: HistoryReader,
    /// The id of the event at the reader's position, or 0 at the start.
    seen: u8,
    events: u8,
    /// For each event, the id of the first event of its history.
    firsts: Vec<u8>,
    faults: u8,
    has_lost_page: bool,
    was_told: bool,
    violated: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Emit,
    /// The actor takes a step of a split.
    Split,
    Read,
    /// The disks catch up.
    Sync,
    Send(SendStep),
    Delete,
    PowerLoss,
    /// All copies of the page with this index are lost, and an operator accepts that.
    LosePage(usize),
}

/// The id of the event at a position. It is the low byte of the nonce, which ends the text.
fn id_at(position: Position) -> u8 {
    let text = position.to_string();
    u8::from_str_radix(&text[text.len().saturating_sub(2)..], 16).expect("hexadecimal digits")
}

impl State {
    fn require(&mut self, holds: bool, property: &'static str) {
        self.violated = self.violated.or((!holds).then_some(property));
    }
}

impl Histories {
    fn edit(&self, records: &mut Records, edit: HistoryEdit) {
        let cx = EditContext {
            actor: ("room", "a"),
            is_on_disk: true,
            outbox: &records.pages.outbox,
            now_ms: 0,
            page_bytes: self.events_per_page * EVENT_BYTES,
            planted: self.planted,
        };
        let sends = records.history.edit(edit, cx);
        records.pages.outbox.extend(sends);
    }

    /// Makes one query of the reader. Returns whether it is at the end.
    fn read(&self, s: &mut State) -> bool {
        let ((page, query), records) = (s.reader.query(), &s.records);
        let reply = match page.map(|key| records.pages.records.get(&key)) {
            None => (records.history).answer(query, || &records.pages.outbox, self.planted),
            Some(Some(page)) => page.answer(query, Vec::new, self.planted),
            Some(None) => Default::default(),
        };
        let is_dropped = s.reader.position().number() < records.history.floor.number();
        let is_taken_back = s.seen != 0 && !records.lineage.contains(&s.seen);
        let (resume, is_honest) = match s.reader.advance(reply) {
            Ok(ReadProgress::AtEnd) => return true,
            Ok(ReadProgress::Continues) => return false,
            Ok(ReadProgress::Events(pages)) => {
                for event in pages.iter().flat_map(HistoryPage::events) {
                    s.require(event.data[0] == s.seen, ORDERED);
                    s.seen = event.data[1];
                }
                return false;
            }
            Err(HistoryGap::Diverged) => (Position::START, is_taken_back),
            // A deletion may drop pages while the reader is among them.
            Err(HistoryGap::Dropped(resume)) => {
                let is_deleted = !records.lineage.contains(&(id_at(resume)));
                let first_of = |id: u8| s.firsts[usize::from(id) - 1];
                let is_sequel = s.seen == 0 || first_of(s.seen) == first_of(id_at(resume));
                s.require(is_sequel, RECREATED);
                (resume, is_dropped || s.has_lost_page || is_deleted)
            }
        };
        s.require(is_honest, HONEST);
        (s.reader, s.seen) = (HistoryReader::new(resume, self.planted), id_at(resume));
        s.was_told = true;
        false
    }

    fn reaches_the_end(&self, from: &State) -> bool {
        let mut s = from.clone();
        let is_at_end = (0..8 * self.events).any(|_| self.read(&mut s));
        is_at_end && s.seen == s.records.lineage.last().copied().unwrap_or(0)
    }
}

impl Searchable for Histories {}

impl Model for Histories {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            records: Records::default(),
            durable: Records::default(),
            reader: HistoryReader::new(Position::START, self.planted),
            seen: 0,
            events: 0,
            firsts: Vec::new(),
            faults: 0,
            has_lost_page: false,
            was_told: false,
            violated: None,
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        actions.extend([Action::Read, Action::Sync]);
        actions.extend((s.events < self.events).then_some(Action::Emit));
        actions.extend(s.records.history.oversized().map(|_| Action::Split));
        actions.extend(s.records.pages.steps().map(Action::Send));
        if s.faults < self.faults && s.events > 0 {
            actions.extend([Action::Delete, Action::PowerLoss]);
            actions.extend((0..s.records.pages.records.len()).map(Action::LosePage));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        let records = &mut s.records;
        match action {
            Action::Emit => {
                s.events += 1;
                // The data is the id of the event before, and the event's own.
                let data = Blob::from(vec![records.lineage.last().copied().unwrap_or(0), s.events]);
                // The ids of segments are sums of a nonce and an index, and must not collide. Nor
                // must the tags, which are the high bits.
                let nonce = u64::from(s.events) * 0x0100_0000_0000_0101;
                records.lineage.push(s.events);
                s.firsts.push(records.lineage[0]);
                let events = vec![NewEvent { nonce, data }];
                let retention = match s.events > self.unlimited {
                    true => self.retention,
                    false => Retention::UNLIMITED,
                };
                self.edit(records, HistoryEdit::Append(events, retention));
            }
            Action::Split => {
                let keys = records.history.pages_to_split();
                let stored = keys.iter().filter_map(|key| records.pages.records.get(key));
                let pages = stored.flat_map(|it| it.recent.clone()).collect();
                self.edit(records, HistoryEdit::Trim(pages));
            }
            Action::Read => _ = self.read(&mut s),
            Action::Sync => s.durable = records.clone(),
            Action::Send(step) => records.pages.take(step, &s.durable.pages)?,
            Action::Delete => {
                records.lineage.clear();
                self.edit(records, HistoryEdit::Replace(StoredHistory::default()));
            }
            Action::PowerLoss => *records = s.durable.clone(),
            Action::LosePage(index) => {
                records.pages.lose(index, &mut s.durable.pages)?;
                s.has_lost_page = true;
            }
        }
        let is_fault = matches!(
            action,
            Action::Delete | Action::PowerLoss | Action::LosePage(_)
        );
        (s != *before).then(|| State {
            faults: s.faults + u8::from(is_fault),
            ..s
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ORDERED, |_, s: &State| s.violated != Some(ORDERED)),
            Property::always(HONEST, |_, s: &State| s.violated != Some(HONEST)),
            Property::always(RECREATED, |_, s: &State| s.violated != Some(RECREATED)),
            Property::always(CLEAN, |_, s: &State| {
                s.records.pages.belong_to(&s.records.history.segments)
            }),
            Property::always(COMPLETE, Self::reaches_the_end),
            Property::sometimes(RESUMES, |_, s: &State| s.was_told),
            Property::sometimes(
                "the last event is read after all faults",
                |model: &Self, s: &State| s.seen == model.events && s.faults == model.faults,
            ),
        ];
        let situations: [Situation<Self>; _] = [
            (
                usize::from(self.events) > self.events_per_page,
                "a reader asks a stored page",
                |_, s| {
                    s.reader
                        .query()
                        .0
                        .is_some_and(|key| s.records.pages.records.contains_key(&key))
                },
            ),
            (
                self.retention != Retention::UNLIMITED,
                "retention overtakes the reader",
                |_, s| s.reader.position().number() < s.records.history.floor.number(),
            ),
            (self.unlimited > 0, "a segment must be split", |_, s| {
                s.records.history.oversized().is_some()
            }),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

fn model(events: u8, events_per_page: usize, kept: Option<u64>, faults: u8) -> Histories {
    Histories {
        events,
        events_per_page,
        retention: kept.map_or(Retention::UNLIMITED, |it| Retention::UNLIMITED.count(it)),
        unlimited: 0,
        faults,
        planted: Planted::NONE,
    }
}

/// Two pages are in one segment, and the third event lowers the limit to two events.
fn lowered(faults: u8) -> Histories {
    Histories {
        unlimited: 2,
        ..model(3, 1, Some(2), faults)
    }
}

#[test]
fn a_reader_gets_each_event_once_or_is_told_through_deletions_and_power_losses() {
    check(model(3, 1, None, 1), Small);
    check(model(4, 2, Some(2), 1), Small);
    check(model(4, 4, Some(1), 1), Small);
    check(model(3, 1, Some(1), 1), Small);
    check(model(4, 2, None, 2), Small);
}

#[test]
fn a_split_segment_is_read_and_deleted_like_any_other() {
    check(lowered(1), Small);
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_of_histories_is_found() {
    use statekeeper_protocol::defect::Defect;

    use super::search::assert_violates;

    for (defect, model, property) in [
        (Defect::PositionReused, model(3, 4, None, 1), ORDERED),
        (Defect::PositionUnchecked, model(3, 4, None, 1), ORDERED),
        (Defect::TagUnchecked, model(4, 4, Some(1), 1), RECREATED),
        (Defect::OutboxUnread, model(3, 1, None, 1), HONEST),
        (Defect::DeletionOvertakes, model(3, 1, None, 1), CLEAN),
        (Defect::SplitRenamesPages, lowered(0), HONEST),
    ] {
        let planted = defect.into();
        assert_violates(Histories { planted, ..model }, property);
    }
}
