//! Tests what a backup commits, and what it knows of a retry.

use super::*;
use crate::dedup::{
    APPLIED_IDS, APPLIED_MS, IdOrigin, IdStamp, Issuer, REMEMBERED_IDS, REMEMBERED_MS,
};
use crate::defect::breaks;
use crate::delta::Delta;
use crate::types::NodeId;

fn now_ms() -> u64 {
    1_700_000_000_000
}

fn without_id() -> Request {
    requests::plain(Blob::from(&[0]))
}

fn with_id(id: u128) -> Request {
    let payload = [&<[u8; 16]>::from(RequestId(id))[..], &[0]].concat();
    Request {
        once: true,
        ..requests::plain(payload.into())
    }
}

/// Commits a request with this client id, which changes the state.
fn commit(backup: &mut Backup, id: u128, reply: &[u8]) -> Request {
    let request = with_id(id);
    let change = StateChange::State(Blob::from(&id.to_le_bytes()));
    let written = backup.write(&request, reply, change, Vec::new(), now_ms);
    assert!(written.is_ok_and(|data| data.is_some()));
    request
}

/// The backup of an actor that has evicted the replies to its first two requests, and those
/// requests.
fn called_often() -> (Backup, [Request; 2]) {
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let (answer, failure) = ([0, 5], [1, 5]);
    let first = [(1, &answer), (2, &failure)].map(|(id, reply)| commit(&mut backup, id, reply));
    for id in 3..400 {
        commit(&mut backup, id, &answer);
    }
    (backup, first)
}

#[test]
fn a_retry_whose_reply_is_evicted_learns_how_the_call_ended() {
    let (backup, first) = called_often();
    let known = first.map(|request| backup.deduplicate(&request));
    assert_eq!(known, [Some(Retry::Executed), Some(Retry::Failed)]);
}

#[test]
fn a_restore_forgets_the_old_and_the_latest_client_ids() {
    let (mut backup, _) = called_often();
    backup.forget_client_ids();
    let after = commit(&mut backup, 400, &[0]);
    assert!((1..400).all(|id| backup.deduplicate(&with_id(id)).is_none()));
    assert!(backup.deduplicate(&after).is_some());
}

/// An actor that applies all rules for ids. It is read anew after each pause.
struct Caller {
    backup: Backup,
    now_ms: u64,
}

impl Caller {
    fn new() -> Self {
        let mut caller = Self {
            backup: Backup::read(&[], 0).expect("it is new"),
            now_ms: now_ms(),
        };
        caller.pause(0);
        caller
    }

    /// Passivates the actor for that long.
    fn pause(&mut self, ms: u64) {
        self.now_ms += ms;
        if let Some(FinalSnapshot { data, ver }) = self.backup.final_snapshot(|| self.now_ms) {
            assert!(snapshot::has_only_state(&data));
            self.backup = Backup::read(&data, ver).expect("it is whole");
        }
        self.backup.start_id_window(|| Some(IdWindow::default()));
    }

    /// Makes a request, which gets this reply if it runs.
    fn ask(&mut self, request: &Request, reply: &[u8]) -> IdVerdict {
        let verdict = self
            .backup
            .screen(request, Fingerprint::default, || self.now_ms);
        if verdict == IdVerdict::New {
            let change = StateChange::State(Blob::EMPTY);
            let written = self
                .backup
                .write(request, reply, change, Vec::new(), || self.now_ms);
            written.expect("it fits");
        }
        verdict
    }

    fn ask_all(&mut self, requests: impl Iterator<Item = Request>, reply: &[u8]) {
        for request in requests {
            assert_eq!(self.ask(&request, reply), IdVerdict::New);
        }
    }

    /// Makes a call without an id after each of six pauses, so that the window passes.
    fn outlast_window(&mut self) {
        for _ in 0..6 {
            self.pause(REMEMBERED_MS);
            self.ask(&without_id(), &[0]);
        }
    }
}

