//! Damaged files, and commands that are interrupted.

use super::super::manifest::{
    DAY_MS, HOUR_MS, MANIFEST, MINUTE_MS, PointLevel, PointManifest, PointMark,
};
use super::super::retention::RetentionPolicy;
use super::super::{PointChoice, verify_all};
use super::fixtures::{Source, hash_of};

const ONLY_NEWEST: RetentionPolicy = RetentionPolicy {
    minutes: 0,
    hours: 0,
    days: 0,
};

/// Five points: full, minute, minute, hour, minute.
fn five_points() -> Source {
    let mut source = Source::new();
    for (number, after_ms) in (0..).zip([0, MINUTE_MS, MINUTE_MS, HOUR_MS, MINUTE_MS]) {
        source.set("hot", number);
        source.set(&format!("k{number}"), 1);
        source.point(after_ms);
    }
    source
}

#[test]
fn each_damaged_file_fails_exactly_the_points_that_need_it() {
    let source = five_points();
    let intact = source.catalog();
    let files = source.backend.lock().files.clone();
    for (path, bytes) in &files {
        let mut flipped = bytes.clone();
        // Gzip itself ignores this byte.
        flipped[4] ^= 1;
        for content in [None, Some(bytes[..bytes.len() - 1].to_vec()), Some(flipped)] {
            let mut damaged = files.clone();
            damaged.remove(path);
            damaged.extend(content.map(|bytes| (path.clone(), bytes)));
            source.backend.lock().files = damaged;
            let repository = source.backend.open();
            let catalog = repository.catalog().expect("a catalog");
            let results = verify_all(&repository, &catalog, &mut |_| ()).expect("results");
            assert_eq!(results.len(), 5 - usize::from(path.ends_with(MANIFEST)));
            for (point, damage) in results {
                if !intact
                    .ancestry(&point)
                    .any(|point| path.contains(&point.id))
                {
                    assert_eq!(damage, None);
                    source.assert_restores(&catalog, &point);
                    continue;
                }
                let error = source.read(&catalog, &point).expect_err("damage");
                assert!(error.contains(path) && damage.expect("damage").contains(path));
                let is_advised = |id| error.contains(&format!("--point {id}"));
                match catalog.points.iter().find(|point| is_advised(&point.id)) {
                    Some(advised) => source.assert_restores(&catalog, advised),
                    None => assert!(path.contains(&intact.points[0].id), "{error}"),
                }
            }
        }
    }
}

#[test]
fn each_flipped_bit_of_a_manifest_is_damage() {
    let point = Source::new().point(0);
    let bytes = point.encode();
    for bit in 0..8 * bytes.len() {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let problem = PointManifest::decode(&point.path(MANIFEST), &flipped).expect_err("damage");
        assert!(problem.to_string().starts_with("is damaged"), "{problem}");
    }
}

#[test]
fn a_wrong_manifest_with_a_right_checksum_is_refused() {
    let source = five_points();
    let last = source.catalog().points[4].clone();
    let refusal = |change: fn(&mut PointManifest)| {
        let mut point = (*last).clone();
        change(&mut point);
        source
            .backend
            .lock()
            .files
            .insert(last.path(MANIFEST), point.encode());
        let catalog = source.backend.open().catalog().expect("a catalog");
        let chosen = catalog.choose(&PointChoice::Id(last.id.clone()));
        chosen
            .and_then(|chosen| source.read(&catalog, &chosen.manifest))
            .expect_err("a refusal")
    };
    assert!(refusal(|point| point.format = 2).contains("later release"));
    assert!(refusal(|point| point.id = "../other".into()).contains("another point"));
    assert!(refusal(|point| point.parent = Some(point.id.clone())).contains("not older"));
    assert!(refusal(|point| point.actors += 1).contains("contradicts"));
    assert!(refusal(|point| point.digest_sum ^= 1).contains("contradicts"));
    assert!(refusal(|point| point.data.clear()).contains("not an index entry"));

    let index = source.backend.lock().files[&last.index_file().path].clone();
    source
        .backend
        .lock()
        .files
        .insert(last.data_file(0).path, index);
    assert!(refusal(|point| point.data[0] = point.index.clone()).contains("lacks a line"));
}

#[test]
fn a_broken_chain_is_followed_by_a_full_point() {
    let mut source = five_points();
    let lost = source.catalog().points[0].data_file(0).path;
    let draft = source.begin(false).expect("a draft");
    source.backend.lock().files.remove(&lost);
    assert!(source.finish(draft).expect_err("damage").contains(&lost));

    source.unavailable = ["k0", "k1"].map(hash_of).into();
    let full = source.point(1);
    assert_eq!(
        (full.level, &*full.marks),
        (PointLevel::Full, &[PointMark::Incomplete][..])
    );
    let actors = source.read(&source.catalog(), &full).expect("actors");
    assert!(actors.contains_key(&hash_of("k1")) && !actors.contains_key(&hash_of("k0")));
    source.unavailable.clear();
    let complete = source.point(1);
    source.assert_restores(&source.catalog(), &complete);

    source.index = None;
    source
        .backend
        .lock()
        .files
        .get_mut(&full.index_file().path)
        .expect("a file")[20] ^= 1;
    assert_eq!(source.point(1).level, PointLevel::Full);
}

#[test]
fn no_interruption_of_a_point_or_of_its_expiry_damages_a_point() {
    for steps in 0.. {
        let mut source = five_points();
        source.now_ms += DAY_MS;
        source.index = None;
        source.unavailable.insert(hash_of("k2"));
        source.remove("k0");
        source.backend.lock().fails_after = Some(steps);
        let outcome = source.begin(false).and_then(|mut draft| {
            draft.flush().or_else(|_| draft.flush())?;
            source.set("hot", 7);
            source.finish(draft)?;
            source.unavailable.clear();
            source.try_point(false)?;
            source.expire(ONLY_NEWEST)
        });
        if source.backend.lock().fails_after.take().is_some() {
            return assert_eq!(outcome, Ok(4));
        }
        source.unavailable.clear();
        assert_ne!(source.point(1).level, PointLevel::Full);
        source.assert_all_restore();

        source.point(30 * DAY_MS);
        source.expire(ONLY_NEWEST).expect("an expiry");
        assert_eq!(
            source.backend.lock().files.len(),
            1 + 3,
            "after {steps} steps"
        );
    }
}

#[test]
fn expiry_leaves_unknown_files_unreadable_points_and_running_drafts() {
    let mut source = five_points();
    let points = source.catalog().points;
    let later = PointManifest {
        format: 2,
        ..(*points[4]).clone()
    };
    source.backend.lock().files.extend([
        (later.path(MANIFEST), later.encode()),
        (points[2].path(MANIFEST), Vec::new()),
        (points[1].path("notes.txt"), Vec::new()),
        ("0000000000000001/old/index.jsonl.gz".to_owned(), Vec::new()),
    ]);
    source.restart();
    assert!(source.catalog().choose(&PointChoice::Latest).is_err());
    let chosen = source.catalog().choose(&PointChoice::At(points[2].time_ms));
    assert!(chosen.is_ok_and(|chosen| chosen.skips_damage && chosen.manifest.id == points[1].id));

    source.now_ms += 31 * DAY_MS;
    let mut running = source.begin(true).expect("a draft");
    running.flush().expect("an upload");
    source.point(HOUR_MS);
    assert_eq!(source.expire(ONLY_NEWEST), Ok(3));
    source.finish(running).expect("a point");
    assert_eq!(source.backend.lock().files.len(), 1 + 4 * 3 + 2);
}
