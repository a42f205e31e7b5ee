//! Tests what a dedup window remembers, and what it may evict.

use super::super::types::NodeId;
use super::evicted::EVICTED_NODES_MAX;
use super::*;

fn id(n: usize) -> RequestId {
    RequestId(n as u128)
}

fn reply(n: usize) -> Vec<u8> {
    n.to_string().into_bytes()
}

/// A request with an id from a node.
fn of_node(id: RequestId, span: u16) -> Ids {
    Ids {
        id: Some(id),
        span,
        ..Ids::default()
    }
}

/// A request with the id `once` from its client, which a node may have forwarded under `id`.
fn of_client(once: RequestId, id: Option<RequestId>) -> Ids {
    Ids {
        once: Some(once),
        id,
        ..Ids::default()
    }
}

impl DedupWindow {
    fn record(&mut self, id: RequestId, span: u16, reply: &[u8]) {
        self.remember(of_node(id, span), reply, DEDUP_WINDOW_LEN);
    }

    fn has_other_hash(&self, ids: Ids) -> bool {
        self.is_reused(ids, &Fingerprint::default())
    }

    /// For how many nodes the latest evicted id is kept.
    fn nodes(&self) -> usize {
        self.evicted.as_ref().map_or(0, |past| past.of_nodes.len())
    }
}

fn filled(count: usize) -> DedupWindow {
    let mut dedup = DedupWindow::default();
    (0..count).for_each(|n| dedup.record(id(n), 0, &reply(n)));
    dedup
}

fn lookup<'a>(dedup: &'a DedupWindow, id: &RequestId) -> Option<&'a [u8]> {
    match dedup.lookup(of_node(*id, 0), Planted::NONE) {
        DedupResult::Replied(reply) => Some(reply),
        DedupResult::New => None,
        DedupResult::Forgotten => panic!("{id:?} is forgotten"),
    }
}

/// Looks up a late duplicate that is not marked as a retransmission.
fn lookup_late(dedup: &DedupWindow, id: RequestId) -> DedupResult<'_> {
    dedup.lookup(of_node(id, 0), Planted::NONE)
}

fn again(dedup: &DedupWindow, id: RequestId) -> DedupResult<'_> {
    lookup_again(dedup, of_node(id, 0))
}

fn lookup_again(dedup: &DedupWindow, ids: Ids) -> DedupResult<'_> {
    let again = true;
    dedup.lookup(Ids { again, ..ids }, Planted::NONE)
}

#[test]
fn a_remembered_request_gets_its_own_reply() {
    let dedup = filled(3);
    assert_eq!(lookup(&dedup, &id(1)), Some(&*reply(1)));
    assert_eq!(lookup(&dedup, &id(3)), None);
}

#[test]
fn the_oldest_is_evicted_when_the_window_is_full() {
    let mut dedup = filled(DEDUP_WINDOW_LEN);
    assert_eq!(lookup(&dedup, &id(0)), Some(&*reply(0)));
    dedup.record(id(DEDUP_WINDOW_LEN), 0, &reply(DEDUP_WINDOW_LEN));
    assert_eq!(dedup.len(), DEDUP_WINDOW_LEN);
    assert_eq!(again(&dedup, id(0)), DedupResult::Forgotten);
    assert_eq!(lookup(&dedup, &id(1)), Some(&*reply(1)));
    assert_eq!(
        lookup(&dedup, &id(DEDUP_WINDOW_LEN)),
        Some(&*reply(DEDUP_WINDOW_LEN))
    );
}

#[test]
fn an_overfull_window_of_a_peer_shrinks_to_its_length() {
    let mut overfull = filled(DEDUP_WINDOW_LEN);
    overfull.entries.extend_from_within(..);
    let bytes = postcard::to_vec(&overfull).expect("it encodes");
    let mut dedup: DedupWindow = postcard::from_bytes(&bytes).expect("it decodes");
    dedup.record(id(1_000), 0, &reply(1_000));
    assert_eq!(dedup.len(), DEDUP_WINDOW_LEN);
}

#[test]
fn entries_are_listed_from_the_oldest_to_the_newest() {
    let dedup = filled(DEDUP_WINDOW_LEN + 2);
    let ids: Vec<RequestId> = dedup.iter().map(|(id, _)| id).collect();
    assert_eq!(ids, (2..DEDUP_WINDOW_LEN + 2).map(id).collect::<Vec<_>>());
}