fn generated(id: u128, issuer: u16, time_ms: u64) -> Request {
    Request {
        id_origin: IdOrigin::Node(IdStamp::new(issuer, time_ms)),
        ..with_id(id)
    }
}

#[test]
fn the_latest_applied_ids_last_for_a_day_whatever_fails_or_is_generated() {
    let mut actor = Caller::new();
    let count = APPLIED_IDS as u128;
    actor.ask_all((1..=count).map(with_id), &[0]);
    actor.ask_all((1_000..2_000).map(with_id), &[1]);
    actor.ask_all((2_000..3_000).map(|id| generated(id, 1, now_ms())), &[0]);
    actor.outlast_window();
    actor.pause(APPLIED_MS - 6 * REMEMBERED_MS);
    for id in 1..=count {
        assert_eq!(
            actor.ask(&with_id(id), &[0]),
            IdVerdict::Duplicate(Retry::Executed)
        );
    }
    for failed in [1_000, 1_999] {
        assert_eq!(actor.ask(&with_id(failed), &[0]), IdVerdict::New);
    }
    actor.pause(APPLIED_MS);
    assert_eq!(actor.ask(&with_id(1), &[0]), IdVerdict::New);
}

#[test]
fn a_failure_lasts_for_five_minutes_also_at_a_quiet_actor() {
    let mut actor = Caller::new();
    actor.ask_all([with_id(1)].into_iter(), &[1]);
    actor.pause(REMEMBERED_MS);
    let failure = IdVerdict::Duplicate(Retry::Replied(Blob::from(&[1])));
    assert_eq!(actor.ask(&with_id(1), &[0]), failure);
    actor.pause(1);
    assert_eq!(actor.ask(&with_id(1), &[0]), IdVerdict::New);
}

#[test]
fn a_generated_id_that_may_have_left_is_not_run_whatever_the_clocks_of_other_nodes_read() {
    let mut actor = Caller::new();
    actor.ask_all((1..100).map(|id| generated(id, 1, now_ms())), &[0]);
    actor.pause(3 * REMEMBERED_MS);
    let unknown = IdVerdict::Duplicate(Retry::Unknown);
    assert_eq!(actor.ask(&generated(1, 1, now_ms()), &[0]), unknown);
    actor.ask_all(
        [generated(100, 1, now_ms() + 1), generated(101, 2, 1)].into_iter(),
        &[0],
    );
}

#[test]
fn a_full_actor_refuses_only_new_chosen_ids() {
    let mut actor = Caller::new();
    // A lookup for each of these would take too long.
    for id in 1..=REMEMBERED_IDS as u128 + 200 {
        actor.backup.dedup.remember(with_id(id).ids(), &[0], 1);
    }
    assert_eq!(actor.ask(&with_id(1 << 40), &[0]), IdVerdict::Full);
    assert_eq!(
        actor.ask(&with_id(1), &[0]),
        IdVerdict::Duplicate(Retry::Executed)
    );
    actor.ask_all(
        [without_id(), generated(1 << 41, 1, now_ms())].into_iter(),
        &[0],
    );
    actor.outlast_window();
    assert_eq!(actor.ask(&with_id(1 << 40), &[0]), IdVerdict::New);
}

#[test]
fn an_erasure_evicts_only_the_chosen_replies_and_keeps_their_ids() {
    let ids_in = |data: &[u8]| Vec::from_iter(snapshot::replies(data).map(|(id, _)| id));
    let (mut backup, _) = called_often();
    let all = ids_in(&backup.encode(&backup.dedup).expect("it fits"));
    assert!(all.len() > 2 * DEDUP_WINDOW_LEN, "some replies are old");
    let (kept, erased): (Vec<RequestId>, Vec<_>) = all.iter().partition(|id| id.0 % 3 == 0);
    backup.evict_replies(&erased);
    let data = backup.encode(&backup.dedup).expect("it fits");
    assert_eq!(ids_in(&data), kept);
    assert_eq!(
        Backup::read(&data, 0).expect("it is whole").dedup,
        backup.dedup
    );
    for id in all {
        let known = backup.deduplicate(&with_id(id.0)).expect("its id is kept");
        assert_eq!(known == Retry::Executed, erased.contains(&id));
    }
}

