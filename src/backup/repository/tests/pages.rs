//! Points in which an actor lacks a page, as during a partial restore.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};

use super::super::manifest::{HOUR_MS, MANIFEST, MINUTE_MS, PointManifest, PointMark};
use super::super::verify_all;
use super::fixtures::Source;
use crate::saved::PAGE_TYPES;

/// The line of an account with archived events, and those of its pages.
fn account_with_pages() -> (Value, Vec<Value>) {
    let export = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backups/1/export.jsonl");
    let export = fs::read_to_string(export).expect("an export");
    let mut lines: Vec<Value> = export
        .lines()
        .map(|line| line.parse().expect("JSON"))
        .collect();
    let account = lines
        .iter()
        .find(|line| line["key"] == "events")
        .expect("an account")
        .clone();
    lines.retain(|line| line["type"] == PAGE_TYPES[1]);
    (account, lines)
}

fn key_of(line: &Value) -> &str {
    line["key"].as_str().expect("a key")
}

fn is_marked(point: &PointManifest) -> bool {
    point.marks == [PointMark::Incomplete]
}

#[test]
fn a_point_is_marked_for_as_long_as_an_actor_lacks_a_page() {
    let (account, pages) = account_with_pages();
    let mut source = Source::new();
    source.put(&account);
    assert!(is_marked(&source.point(0)));
    pages.iter().for_each(|page| source.put(page));
    assert!(!is_marked(&source.point(MINUTE_MS)));

    // The actor stays the same, and a new command knows it only from the index.
    source.restart();
    source.remove(key_of(&pages[0]));
    assert!(is_marked(&source.point(MINUTE_MS)));
    source.restart();
    assert!(is_marked(&source.point(HOUR_MS)));
    let mark = json!({"type": "account", "key": "events", "stream": "1", "number": 1, "outcome": "accepted"});
    source.put(&json!({"type": PAGE_TYPES[1], "key": key_of(&pages[0]), "deleted": true, "received": [mark]}));
    assert!(
        is_marked(&source.point(MINUTE_MS)),
        "a deleted page has a line"
    );

    let mut resending = account;
    let send = json!({"type": PAGE_TYPES[1], "key": key_of(&pages[0]), "number": 1, "made_ms": 1, "call": null});
    (resending["stream"], resending["sends"]) = (json!("1"), json!([send]));
    source.put(&resending);
    assert!(
        !is_marked(&source.point(MINUTE_MS)),
        "its outbox has the page"
    );
    source.assert_all_restore();
}

#[test]
fn a_point_that_lacks_a_page_and_a_mark_is_not_intact() {
    let (account, pages) = account_with_pages();
    let mut source = Source::new();
    pages
        .iter()
        .chain([&account])
        .for_each(|line| source.put(line));
    let mut points = vec![source.point(0)];
    source.remove(key_of(&pages[0]));
    points.extend([source.point(MINUTE_MS), source.point(MINUTE_MS)]);
    source.put(&pages[0]);
    points.push(source.point(MINUTE_MS));
    // Release 0.2.19 has set no mark.
    for point in &mut points {
        Arc::make_mut(point).marks.clear();
        source
            .backend
            .lock()
            .files
            .insert(point.path(MANIFEST), point.encode());
    }

    source.restart();
    let catalog = source.catalog();
    let results = verify_all(&source.repository, &catalog, &mut |_| ()).expect("results");
    for ((point, damage), is_intact) in results.into_iter().zip([true, false, false, true]) {
        let error = source.read(&catalog, &point).err();
        for reason in [damage, error] {
            assert_eq!(reason.is_none(), is_intact);
            assert!(reason.is_none_or(|reason| reason.contains("account 'events' lacks pages")));
        }
    }
}