#[test]
fn an_empty_window_costs_two_bytes() {
    let bytes = postcard::to_vec(&DedupWindow::default()).expect("it encodes");
    assert_eq!(bytes.len(), 2);
    assert!(DedupWindow::default().is_empty());
}

#[test]
fn a_truncated_window_is_refused() {
    let mut dedup = filled(2);
    dedup.record(id(2), 0, &[7; 300]);
    assert_eq!(lookup(&dedup, &id(2)), Some(&[7; 300][..]));
    for end in 1..dedup.entries.len() {
        let mut short = dedup.clone();
        short.entries.truncate(end);
        let bytes = postcard::to_vec(&short).expect("it encodes");
        let read = postcard::from_bytes::<DedupWindow>(&bytes);
        assert_eq!(read.is_ok(), [20, 40].contains(&end), "{end}");
    }
}

#[test]
fn large_replies_are_evicted_earlier_and_the_window_reports_it() {
    let mut dedup = DedupWindow::default();
    let large = vec![7; SHORT_REPLY_MAX];
    for n in 0..4 {
        dedup.record(id(n), 0, &large);
    }
    assert_eq!(again(&dedup, id(9)), DedupResult::New);
    dedup.record(id(4), 0, &large);
    assert_eq!(again(&dedup, id(0)), DedupResult::Forgotten);
    assert_eq!(again(&dedup, id(9)), DedupResult::New);
    assert_eq!(dedup.len(), 4);
}

#[test]
fn a_long_reply_pushes_out_no_short_one_and_only_the_latest_is_remembered() {
    let mut dedup = DedupWindow::default();
    dedup.record(id(0), 0, b"short");
    for n in 1..4 {
        let long = vec![n as u8; 16 * DEDUP_BYTES_MAX];
        let weight = dedup.weight_with(long.len());
        dedup.record(id(n), 0, &long);
        let written = postcard::to_vec(&dedup).expect("it encodes");
        assert!(written.len() <= weight && weight < 17 * DEDUP_BYTES_MAX);
        assert_eq!(again(&dedup, id(0)), DedupResult::Replied(b"short"));
        assert_eq!(again(&dedup, id(n)), DedupResult::Replied(&long));
    }
    dedup.record(id(4), 0, b"short");
    assert_eq!(dedup.len(), 3);
    assert_eq!(again(&dedup, id(2)), DedupResult::Forgotten);
}

#[test]
fn a_retry_whose_reply_is_forgotten_is_not_carried_out_and_hears_whether_the_call_failed() {
    let large = vec![7; SHORT_REPLY_MAX];
    let issue = |node: &str| Issuer::new(&NodeId::new(node, 1), 2).issue();
    for forwarded in [None, Some(issue("a@h"))] {
        let mut dedup = DedupWindow::default();
        dedup.remember(of_client(id(0), forwarded), &[0, 5], DEDUP_WINDOW_LEN);
        dedup.remember(of_client(id(1), None), &[1, 5], DEDUP_WINDOW_LEN);
        for _ in 0..4 {
            dedup.record(issue("b@h"), 1, &large);
        }
        let dedup = deserialized(&dedup);
        // The retry comes from another node, which gives it another id.
        for (retried, has_failed) in [(0, Some(false)), (1, Some(true)), (2, None)] {
            let retry = of_client(id(retried), Some(issue("c@h")));
            let known = has_failed.map_or(DedupResult::New, |_| DedupResult::Forgotten);
            assert_eq!(dedup.lookup(retry, Planted::NONE), known);
            assert_eq!(dedup.has_failed(retry), has_failed);
        }
    }
}

#[test]
fn a_first_try_that_comes_after_a_thousand_others_is_not_carried_out_again() {
    let mut dedup = DedupWindow::default();
    for n in 0..1_000 {
        dedup.advance_clock(1_000_000 + n as u64);
        dedup.remember(of_client(id(n), None), &reply(n), DEDUP_WINDOW_LEN);
    }
    let mut woken = Issuer::new(&NodeId::new("a@h", 1), 2);
    for n in 0..1_000 {
        let late = of_client(id(n), Some(woken.issue()));
        assert_ne!(dedup.lookup(late, Planted::NONE), DedupResult::New, "{n}");
    }
    assert_eq!(dedup.len(), DEDUP_WINDOW_LEN);
}

