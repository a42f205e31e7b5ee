//! The key scan: lists and counts the keys of actors, including passivated ones, paginated by
//! ranges of hashes.
//!
//! ```text
//!   the scanning node                         every member, for the keys whose home it is
//!     │── ListKeys{from, to, selection} ──────▶│  only with a lease and a complete barrier
//!     │◀─ Keys{from ≤ hash < to} ──────────────┤
//!     │ all have answered in one epoch, for one range: its keys are listed
//! ```
//!
//! A home whose barrier is complete knows all actors among its keys. All answers for a range come
//! from one view, in which each key has one home. So an actor that exists throughout the scan is
//! listed exactly once, however often the view changes between two ranges.
//!
//! The homes filter and count, so only the selected names are sent. A member with many keys may
//! answer for a shorter range. The other members are then asked again for that range, since a count
//! cannot be truncated. A page of backups can be, so it is not loaded twice.
//!
//! A scan may include the backups of its actors. Each backup contains all writes that were
//! acknowledged before the scan began. The home is the owner or a keeper, so it has the writes of
//! this epoch. The barrier has brought it the writes of earlier epochs. A later epoch acknowledges
//! nothing before one of our members has installed it, and all members were still in our epoch when
//! they answered.
//!
//! During an outage, a scan omits the unavailable keys, and reports that it is incomplete.
//!
//! For a restore point, a scan lists only versions, changed hashes, or the backups of given hashes:
//! see `capture.rs`.
//!
//! Rule: **Key scan** (directory).
//!
//! [`KeyScans`] owns the running scans. [`Lister`] reads the context and the slots, loads stubs,
//! and begins the rounds of change tracking.

use std::collections::BTreeMap;
use std::ops::Range;

use super::capture;
use crate::SHARDS;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::input::TICK_MS;
use crate::engine::messages::Msg;
use crate::engine::request::CallAnswer;
use crate::engine::selection::{Capture, CapturePage, ListedBackup, Page, Selection};
use crate::engine::slots::{LoadFor, NotLoaded, Slot, Slots};
use crate::snapshot::{is_stateless, is_tombstone};
use crate::stub::{self, DAMAGED};
use crate::types::{ActorKind, Key, NodeId};

/// The page size: about how many of its own keys the scanning node has in the range that it
/// requests. A member answers for at most twice as many.
const PAGE_KEYS: u64 = 4_096;

/// About how many keys a shard sorts in advance, for the next pages.
const INDEXED_KEYS: u64 = 16 * PAGE_KEYS;

/// The most bytes of backups in the page of one member, unless the page has a single backup.
const BACKUPS_BYTES_MAX: usize = 1024 * 1024;

/// The most concurrent scans of a shard. Further scans are refused.
pub const SCANS_MAX: usize = 16;

/// The ticks before a request for backups is first retransmitted. The wait then doubles
/// (exponential backoff), since each request causes a large answer.
const BACKUPS_RETRY_TICKS: u64 = 5;

/// The timeout of a scan, in ticks, unless clients wait longer.
const TIMEOUT_TICKS: u64 = 100;

/// The running key scans.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct KeyScans {
    by_token: BTreeMap<u64, KeyScan>,
}

/// A running key scan.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct KeyScan {
    kind: ActorKind,
    hashes: Range<u64>,
    selection: Selection,
    /// The tick at which the scan began.
    since: u64,
    /// The tick from which the request is retransmitted to the members that have not answered.
    retry_at: u64,
    /// The members that have answered in this epoch, for these hashes.
    heard: BTreeMap<NodeId, Page>,
}

impl KeyScans {
    pub(crate) fn tokens(&self) -> Vec<u64> {
        self.by_token.keys().copied().collect()
    }

    /// Forgets all answers, since the keys may have other homes in a new view.
    pub(crate) fn forget_answers(&mut self) {
        for scan in self.by_token.values_mut() {
            scan.heard.clear();
            scan.retry_at = 0;
        }
    }

    /// Rejects all scans, since this node does not serve.
    pub(crate) fn refuse(&mut self, out: &mut dyn Effects) {
        for token in std::mem::take(&mut self.by_token).into_keys() {
            out.answer(token, CallAnswer::NotServing);
        }
    }
}

