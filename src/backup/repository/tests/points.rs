//! What a point stores, which parent it gets, and which point a user means.

use super::super::lines::{digest_of, line_of};
use super::super::manifest::{DAY_MS, HOUR_MS, MANIFEST, MINUTE_MS, PointLevel, PointManifest};
use super::super::parent::LEVEL_POINTS_MAX;
use super::super::{PointChoice, PointReader, verify_all};
use super::fixtures::{START_MS, Source};
use crate::backup::format::line;

#[test]
fn an_unchanged_actor_has_the_digest_that_earlier_releases_gave_it() {
    let stored = "{\"type\":\"a\",\"key\":\"k\",\"version\":{\"generation\":1,\"number\":1},\"timers\":[],\"state\":\"\u{200f}\\u2028\"}\n";
    let actor = line::read(stored.as_bytes(), 1).expect("a line");
    let digest = line_of(actor).map(|(_, digest)| digest);
    assert_eq!(digest.ok(), digest_of(stored.as_bytes()));
}

#[test]
fn a_point_stores_only_what_differs_from_its_parent() {
    let mut source = Source::new();
    for key in ["read", "written", "removed", r#"é,"version":{}"#] {
        source.set(key, 1);
    }
    let full = source.point(0);
    source.set("read", 1);
    assert_eq!(source.point(MINUTE_MS).data, []);

    source.set("written", 2);
    source.set("temporary", 1);
    let draft = source.begin(false).expect("a draft");
    source.set("written", 3);
    source.remove("removed");
    let minute = source.finish(draft).expect("a point");
    assert_eq!(
        (minute.changed, minute.removed, minute.data.len()),
        (2, 1, 1)
    );

    source.remove("temporary");
    let hour = source.point(HOUR_MS);
    assert_eq!(hour.parent.as_ref(), Some(&full.id));
    assert_eq!(
        (hour.level, hour.changed, hour.removed),
        (PointLevel::Hour, 1, 1)
    );
    assert_eq!(source.point(HOUR_MS).changed, 0);
    let day = source.point(DAY_MS);
    assert_eq!(
        (day.level, day.changed, day.removed),
        (PointLevel::Day, 1, 1)
    );
    assert_eq!(source.point(29 * DAY_MS).level, PointLevel::Full);
    source.assert_all_restore();
}

#[test]
fn a_chain_stays_short_and_is_read_in_few_requests() {
    let mut source = Source::new();
    let points = Vec::from_iter((0..LEVEL_POINTS_MAX + 2).map(|number| {
        source.set(&format!("k{number}"), 1);
        source.point(1)
    }));
    assert_eq!(points[LEVEL_POINTS_MAX + 1].level, PointLevel::Hour);
    let catalog = source.catalog();
    let batches = || {
        Vec::from_iter(
            source
                .backend
                .lock()
                .reads
                .drain(..)
                .map(|paths| paths.len()),
        )
    };
    assert_eq!(batches(), [0; 0], "a command knows its own manifests");

    let deepest = &points[LEVEL_POINTS_MAX];
    source.assert_restores(&catalog, deepest);
    assert_eq!(batches(), [LEVEL_POINTS_MAX + 1; 2]);
    let reader = PointReader::open(&source.repository, &catalog, deepest).expect("a reader");
    assert_eq!(
        reader.read(&|key, _| key.name() == "k7", &mut |_| Ok(())),
        Ok(())
    );
    assert_eq!(batches(), [LEVEL_POINTS_MAX + 1, 1]);
    verify_all(&source.repository, &catalog, &mut |_| ()).expect("results");
    assert_eq!(batches(), [2 * points.len()]);
}

#[test]
fn a_service_adopts_the_full_point_of_another_command() {
    let mut source = Source::new();
    source.set("ann", 1);
    source.point(0);
    let draft = source.begin(false).expect("a draft");
    let mut other = Source::of(1, &source.backend);
    other.set("ann", 1);
    let full = other.try_point(true).expect("a point");
    source.set("bob", 1);
    source.finish(draft).expect("a point");
    // The two commands count the versions of their actors apart.
    source.set("ann", 2);
    let next = source.point(1);
    assert_eq!((next.parent.as_ref(), next.sequence), (Some(&full.id), 4));
    source.assert_restores(&source.catalog(), &next);
}

#[test]
fn the_time_in_an_id_chooses_its_point() {
    let mut source = Source::new();
    source.set("ann", 1);
    let first = source.point(0);
    source.now_ms += MINUTE_MS;
    let draft = source.begin(false).expect("a draft");
    source.now_ms += 500;
    let second = source.finish(draft).expect("a point");
    let chosen = |choice| {
        source
            .catalog()
            .choose(&choice)
            .expect("a point")
            .manifest
            .id
            .clone()
    };
    assert_eq!(chosen(PointChoice::Begun(START_MS + MINUTE_MS)), second.id);
    assert_eq!(
        chosen(PointChoice::Begun(START_MS + MINUTE_MS + 1)),
        first.id
    );
    assert_eq!(chosen(PointChoice::At(START_MS + MINUTE_MS)), first.id);
}

#[test]
fn the_choice_skips_marked_points_and_never_guesses_a_cluster() {
    let mut source = Source::new();
    let repository = source.backend.open();
    let choose = |choice| {
        let chosen = repository.catalog()?.choose(&choice)?;
        Ok::<_, String>((chosen.manifest.id.clone(), chosen.warnings.concat()))
    };
    let refusal = |choice| choose(choice).expect_err("a refusal");
    let quiet = |id: &String| Ok((id.clone(), String::new()));
    assert!(refusal(PointChoice::Latest).contains("no restore point"));
    let empty = source.point(0);
    assert!(refusal(PointChoice::Latest).contains("are marked"));
    let (_, warning) = choose(PointChoice::Id(empty.id.clone())).expect("a point");
    assert!(warning.contains("marked (empty)"), "{warning}");

    source.set("ann", 1);
    let ahead = source.point(HOUR_MS);
    source.now_ms = START_MS;
    let good = source.point(MINUTE_MS);
    assert_eq!(choose(PointChoice::Latest), quiet(&good.id));
    source.description.has_possible_loss = true;
    let marked = source.point(MINUTE_MS);
    let (id, warning) = choose(PointChoice::Latest).expect("a point");
    assert!(id == good.id && warning.contains(&marked.id), "{warning}");
    assert_eq!(choose(PointChoice::At(good.time_ms)), quiet(&good.id));
    assert!(refusal(PointChoice::At(good.time_ms - 1)).contains("2027-01-01T00:00:59.999Z"));

    let mut other = Source::of(2, &source.backend);
    other.set("ann", 2);
    let foreign = other.point(DAY_MS);
    assert_eq!(choose(PointChoice::Latest), quiet(&foreign.id));
    let unasked = PointManifest {
        is_successor: false,
        ..(*foreign).clone()
    };
    source
        .backend
        .lock()
        .files
        .insert(foreign.path(MANIFEST), unasked.encode());
    let both = refusal(PointChoice::Latest);
    assert!(
        both.contains(&good.id) && both.contains(&foreign.id),
        "{both}"
    );
    assert_eq!(
        choose(PointChoice::At(foreign.time_ms - 1)),
        quiet(&ahead.id)
    );
    assert_eq!(choose(PointChoice::At(foreign.time_ms)), quiet(&foreign.id));
    source.description.has_possible_loss = false;
    source.point(DAY_MS);
    assert!(refusal(PointChoice::At(foreign.time_ms)).contains("several clusters"));
}