#[test]
fn requests_without_a_clients_id_push_out_none() {
    let mut dedup = DedupWindow::default();
    let mut issuer = Issuer::new(&NodeId::new("a@h", 1), 2);
    let first = of_client(id(1), None);
    dedup.remember(first, b"first", DEDUP_WINDOW_LEN);
    (0..3 * DEDUP_WINDOW_LEN).for_each(|_| dedup.record(issuer.issue(), 0, b""));
    assert_eq!(
        dedup.lookup(first, Planted::NONE),
        DedupResult::Replied(b"first")
    );
    assert_eq!(dedup.len(), DEDUP_WINDOW_LEN + 1);
    assert!(!dedup.has_expiring_ids(), "no id here can expire");
}

/// The view changes while requests are in flight, and their nodes retransmit them.
#[test]
fn a_repeated_request_that_never_ran_is_carried_out_however_many_others_were() {
    let [mut a, mut b] = ["a@h", "b@h"].map(|name| Issuer::new(&NodeId::new(name, 1), 2));
    let mut dedup = DedupWindow::default();
    let heard = a.issue();
    dedup.record(heard, 1, b"heard");
    a.close(heard);
    for n in 0..12 * DEDUP_WINDOW_LEN {
        let of_b = (n % 2 == 0).then(|| b.issue());
        dedup.remember(of_client(id(n), of_b), &reply(n), DEDUP_WINDOW_LEN);
    }
    let (of_a, of_b) = (a.issue(), b.issue());
    for never_ran in [
        of_node(of_a, 1),
        of_node(of_b, 1),
        of_client(id(1_000), Some(of_a)),
    ] {
        assert_eq!(lookup_again(&dedup, never_ran), DedupResult::New);
    }
    // These requests were executed, so they are not executed twice.
    assert_eq!(lookup_late(&dedup, heard), DedupResult::Replied(b"heard"));
    let first_of_b = RequestId(of_b.0 - 12 * DEDUP_WINDOW_LEN as u128 / 2);
    let ran = of_client(id(0), Some(first_of_b));
    assert_eq!(lookup_again(&dedup, ran), DedupResult::Forgotten);
    // The node that sends this request handled it before, and so gave it no id.
    assert_eq!(
        lookup_again(&dedup, of_client(id(0), None)),
        DedupResult::Forgotten
    );
}

#[test]
fn a_later_incarnation_of_a_node_continues_with_later_ids() {
    let [mut before, mut after] =
        [1, 2].map(|incarnation| Issuer::new(&NodeId::new("a@h", incarnation), 2));
    let mut dedup = DedupWindow::default();
    // More ids than there are microseconds between the two incarnations, as after a clock was set
    // back.
    for _ in 0..10_000 {
        dedup.record(before.issue(), 0, b"before");
    }
    assert_eq!(again(&dedup, after.issue()), DedupResult::New);
    assert_eq!(dedup.nodes(), 1);
}

#[test]
fn the_latest_forgotten_ids_of_a_bounded_number_of_nodes_are_kept() {
    let mut dedup = DedupWindow::default();
    let nodes = 0..=EVICTED_NODES_MAX;
    let mut ids = nodes.map(|n| Issuer::new(&NodeId::new(format!("{n}@h"), 1), 2).issue());
    let first = ids.next().expect("there are many");
    dedup.remember(of_node(first, 1), b"", 1);
    let last = ids
        .inspect(|id| dedup.remember(of_node(*id, 1), b"", 1))
        .last();
    assert_eq!(dedup.nodes(), EVICTED_NODES_MAX);
    assert_eq!(again(&dedup, first), DedupResult::Forgotten);
    assert_eq!(
        again(&dedup, last.expect("there are many")),
        DedupResult::Replied(b"")
    );
    let stranger = Issuer::new(&NodeId::new("x@h", 1), 2).issue();
    assert_eq!(
        again(&dedup, stranger),
        DedupResult::Forgotten,
        "nobody can tell"
    );
}