/// The key scan rule, with everything that it may touch.
pub(crate) struct Lister<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) scans: &'a mut KeyScans,
    pub(crate) slots: &'a mut Slots,
}

impl Lister<'_> {
    /// Starts a scan of the keys of an actor type whose hashes are `from` or greater.
    pub(crate) fn list(
        &mut self,
        leased: bool,
        token: u64,
        kind: ActorKind,
        from: u64,
        selection: Selection,
        out: &mut dyn Effects,
    ) {
        if self.scans.by_token.len() >= SCANS_MAX {
            return out.answer(token, CallAnswer::Overloaded);
        }
        let to = match selection.capture {
            Some(Capture::Hashes(_) | Capture::Changes(_)) => u64::MAX,
            Some(Capture::Versions) | None => self.end(from, PAGE_KEYS),
        };
        let scan = KeyScan {
            kind,
            hashes: from..to,
            selection,
            since: self.cx.tick,
            retry_at: 0,
            heard: BTreeMap::new(),
        };
        self.scans.by_token.insert(token, scan);
        self.ask(leased, token, out);
    }

    /// Retransmits the requests of all scans, and drops the scans that have timed out. The driver
    /// reports the timeout to their clients.
    pub(crate) fn ask_again(&mut self, leased: bool, out: &mut dyn Effects) {
        let all = &mut self.scans.by_token;
        let of_clients_ms = self.cx.layout.view().call_timeout_ms().unwrap_or(0);
        let timeout = TIMEOUT_TICKS.max(u64::from(of_clients_ms) / TICK_MS);
        all.retain(|_, scan| self.cx.tick - scan.since < timeout);
        let due = all.iter().filter(|(_, scan)| scan.retry_at <= self.cx.tick);
        for token in due.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.ask(leased, token, out);
        }
    }

    /// The selected keys whose home this node is, from the start of a range, for the scan of
    /// `asker` with this token. None while this node may not know all of them, or loads them.
    pub(crate) fn page(
        &mut self,
        leased: bool,
        (asker, token): (&NodeId, u64),
        (kind, asked): (ActorKind, Range<u64>),
        selection: &Selection,
        out: &mut dyn Effects,
    ) -> Option<Page> {
        let cx = self.cx;
        let knows_all = cx.barrier.is_complete() || cx.planted.has(Defect::ListBeforeBarrier);
        if !leased || !knows_all || !cx.layout.has_enough_members() {
            return None;
        }
        let mut bytes_max = cx.headroom.for_page.unwrap_or(usize::MAX);
        if selection.capture.is_some() {
            // A backup scans all shards at once.
            bytes_max /= SHARDS;
        }
        let bytes_max = bytes_max.min(BACKUPS_BYTES_MAX);
        let (from, indexed_to) = (asked.start, self.end(asked.start, INDEXED_KEYS));
        let mut to = asked.end;
        // A complete barrier implies that the sweep has ended.
        let records: Box<dyn Iterator<Item = (Key, &Slot)>> = match &selection.capture {
            Some(Capture::Changes(since)) => {
                let since = since.as_deref();
                return Some(capture::changes(cx, self.slots, since, asked, bytes_max));
            }
            Some(Capture::Hashes(hashes)) => {
                let table = self.slots.unswept();
                let hashes = hashes.iter().filter(|hash| asked.contains(hash));
                Box::new(hashes.flat_map(move |hash| table.with_hash(*hash)))
            }
            Some(Capture::Versions) | None => {
                to = to.min(self.end(from, 2 * PAGE_KEYS));
                Box::new(self.slots.scan(from..to, indexed_to))
            }
        };
        let wants_versions = selection.capture == Some(Capture::Versions);
        let actors = records
            .filter(|(key, slot)| match selection.backups {
                true => wants_versions || !is_tombstone(slot.data()),
                false => key.kind() == kind && !is_stateless(slot.data()),
            })
            .filter(|(_, slot)| !selection.dead_letters || stub::dead_letter_count(slot.data()) > 0)
            .filter(|(key, _)| selection.has(key.name()) && cx.layout.is_home(key))
            .filter(|(key, slot)| !slot.lacks_proof(cx, key));
        if !selection.backups {
            return Some(selection.page(to, actors.map(|(key, _)| key).collect()));
        }
        if wants_versions {
            return Some(capture::versions(actors, to, bytes_max));
        }
        let (mut versions, mut bytes) = (Vec::<(Key, _)>::new(), 0);
        for (key, slot) in actors {
            bytes += key.name().len() + stub::snapshot_len(slot.data());
            if bytes > bytes_max && versions.last().is_some_and(|it| it.0.hash() < key.hash()) {
                to = key.hash();
                break;
            }
            versions.push((key, slot.version()));
        }
        // Loads end about in order, so the request waits for the last one.
        let mut awaited = None;
        for (key, _) in &versions {
            let loaded = self.slots.load(cx, key, LoadFor::Page, out);
            if loaded.is_err_and(|it| it != NotLoaded::Lost) {
                awaited = Some(key);
            }
        }
        if let Some(key) = awaited {
            self.slots
                .park(key, asker, request(token, kind, &asked, selection));
            return None;
        }
        let backups = versions.into_iter().map(|(key, (gen_, ver))| {
            let data = self.slots.loaded_snapshot(&key).unwrap_or(DAMAGED).into();
            self.slots.release(cx, &key, Some(cx.layout.me()), out);
            ListedBackup {
                key,
                gen_,
                ver,
                data,
            }
        });
        let page = Page::of_backups(to, backups.collect());
        let Some(Capture::Hashes(hashes)) = &selection.capture else {
            return Some(page);
        };
        let is_unavailable = |hash: &u64| {
            (from..to).contains(hash) && capture::is_unavailable(cx, self.slots, *hash)
        };
        Some(page.with(CapturePage {
            unavailable: hashes.iter().copied().filter(is_unavailable).collect(),
            ..CapturePage::default()
        }))
    }

    /// Handles the answer of a member.
    pub(crate) fn listed(
        &mut self,
        leased: bool,
        from: NodeId,
        token: u64,
        page: Page,
        out: &mut dyn Effects,
    ) {
        if self.record_page(from, token, page, out) {
            self.ask(leased, token, out);
        }
    }

    /// Records an answer, and ends the scan if it was the last one. Returns whether the members
    /// must be asked again, for a shorter range.
    fn record_page(&mut self, from: NodeId, token: u64, page: Page, out: &mut dyn Effects) -> bool {
        let Some(scan) = self.scans.by_token.get_mut(&token) else {
            return false;
        };
        let KeyScan {
            kind,
            hashes,
            selection,
            heard,
            ..
        } = scan;
        // The page may answer an earlier request, for a longer range.
        if page.to > hashes.end && !selection.backups || page.to <= hashes.start {
            return false;
        }
        let asks_again = page.to < hashes.end && !selection.backups;
        hashes.end = hashes.end.min(page.to);
        if asks_again {
            heard.clear();
        }
        heard.insert(from, page);
        if self.cx.layout.view().ids().all(|id| heard.contains_key(id)) {
            let pages = std::mem::take(heard).into_values();
            let pages = pages.map(|it| it.truncated(hashes.end));
            let mut page = pages
                .reduce(|all, page| selection.join(page, all))
                .unwrap_or_default();
            page.keys.sort_unstable();
            page.is_incomplete = match selection.backups {
                true => !self.cx.proof.is_needless(),
                false => self.cx.proof.concerns(*kind),
            };
            self.scans.by_token.remove(&token);
            out.push(Effect::Listed { token, page });
        }
        asks_again
    }

    /// The end of a range in which this node has about `keys` keys. The hashes are spread evenly,
    /// and none is `u64::MAX`.
    fn end(&self, from: u64, keys: u64) -> u64 {
        let span = u64::MAX / (self.slots.unswept().len() as u64 + 1);
        from.saturating_add(span.saturating_mul(keys))
    }

    /// Adds the page of this node to its own scan, if it can.
    pub(crate) fn answer_here(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        let me = self.cx.layout.me();
        let scan = self.scans.by_token.get(&token);
        let Some(scan) = scan.filter(|it| !it.heard.contains_key(me)) else {
            return;
        };
        let (range, selection) = ((scan.kind, scan.hashes.clone()), scan.selection.clone());
        if let Some(page) = self.page(leased, (me, token), range, &selection, out) {
            self.record_page(me.clone(), token, page, out);
        }
    }

    /// Asks the members that have not answered. This node goes first, since its answer may shorten
    /// the range.
    fn ask(&mut self, leased: bool, token: u64, out: &mut dyn Effects) {
        self.answer_here(leased, token, out);
        let Some(scan) = self.scans.by_token.get_mut(&token) else {
            return;
        };
        if scan.selection.backups {
            scan.retry_at = self.cx.tick + BACKUPS_RETRY_TICKS.max(self.cx.tick - scan.since);
        }
        for to in self
            .cx
            .layout
            .peers()
            .filter(|id| !scan.heard.contains_key(id))
        {
            out.send(to, request(token, scan.kind, &scan.hashes, &scan.selection));
        }
    }
}