#[test]
fn an_id_lasts_with_its_reply_for_as_long_as_it_is_retried() {
    for calls_between in [0, 1, 2_000] {
        let (mut backup, _) = called_often();
        let (retried, other) = (with_id(360), with_id(361));
        let mut ids = 1_000..;
        let mut renewals = 0;
        for minute in 1..=30 {
            let now = || now_ms() + minute * 60_000;
            let count = if minute == 30 { 640 } else { calls_between };
            let IdVerdict::Duplicate(retry) = backup.screen(&retried, Fingerprint::default, now)
            else {
                panic!("its id is kept");
            };
            assert!(calls_between > 1 || retry == Retry::Replied(Blob::from(&[0, 5])));
            if let Some(data) = backup.renew_id(&retried) {
                backup = Backup::read(&data, backup.ver()).expect("it is whole");
                renewals += 1;
            }
            for id in ids.by_ref().take(count) {
                let written = backup.write(&with_id(id), &[0], StateChange::None, Vec::new(), now);
                written.expect("it fits");
            }
        }
        assert!(renewals <= 15, "{renewals}");
        assert!(backup.deduplicate(&retried).is_some());
        assert!(calls_between < 2_000 || backup.deduplicate(&other).is_none());
    }
}

#[test]
fn an_erasure_makes_one_version_even_if_it_finds_no_reply() {
    breaks(Defect::ErasureWithoutVersion, |planted| {
        let mut backup = Backup::read(&[], 0)
            .expect("it is new")
            .for_checks(1, planted);
        backup.evict_replies(&[RequestId(1)]);
        let mut makes_version = || {
            let written = backup.write_with(&without_id(), b"", BackupChange::default(), now_ms);
            written.expect("it fits").is_some()
        };
        [makes_version(), makes_version()] == [true, false]
    });
}

#[test]
fn a_long_reply_to_a_read_takes_no_memory() {
    let (mut backup, _) = called_often();
    let request = Request {
        id: Some(RequestId(1_000)),
        ..without_id()
    };
    let before = backup.dedup.clone();
    let mut read = |len| {
        let reply = vec![0; len];
        let written = backup.write(&request, &reply, StateChange::None, Vec::new(), now_ms);
        assert_eq!(written, Ok(None));
        backup.dedup == before
    };
    let short = (1..).take_while(|len| !is_long(*len)).last();
    let short = short.expect("some replies are short");
    assert!(read(short + 1));
    assert!(!read(short));
}

#[test]
fn one_changed_letter_of_a_megabyte_costs_a_kilobyte_whoever_calls() {
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let mut text: Vec<u8> = (0..250_000_u32)
        .flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_le_bytes())
        .collect();
    let (mut before, mut issuer) = (None, Issuer::new(&NodeId::new("a@h", 1), 0));
    for n in 0..100 {
        text[n * 9_999] ^= 1;
        let mut request = match n % 2 {
            0 => without_id(),
            _ => with_id(n as u128),
        };
        // These requests come from the clients of another node.
        request.id = (n % 4 < 2).then(|| issuer.issue());
        let timer = StoredTimer::new(n as u64, 1, Blob::EMPTY);
        let (state, timer) = (Blob::from(&text[..]), vec![TimerChange::Set(timer)]);
        let written = backup.write(&request, b"reply", StateChange::State(state), timer, now_ms);
        let data = written.expect("it has room").expect("it has changed");
        if let Some(before) = before.replace(data.clone()) {
            let sent = Delta::between(&before, &data).len();
            assert!(sent < 1_500, "{sent} bytes for call {n}");
        }
    }
}