/// An issuer with three open ids, and a dedup window that has their replies.
fn three() -> (Issuer, [RequestId; 3], DedupWindow) {
    let mut issuer = Issuer::new(&NodeId::new("a@h", 1), 2);
    let mut dedup = DedupWindow::default();
    let ids = [0, 1, 2].map(|n| {
        let id = issuer.issue();
        dedup.record(id, issuer.span(id, Planted::NONE), &reply(n));
        id
    });
    (issuer, ids, dedup)
}

#[test]
fn an_acknowledged_request_is_evicted_and_never_executed_again() {
    let (mut issuer, [first, second, third], mut dedup) = three();
    assert_eq!(dedup.len(), 3);
    issuer.close(first);
    issuer.close(third);
    let fourth = issuer.issue();
    let span = issuer.span(fourth, Planted::NONE);
    assert_eq!(span, 3, "the second is open");
    dedup.record(fourth, span, &reply(3));
    assert_eq!(again(&dedup, first), DedupResult::Forgotten);
    for (n, id) in [(1, second), (2, third), (3, fourth)] {
        assert_eq!(again(&dedup, id), DedupResult::Replied(&reply(n)));
    }
    let fifth = issuer.issue();
    assert_eq!(again(&dedup, fifth), DedupResult::New, "no reply was lost");
    assert_eq!(lookup_late(&dedup, first), DedupResult::Forgotten);
}

#[test]
fn the_acknowledgements_of_one_issuer_evict_nothing_of_others() {
    let (mut issuer, ids, mut dedup) = three();
    let mut other = Issuer::new(&NodeId::new("b@h", 1), 2);
    let same_node = Issuer::new(&NodeId::new("a@h", 1), 3).issue();
    let (theirs, clients) = (other.issue(), of_client(id(7), None));
    for id in [theirs, same_node] {
        dedup.record(id, 0, b"other");
    }
    dedup.remember(clients, b"other", DEDUP_WINDOW_LEN);
    ids.into_iter().for_each(|id| issuer.close(id));
    let latest = issuer.issue();
    dedup.record(latest, issuer.span(latest, Planted::NONE), b"latest");
    assert_eq!(dedup.len(), 4);
    for ids in [of_node(theirs, 0), of_node(same_node, 0), clients] {
        assert_eq!(
            dedup.lookup(ids, Planted::NONE),
            DedupResult::Replied(b"other")
        );
    }
    assert_eq!(again(&dedup, other.issue()), DedupResult::New);
    assert_eq!(issuer.span(theirs, Planted::NONE), 0);
    issuer.close(theirs);
    assert_eq!(issuer.open().collect::<Vec<_>>(), [latest]);
}

#[test]
fn an_id_that_is_open_for_very_long_says_nothing_rather_than_something_wrong() {
    let (mut issuer, [first, ..], mut dedup) = three();
    let last = (0..usize::from(u16::MAX)).map(|_| issuer.issue()).last();
    let last = last.expect("many");
    assert_eq!(issuer.span(last, Planted::NONE), 0);
    dedup.record(last, 0, b"late");
    assert_eq!(lookup(&dedup, &first), Some(&*reply(0)));
}

#[test]
fn a_span_that_a_peer_makes_up_forgets_at_most_replies() {
    let (_, [first, ..], mut dedup) = three();
    for span in [1, u16::MAX] {
        dedup.record(RequestId(u128::MAX), span, b"made up");
        dedup.record(RequestId(first.0 - 1), span, b"made up");
    }
    assert!(dedup.len() <= DEDUP_WINDOW_LEN);
}

#[test]
fn a_reply_of_any_length_is_read_back() {
    for length in [254, 255, 256] {
        let mut dedup = DedupWindow::default();
        let long = vec![7; length];
        dedup.record(id(0), 0, &long);
        dedup.record(id(1), 0, b"next");
        assert_eq!(lookup(&dedup, &id(0)), Some(&*long));
        assert_eq!(lookup(&dedup, &id(1)), Some(&b"next"[..]));
    }
}

#[test]
fn no_more_forgotten_ids_are_kept_than_there_may_be() {
    let mut dedup = DedupWindow::default();
    for n in 0..EVICTED_NODES_MAX + 2 {
        let issued = Issuer::new(&NodeId::new(format!("{n}@h"), 1), 2).issue();
        dedup.remember(of_node(issued, 1), b"", 1);
    }
    assert_eq!(dedup.nodes(), EVICTED_NODES_MAX);
}