fn request(token: u64, kind: ActorKind, hashes: &Range<u64>, selection: &Selection) -> Msg {
    Msg::ListKeys {
        token,
        kind,
        from: hashes.start,
        to: Some(hashes.end),
        selection: Some(Box::new(selection.clone())),
    }
}

#[cfg(test)]
mod tests {
    //! Tests the key scan.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Engine, Input, Msg, Page, Selection};
    use crate::types::{ActorKind, Key};

    const TOKEN: u64 = 7;
    const END: u64 = u64::MAX;

    fn list(selection: &Selection) -> Input {
        Input::List {
            token: TOKEN,
            kind: ActorKind(1),
            from: 0,
            selection: Box::new(selection.clone()),
        }
    }

    fn question(to: u64, selection: &Selection) -> Msg {
        Msg::ListKeys {
            token: TOKEN,
            kind: ActorKind(1),
            from: 0,
            to: Some(to),
            selection: Some(Box::new(selection.clone())),
        }
    }

    fn page(to: u64, names: &[&str], count: u64) -> Page {
        let keys = names
            .iter()
            .map(|name| Key::new(ActorKind(1), *name))
            .collect();
        Page {
            is_incomplete: false,
            to,
            keys,
            count: Some(count),
            backups: None,
            capture: None,
        }
    }

