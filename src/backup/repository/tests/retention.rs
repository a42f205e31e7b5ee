//! Retention over simulated months.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::manifest::{DAY_MS, HOUR_MS, MINUTE_MS};
use super::super::retention::RetentionPolicy;
use super::super::settings::SETTINGS;
use super::super::{RetentionChange, verify_all};
use super::fixtures::{START_MS, Source, hash_of};

const POLICY: RetentionPolicy = RetentionPolicy {
    minutes: 4,
    hours: 3,
    days: 2,
};

/// Expires points, and returns the minutes of those that remain, from the start.
fn expire(source: &mut Source, policy: RetentionPolicy) -> BTreeSet<u64> {
    let cluster = source.description.cluster;
    source.expire(policy).expect("an expiry");
    let catalog = source.catalog();
    let points = catalog.newest_first(cluster);
    points
        .map(|point| (point.time_ms - START_MS) / MINUTE_MS)
        .collect()
}

#[test]
fn retention_keeps_minutes_hours_and_days_with_their_ancestors() {
    let mut source = Source::new();
    source.set("ann", 1);
    for minute in [
        0, 1, 60, 120, 121, 1440, 1441, 1500, 1501, 1502, 2880, 2881, 2882,
    ] {
        source.now_ms = START_MS + minute * MINUTE_MS;
        source.point(0);
    }
    let mut kept = |minutes, hours, days| {
        expire(
            &mut source,
            RetentionPolicy {
                minutes,
                hours,
                days,
            },
        )
    };
    assert_eq!(
        kept(4, 4, 3),
        [0, 60, 120, 1440, 1500, 1501, 1502, 2880, 2881, 2882].into()
    );
    assert_eq!(
        kept(99, 99, 1),
        [0, 1440, 1500, 1501, 1502, 2880, 2881, 2882].into()
    );
    assert_eq!(kept(3, 2, 2), [0, 1440, 1500, 2880, 2881, 2882].into());
    assert_eq!(kept(0, 0, 0), [0, 1440, 2880, 2881, 2882].into());
}

#[test]
fn marked_and_foreign_points_never_expire_a_good_one() {
    let mut source = Source::new();
    source.set("ann", 1);
    for after_ms in [0, DAY_MS, HOUR_MS, MINUTE_MS, MINUTE_MS] {
        source.point(after_ms);
    }
    let good = expire(&mut source, POLICY);
    let mut other = Source::of(2, &source.backend);
    other.set("ann", 2);
    source.remove("ann");
    for _ in 0..20 {
        other.point(10 * DAY_MS);
        expire(&mut other, POLICY);
        source.point(10 * DAY_MS);
        let kept = expire(&mut source, POLICY);
        assert!(
            kept.is_superset(&good) && kept.len() <= good.len() + 4,
            "{kept:?}"
        );
    }
    source.assert_all_restore();
}

/// One point a day, without any expiry.
fn with_daily_points(count: usize) -> Source {
    let mut source = Source::new();
    for day in 0..count {
        source.set("ann", day as u64);
        source.now_ms += DAY_MS;
        source.try_point(true).expect("a point");
    }
    source
}

fn days(days: u32) -> RetentionChange {
    RetentionChange {
        days: Some(days),
        ..RetentionChange::default()
    }
}

#[test]
fn a_command_without_options_follows_the_stored_retention() {
    let mut source = with_daily_points(45);
    assert_eq!(source.expire_with(days(365)), Ok(0));
    source.restart();
    source.point(DAY_MS);
    assert_eq!(source.expire_with(RetentionChange::default()), Ok(0));

    let mut operator = Source::of(1, &source.backend);
    assert_eq!(operator.expire_with(days(40)), Ok(6));
    source.point(DAY_MS);
    assert_eq!(source.expire_with(RetentionChange::default()), Ok(1));
    source.assert_all_restore();
}

#[test]
fn a_repository_without_a_stored_retention_gets_one_that_keeps_its_points() {
    for (count, days) in [(20, 30), (45, 45)] {
        let mut source = with_daily_points(count);
        source.backend.lock().files.remove(SETTINGS);
        source.restart();
        assert_eq!(source.expire_with(RetentionChange::default()), Ok(0));
        let expected = RetentionPolicy {
            days,
            ..RetentionPolicy::default()
        };
        assert_eq!(source.writer.stored_retention(), Some(expected));
    }
}

#[test]
fn a_full_repository_is_freed_without_a_write_and_loses_the_files_of_failed_points() {
    let mut source = with_daily_points(10);
    let used: usize = source.backend.lock().files.values().map(Vec::len).sum();
    // The data file and the index fit, but not the manifest.
    source.backend.lock().bytes_max = Some(used + 400);
    assert_eq!(source.try_point(true).err().as_deref(), Some("full"));
    assert!(source.backend.lock().files.len() > 1 + 3 * 10);
    source.backend.lock().bytes_max = Some(used);
    assert_eq!(source.expire_with(days(2)), Ok(8));
    assert_eq!(source.backend.lock().files.len(), 1 + 3 * 2);
    source.point(1);
    source.assert_all_restore();
}

#[test]
fn each_kept_point_restores_through_months_of_faults() {
    let mut rng = StdRng::seed_from_u64(1);
    let first = Source::new();
    let mut sources = [Source::of(2, &first.backend), first];
    let change = |source: &mut Source, rng: &mut StdRng| {
        let key = format!("k{}", rng.random_range(0..8));
        match rng.random_range(0..3) {
            0 => source.remove(&key),
            state => source.set(&key, state),
        }
    };
    for round in 1..=1_000 {
        let source = &mut sources[usize::from(rng.random_bool(0.9))];
        source.now_ms = match rng.random_range(0..100) {
            0 => source.now_ms + 20 * DAY_MS,
            1..3 => START_MS.max(source.now_ms - rng.random_range(0..2 * DAY_MS)),
            3..10 => source.now_ms + DAY_MS,
            10..30 => source.now_ms + HOUR_MS,
            _ => source.now_ms + MINUTE_MS,
        };
        source.description.has_possible_loss = rng.random_bool(0.05);
        source.unavailable.clear();
        match rng.random_range(0..20) {
            0 => source.index = None,
            1..3 => source.unavailable.extend(["k0", "k1", "k2"].map(hash_of)),
            3 => source.backend.lock().fails_after = Some(rng.random_range(0..12)),
            _ => {}
        }
        change(source, &mut rng);
        let point = source.begin(rng.random_bool(0.01)).and_then(|mut draft| {
            if rng.random_bool(0.3) {
                _ = draft.flush();
            }
            change(source, &mut rng);
            source.finish(draft)
        });
        source.backend.lock().fails_after = None;
        let catalog = source.catalog();
        let cluster = source.description.cluster;
        source.expire(POLICY).expect("an expiry");
        assert!(catalog.newest_first(cluster).count() < 80);
        match point {
            Ok(point) => source.assert_restores(&catalog, &point),
            Err(reason) => assert_eq!(reason, "interrupted"),
        }
        if round % 50 == 0 {
            let results = verify_all(&source.repository, &source.catalog(), &mut |_| ());
            assert!(
                results
                    .expect("results")
                    .iter()
                    .all(|(_, damage)| damage.is_none())
            );
            sources.iter().for_each(Source::assert_all_restore);
        }
    }
    assert!(sources[1].now_ms > START_MS + 90 * DAY_MS);
}