fn hashed(n: usize, as_sent: u32, decoded: u32) -> Ids {
    Ids {
        call_hash: CallHash::new(as_sent, decoded),
        ..of_client(id(n), None)
    }
}

#[test]
fn an_id_is_reused_only_if_both_hashes_of_its_call_differ() {
    let mut dedup = DedupWindow::default();
    dedup.remember(hashed(1, 5, 6), b"first", DEDUP_WINDOW_LEN);
    dedup.remember(of_client(id(2), None), b"second", DEDUP_WINDOW_LEN);
    assert_eq!(dedup.len(), 2);
    for (ids, is_reused) in [
        (hashed(1, 5, 6), false),
        (hashed(1, 7, 6), false),
        (hashed(1, 5, 8), false),
        (hashed(1, 7, 8), true),
        (of_client(id(1), None), false),
        (hashed(2, 7, 8), false),
    ] {
        assert_eq!(dedup.has_other_hash(ids), is_reused, "{ids:?}");
        let known = dedup.lookup(ids, Planted::NONE);
        assert!(matches!(known, DedupResult::Replied(_)));
    }
}

#[test]
fn a_call_hash_is_evicted_with_its_reply() {
    let (mut with, mut without) = (DedupWindow::default(), DedupWindow::default());
    for n in 0..100 {
        with.remember(hashed(n, 5, 6), &reply(n), 3);
        without.remember(of_client(id(n), None), &reply(n), 3);
    }
    assert!(with.iter().eq(without.iter()) && with.evicted == without.evicted);
    let extra = with.entries.len() - without.entries.len();
    assert_eq!(extra, 3 * call_hash::STORED_BYTES);
}

/// A window that release 0.2.12 has stored may have a call hash without its reply.
#[test]
fn a_call_hash_without_its_request_is_an_entry_of_no_client() {
    let mut dedup = DedupWindow::default();
    dedup.remember(of_client(id(1), None), b"first", DEDUP_WINDOW_LEN);
    CallHash::new(5, 6).push(id(2), &mut dedup.entries);
    dedup.remember(hashed(3, 5, 6), b"third", DEDUP_WINDOW_LEN);
    let clients = Vec::from_iter(dedup.entries().map(|entry| entry.once));
    assert_eq!(clients, [Some(id(1)), None, Some(id(3))]);
    assert!(!dedup.has_other_hash(hashed(1, 7, 8)));
    assert!(dedup.has_other_hash(hashed(3, 7, 8)));
}

/// The window after a move or a restart of its actor.
fn deserialized(dedup: &DedupWindow) -> DedupWindow {
    let written = postcard::to_vec(dedup).expect("it encodes");
    postcard::from_bytes(&written).expect("it decodes")
}

#[test]
fn an_overtaken_request_is_executed_and_none_of_those_that_overtook_it_is_executed_again() {
    let mut issuer = Issuer::new(&NodeId::new("a@h", 1), 2);
    let mut dedup = DedupWindow::default();
    // The lowest 16 bits of the ids wrap around.
    for _ in 0..usize::from(u16::MAX) - 100 {
        let id = issuer.issue();
        issuer.close(id);
    }
    let ids = Vec::from_iter((0..300).map(|_| issuer.issue()));
    let is_lost = |n: usize| n.is_multiple_of(50);
    for n in (0..300).map(|n| n ^ 1).filter(|n| !is_lost(*n)) {
        dedup.record(ids[n], issuer.span(ids[n], Planted::NONE), b"");
    }
    for (n, id) in ids.iter().enumerate() {
        assert_eq!(again(&dedup, *id) == DedupResult::New, is_lost(n), "{n}");
    }
    // The next activation knows only the high-water mark.
    let mut dedup = deserialized(&dedup);
    dedup.record(issuer.issue(), 0, b"");
    assert!(
        ids[..250]
            .iter()
            .all(|id| again(&dedup, *id) == DedupResult::Forgotten)
    );
}