    fn answer(to: u64, names: &[&str], count: u64) -> Msg {
        Msg::Keys {
            token: TOKEN,
            page: page(to, names, count),
        }
    }

    fn listed(to: u64, names: &[&str], count: u64) -> [Effect; 1] {
        [Effect::Listed {
            token: TOKEN,
            page: page(to, names, count),
        }]
    }

    fn to_b(msg: Msg) -> [Effect; 1] {
        [Effect::Send { to: id("b@h"), msg }]
    }

    fn counting() -> Selection {
        Selection {
            most: Some(0),
            ..Selection::default()
        }
    }

    #[test]
    fn keys_are_listed_when_all_members_have_answered_in_one_view() {
        let (mut shard, all) = (Fixture::of("a@h"), Selection::default());
        shard.put("b@h", 1, 1, "1");
        let nothing = answer(END, &[], 0);
        shard.step(list(&all));
        assert_eq!(shard.hear("b@h", nothing.clone()), []);
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        shard.done_by(&["b@h", "c@h"]);
        assert_eq!(shard.hear("c@h", nothing.clone()), []);
        assert_eq!(shard.step(Input::Tick), to_b(question(END, &all)));
        assert_eq!(
            shard.hear("b@h", nothing),
            listed(END, &[shard.key.name()], 1)
        );
    }

    #[test]
    fn a_scan_lasts_as_long_as_its_client_waits() {
        for (ticks, is_listed) in [(250, true), (350, false)] {
            let mut view = view(1, &["a@h", "b@h", "c@h"]);
            view.members[0].call_timeout_ms = 30_000;
            let mut shard = Fixture::of("a@h");
            shard.engine = Engine::new(id("a@h"), view, 1, 1_600, 0);
            shard.step(list(&counting()));
            (0..ticks).for_each(|_| _ = shard.step(Input::Tick));
            shard.hear("b@h", answer(END, &[], 1));
            let effects = shard.hear("c@h", answer(END, &[], 1));
            assert_eq!(effects == listed(END, &[], 2), is_listed, "{effects:?}");
        }
    }