#[test]
fn what_a_later_release_has_added_to_a_state_stays_until_the_state_ends() {
    let mut backup = Backup::read(&[], 0).expect("it is new");
    commit(&mut backup, 1, b"");
    let data = backup.encode(&backup.dedup).expect("it has room");
    let added = [&data, &b"\0\0\0\0\0\0\0\0more fields"[..]].concat();
    let mut backup = Backup::read(&added, 1).expect("it is whole");
    commit(&mut backup, 2, b"");
    let written = backup.encode(&backup.dedup).expect("it has room");
    assert!(written.ends_with(b"more fields"));
    let request = without_id();
    let deleted = backup.write(&request, b"", StateChange::Deleted, Vec::new(), now_ms);
    let written = deleted.expect("it has room").expect("it has changed");
    assert!(!written.ends_with(b"more fields"));
}

#[test]
fn an_owner_whose_clock_is_behind_sets_the_next_round_by_the_clock_of_the_home() {
    let (mut backup, hour) = (Backup::read(&[], 0).expect("it is new"), 3_600_000);
    let timer = StoredTimer {
        name: "rounds".into(),
        every: 500,
        ..StoredTimer::new(hour, 500, Blob::EMPTY)
    };
    let (state, timers) = (
        StateChange::State(Blob::EMPTY),
        vec![TimerChange::Set(timer)],
    );
    backup
        .write(&without_id(), b"", state, timers, || 0)
        .expect("it has room");
    let request = requests::timer(hour, hour + 30);
    backup.due_timer(&request);
    backup.end_timer();
    backup.fail(&request, b"", FailureKind::Final, "", || 530);
    assert_eq!(backup.timers()[0].due, hour + 500);
}

#[test]
fn a_timer_that_stays_due_is_not_fired_again_at_once() {
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let timer = StoredTimer {
        name: "retried".into(),
        ..StoredTimer::new(500, 500, Blob::EMPTY)
    };
    let (state, timers) = (
        StateChange::State(Blob::EMPTY),
        vec![TimerChange::Set(timer)],
    );
    assert!(
        backup
            .write(&without_id(), b"", state, timers, || 0)
            .is_ok()
    );
    let after = |fired| backup.next_timer_request(&requests::timer(fired, 600));
    assert_eq!(
        (after(499), after(500)),
        (Some(requests::timer(500, 600)), None)
    );

    let request = requests::timer(500, 600);
    backup.due_timer(&request);
    backup.set_evidence(
        &MessageId::Timer("retried".into(), 500),
        Evidence::default(),
        600,
    );
    assert!(
        backup
            .fail(&request, b"", FailureKind::Transient, "", || 600)
            .is_some()
    );
    let timer = &backup.timers()[0];
    assert_eq!((timer.due, timer.time()), (1_600, 500));
}

#[test]
fn a_timer_that_ends_frees_memory_for_the_state() {
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let timers = vec![TimerChange::Set(StoredTimer::new(500, 500, Blob::EMPTY))];
    let state = StateChange::State(Blob::EMPTY);
    let written = backup.write(&without_id(), b"", state, timers, || 0);
    assert!(written.is_ok());
    let grown = StateChange::State(Blob::from(b"more"));
    assert_eq!(backup.growth(&grown, &[]), 4);
    backup.due_timer(&requests::timer(500, 500));
    backup.end_timer();
    assert_eq!(backup.growth(&grown, &[]), 0);
}

#[test]
fn a_deleted_actor_still_knows_what_clients_asked() {
    let (mut backup, first) = called_often();
    let request = without_id();
    let deleted = backup.write(&request, b"", StateChange::Deleted, Vec::new(), now_ms);
    assert!(deleted.is_ok_and(|data| data.is_some()));
    assert!(first.iter().all(|it| backup.deduplicate(it).is_some()));
}