#[test]
fn an_id_that_is_further_back_than_any_span_counts_as_evicted() {
    let mut dedup = DedupWindow::default();
    for n in [10, 70_000, 70_002] {
        dedup.remember(of_node(id(n), 0), b"", 1);
    }
    let is_new = [10, 11, 69_999, 70_000].map(|n| again(&dedup, id(n)) == DedupResult::New);
    assert_eq!(is_new, [false, false, true, false]);
}

/// A call of the typed API that a node has forwarded.
fn typed(n: usize) -> Ids {
    Ids {
        id: Some(id(n)),
        ..hashed(n, 5, 6)
    }
}

/// A window after so many calls of the typed API, among plain calls of another node.
fn shared(calls: usize) -> DedupWindow {
    let mut dedup = DedupWindow::default();
    let mut other = Issuer::new(&NodeId::new("a@h", 1), 2);
    for n in 0..calls {
        let weight = dedup.weight_with(reply(n).len());
        dedup.remember(typed(n), &reply(n), DEDUP_WINDOW_LEN);
        assert!(postcard::to_vec(&dedup).expect("it encodes").len() <= weight);
        if n % 50 == 0 {
            dedup.record(other.issue(), 1, b"plain");
        }
    }
    dedup
}

#[test]
fn small_replies_are_limited_by_their_bytes_also_in_a_deserialized_or_borrowed_window() {
    let active = shared(500);
    let moved = deserialized(&active);
    assert_eq!(moved.len(), DEDUP_WINDOW_LEN + 1);
    let mut bytes = Vec::new();
    codec::write(&active, &mut bytes).expect("it encodes");
    let borrowed = DedupWindow::borrowed(&bytes);
    for n in 0..=500 {
        let reply = reply(n);
        let expected = match 500 - n {
            0 => DedupResult::New,
            // An entry has 57 bytes, so 107 old replies fit.
            1..=139 => DedupResult::Replied(&reply),
            _ => DedupResult::Forgotten,
        };
        for retry in [typed(n), of_client(id(n), None)] {
            assert_eq!(active.lookup(retry, Planted::NONE), expected, "{n}");
            assert_eq!(moved.lookup(retry, Planted::NONE), expected, "{n}");
            assert_eq!(borrowed.lookup(retry, Planted::NONE), expected, "{n}");
        }
    }
    assert!(active.has_other_hash(hashed(400, 7, 8)));
    assert_eq!(
        borrowed.lookup(of_node(id(1), 0), Planted::NONE),
        DedupResult::Forgotten
    );
}

#[test]
fn old_replies_expire_with_their_ids() {
    let mut dedup = deserialized(&shared(100));
    dedup.advance_clock(1);
    for minute in 1..=5 {
        dedup.advance_clock(1 + minute * 60_000);
    }
    assert_eq!(entries_of(&dedup.entries).count(), 101);
    // The first batch of 64 ids expires.
    dedup.advance_clock(REMEMBERED_MS + 2);
    assert_eq!(entries_of(&dedup.entries).count(), 101 - 64);
    dedup.advance_clock(3 * REMEMBERED_MS);
    assert_eq!(entries_of(&dedup.entries).count(), DEDUP_WINDOW_LEN + 1);
}

#[test]
fn an_old_reply_outlasts_larger_replies_until_its_id_is_pushed_out() {
    // Without an id window, the capacity is that of release 0.2.19.
    const KEPT: usize = 15_000;
    let mut dedup = shared(1);
    for n in 1..2 * KEPT {
        dedup.remember(typed(n), &[0; 201], DEDUP_WINDOW_LEN);
        if n == KEPT {
            assert_eq!(lookup_again(&dedup, typed(0)), DedupResult::Replied(b"0"));
        }
    }
    assert_eq!(lookup_again(&dedup, typed(0)), DedupResult::Forgotten);
}

/// Release 0.2.18 may have stored such a window.
#[test]
fn old_replies_without_their_ids_are_ordinary_entries() {
    let mut stored = shared(100);
    stored.evicted = None;
    let mut dedup = deserialized(&stored);
    let retry = of_client(id(0), None);
    assert_eq!(
        dedup.lookup(retry, Planted::NONE),
        DedupResult::Replied(b"0")
    );
    dedup.remember(typed(100), b"", DEDUP_WINDOW_LEN);
    assert_eq!(dedup.lookup(retry, Planted::NONE), DedupResult::Forgotten);
}