    #[test]
    fn no_name_travels_for_a_count() {
        let mut shard = Fixture::of("a@h");
        shard.put("b@h", 1, 1, "1");
        assert_eq!(
            shard.hear("b@h", question(END, &counting())),
            to_b(answer(END, &[], 1))
        );
    }

    #[test]
    fn only_counts_of_one_range_are_added() {
        let mut shard = Fixture::of("a@h");
        shard.step(list(&counting()));
        let of_all = answer(END, &[], 100);
        shard.hear("b@h", of_all.clone());
        assert_eq!(
            shard.hear("c@h", answer(500, &[], 3)),
            to_b(question(500, &counting()))
        );
        assert_eq!(shard.hear("b@h", of_all), []);
        assert_eq!(shard.hear("b@h", answer(500, &[], 4)), listed(500, &[], 7));
    }

    #[test]
    fn backups_are_listed_only_if_each_member_sends_them() {
        let none = Msg::Keys {
            token: TOKEN,
            page: Page::of_backups(END, Vec::new()),
        };
        for (of_c, count) in [(none.clone(), Some(1)), (answer(END, &[], 0), None)] {
            let mut shard = Fixture::of("a@h");
            shard.put("b@h", 1, 1, "1");
            shard.step(list(&Selection::backups()));
            shard.hear("b@h", none.clone());
            let [Effect::Listed { page, .. }] = &shard.hear("c@h", of_c)[..] else {
                panic!("all have answered");
            };
            assert_eq!(page.backups.as_ref().map(Vec::len), count);
        }
    }

    #[test]
    fn large_backups_shorten_their_range_but_never_to_nothing() {
        let placement = crate::placement::Placement::of(Fixture::of("a@h").engine.view());
        let keys = (0..).map(|it| Key::new(ActorKind(1), format!("k{it}")));
        let is_here = |key: &Key| {
            placement
                .home(key)
                .is_some_and(|it| it.name.as_str() == "a@h")
        };
        let mut keys = Vec::from_iter(keys.filter(is_here).take(3));
        keys.sort_by_key(Key::hash);
        for (len, for_page, count, to) in [
            (100, None, 3, END),
            (100, Some(250), 2, keys[2].hash()),
            (400_000, Some(usize::MAX), 2, keys[2].hash()),
            (4 << 20, None, 1, keys[1].hash()),
        ] {
            let mut shard = Fixture::of("a@h");
            for key in keys.iter().rev() {
                let (key, gen_, data) = (key.clone(), crate::types::Epoch(1), vec![1; len].into());
                shard.hear(
                    "b@h",
                    Msg::Hold {
                        key,
                        gen_,
                        ver: 1,
                        data,
                    },
                );
            }
            shard.step(Input::Headroom(Box::new(crate::engine::Headroom {
                for_page,
                ..Default::default()
            })));
            let answer = shard
                .hear("b@h", question(END, &Selection::backups()))
                .pop();
            let Some(Effect::Send {
                msg: Msg::Keys { page, .. },
                ..
            }) = answer
            else {
                panic!("{answer:?}");
            };
            let listed: Vec<Key> = page
                .backups
                .into_iter()
                .flatten()
                .map(|it| it.key)
                .collect();
            assert_eq!((&listed[..], page.to), (&keys[..count], to));
        }
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_home_lists_nothing_before_its_barrier() {
        use crate::defect::{Defect, Planted};
        for (planted, answers) in [(Planted::NONE, 0), (Defect::ListBeforeBarrier.into(), 1)] {
            let mut shard = Fixture::of("a@h");
            shard.engine.plant(planted);
            shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
            assert_eq!(
                shard
                    .hear("b@h", question(END, &Selection::backups()))
                    .len(),
                answers
            );
        }
    }

    #[test]
    fn a_member_whose_backups_are_long_under_way_is_asked_again_ever_more_rarely() {
        let mut shard = Fixture::of("a@h");
        shard.step(list(&Selection::backups()));
        let is_question = |effect: &Effect| {
            matches!(
                effect,
                Effect::Send {
                    msg: Msg::ListKeys { .. },
                    ..
                }
            )
        };
        let asks = |_: &u64| shard.step(Input::Tick).iter().any(is_question);
        assert_eq!(
            (1..90).filter(asks).collect::<Vec<_>>(),
            [5, 10, 20, 40, 80]
        );
    }
}
