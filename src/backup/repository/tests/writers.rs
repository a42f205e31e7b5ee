//! Which cluster may write to a repository, and what a point costs there.

use std::mem;

use super::super::manifest::{HOUR_MS, MINUTE_MS, PointLevel};
use super::super::retention::{RetentionChange, RetentionPolicy};
use super::super::settings::SETTINGS;
use super::super::{Applicant, NotAdmitted, RepositoryWriter};
use super::fixtures::Source;

fn with_point() -> Source {
    let mut source = Source::new();
    source.set("ann", 1);
    source.point(0);
    source
}

fn applicant(cluster: u64, expected_id: Option<u64>) -> Applicant {
    Applicant {
        cluster,
        expected_id,
        ..Applicant::default()
    }
}

#[test]
fn a_repository_is_gone_while_it_is_empty_or_another_one_is_in_its_place() {
    let mut source = with_point();
    let mut ours = applicant(1, Some(source.writer.id()));
    let draft = source.begin(true).expect("a draft");
    let files = mem::take(&mut source.backend.lock().files);
    assert!(
        source
            .finish(draft)
            .is_err_and(|error| error.contains("has vanished"))
    );
    assert_eq!(source.writer.admit(&ours), Err(NotAdmitted::Gone));

    let other = with_point();
    source.backend.lock().files = other.backend.lock().files.clone();
    assert_eq!(source.writer.admit(&ours), Err(NotAdmitted::Gone));
    ours.known_ids.push(other.writer.id());
    assert_eq!(
        source.writer.admit(&ours),
        Ok(()),
        "an operator has begun it"
    );

    source.backend.lock().files = files.clone();
    source
        .backend
        .lock()
        .files
        .retain(|path, _| path == SETTINGS);
    assert_eq!(source.writer.admit(&ours), Err(NotAdmitted::Gone));
    source.backend.lock().files = files;
    assert_eq!(source.writer.admit(&ours), Ok(()));
    assert_ne!(source.point(1).level, PointLevel::Full);
}

#[test]
fn another_cluster_needs_a_restore_or_an_explicit_choice() {
    let source = with_point();
    let admit = |applicant| RepositoryWriter::new(source.backend.open()).admit(&applicant);
    assert_eq!(admit(applicant(2, None)), Err(NotAdmitted::OtherCluster(1)));
    for (restored_from, begins_anew, is_admitted) in
        [(1, false, true), (3, false, false), (0, true, true)]
    {
        let other = Applicant {
            restored_from,
            begins_anew,
            ..applicant(2, None)
        };
        assert_eq!(admit(other).is_ok(), is_admitted);
    }

    let mut without_actors = Source::new();
    without_actors.point(0);
    assert_eq!(without_actors.writer.admit(&applicant(2, None)), Ok(()));
}

#[test]
fn damaged_settings_stop_only_the_writers() {
    let mut source = with_point();
    source
        .backend
        .lock()
        .files
        .insert(SETTINGS.to_owned(), b"{".into());
    source.assert_all_restore();
    assert!(
        source
            .try_point(false)
            .is_err_and(|error| error.contains("delete only that file"))
    );
    source.backend.lock().files.remove(SETTINGS);
    assert_ne!(source.point(1).level, PointLevel::Full);
}

#[test]
fn a_repository_with_new_settings_is_known_by_the_last_point() {
    let mut source = with_point();
    let mut ours = applicant(1, Some(source.writer.id()));
    let last_ms = source.point(MINUTE_MS).time_ms;
    source.backend.lock().files.remove(SETTINGS);
    let mut other = RepositoryWriter::new(source.backend.open());
    other.open(None).and(other.announce()).expect("settings");
    ours.last_point_ms = Some(last_ms + 1);
    assert_eq!(source.writer.admit(&ours), Err(NotAdmitted::Gone));
    ours.last_point_ms = Some(last_ms);
    assert_eq!(source.writer.admit(&ours), Ok(()));
}

#[test]
fn a_cluster_does_not_shorten_the_retention_of_another_that_still_writes() {
    let source = with_point();
    let change = |days| RetentionChange {
        days: Some(days),
        ..RetentionChange::default()
    };
    let applied = |days, cluster, later_ms| {
        let now_ms = source.now_ms + later_ms;
        (source.writer).sparing_other_clusters(change(days), cluster, now_ms)
    };
    assert_eq!(applied(2, 2, 0), change(30));
    assert_eq!(applied(90, 2, 0), change(90));
    assert_eq!(applied(2, 1, 0), change(2));
    assert_eq!(applied(2, 2, 9 * 24 * HOUR_MS), change(2));
}

#[test]
fn the_requests_for_a_point_do_not_grow_with_the_points_that_are_kept() {
    let requests_of_an_hour = |minutes| {
        let policy = RetentionPolicy {
            minutes,
            hours: 1,
            days: 1,
        };
        let mut source = with_point();
        source.backend.lock().is_remote = true;
        for minute in 1..4 * 60 {
            if minute == 3 * 60 {
                source.backend.lock().requests = 0;
            }
            source.set("ann", minute);
            source.point(MINUTE_MS);
            source.expire(policy).expect("an expiry");
        }
        mem::take(&mut source.backend.lock().requests)
    };
    let (of_few, of_many) = (requests_of_an_hour(60), requests_of_an_hour(120));
    assert_eq!(of_few, of_many);
    assert!(of_many < 15 * 60, "{of_many}");
}

#[test]
fn a_remote_misses_a_file_in_the_middle_of_its_chain_at_the_next_hour() {
    let mut source = with_point();
    source.backend.lock().is_remote = true;
    let points = [HOUR_MS, MINUTE_MS].map(|after_ms| source.point(after_ms));
    source
        .backend
        .lock()
        .files
        .remove(&points[0].index_file().path);
    source.now_ms += HOUR_MS;
    assert!(
        source
            .try_point(false)
            .is_err_and(|error| error.contains("is missing"))
    );
    assert_eq!(source.point(1).level, PointLevel::Full);
}
