//! `--export-stores`: an offline export from the stores of stopped nodes. It writes the export to
//! standard output, and reports on standard error what it read.
//!
//! Each argument is a data directory, a `NAME.disk`, or one directory of records. Previous and
//! set-aside stores are included. Stores of running nodes, of a later format or of different
//! clusters are refused. Warnings leave the exit code at 0, and `not damaged` is only about a log.
//!
//! Types that stay off the disk are omitted. Sends between the exported actors are consistent if
//! all members had disks, the stores are from one moment, and nothing is reported as damaged,
//! missing or outdated. In rare cases this finds a state that a cold start would lose.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use super::merge::{Merge, StoppedStore};
use crate::node::admin::requests::transfer::LOST_ACTORS;

use super::output::Output;
use crate::backup::progress::counted_actors;
use crate::log::one_line;
use crate::node::admin::text::output::{print_error, warn};

/// Runs the offline export. An error is a text for the user.
pub(crate) fn export_stores(paths: &[PathBuf]) -> Result<(), String> {
    let merge = Merge::read(paths).map_err(|why| format!("nothing was exported: {why}"))?;
    merge.stores().iter().for_each(|it| report(&describe(it)));
    for store in merge.outdated() {
        warn(&format!(
            "{} is older than the last tombstone GC, so it may revive deleted actors; to avoid that, name only the other stores",
            store.dir.display()
        ));
    }
    let absent = Vec::from_iter(merge.absent());
    if !absent.is_empty() {
        let effect = match merge.is_covered() {
            true => "may lack their last changes and newest actors".to_owned(),
            false => String::from(
                "may lack actors, and 'cluster import' needs --allow-incomplete for it; it may also have outdated states and deleted actors, so do not use --replace",
            ),
        };
        warn(&format!(
            "no current, undamaged store of these members was given: {}; the export {effect}; if you have their NAME.disk directories, name them too",
            absent.join(", ")
        ));
    }
    let mut missing = BTreeSet::from_iter(absent.into_iter().filter(|_| !merge.is_covered()));
    let mut output = Output::new(io::stdout().lock(), None);
    let written = merge.export(|actor| output.push(actor));
    let end = written
        .and_then(|lost| {
            for actor in &lost {
                warn(&format!("no store can read {actor}, so it is left out, and 'cluster import' needs --allow-incomplete"));
                missing.insert(LOST_ACTORS.to_owned());
            }
            output.finish(missing)
        })
        .map_err(|why| {
            format!(
                "the export was interrupted: {why}; no store was changed, so fix that and export again"
            )
        })?;
    let gap = match end.missing.contains(LOST_ACTORS) {
        true => format!(", but the export is incomplete: it lacks {LOST_ACTORS}"),
        false => String::new(),
    };
    report(&format!("exported {}{gap}", counted_actors(end.count)));
    Ok(())
}

fn describe(store: &StoppedStore) -> String {
    let age = |ms| (UNIX_EPOCH + Duration::from_millis(ms)).elapsed();
    let written = match store.written_ms.map(age) {
        None => "no time of a write".to_owned(),
        Some(age) => {
            let s = age.unwrap_or_default().as_secs();
            let (d, h, m) = (s / 86_400, s / 3_600 % 24, s / 60 % 60);
            format!("last written {d}d {h}h {m}m {}s ago", s % 60)
        }
    };
    let damage = match store.is_damaged {
        true => "damaged: its unreadable records are left out",
        false => "not damaged",
    };
    let (dir, records) = (store.dir.display(), store.records);
    let plural = if records == 1 { "" } else { "s" };
    format!("read {dir}: {records} record{plural}, {written}, {damage}")
}

fn report(line: &str) {
    print_error(&one_line(line));
}
