//! `backup list`, `backup verify` and `backup export`. They need no node, and only read the
//! repository.

use std::collections::BTreeSet;
use std::io::{self, Write};

use crate::inspect::Listing;
use serde::Serialize;

use super::repository::{
    self, Catalog, ChosenPoint, NO_POINT, PointChoice, PointLevel, PointMark, PointReader,
    Repository, format_time,
};
use crate::backup::export::output::Output;
use crate::backup::export::pending::PendingFile;
use crate::backup::progress::Progress;
use crate::backup::progress::counted_actors;
use crate::host::signals::Signals;
use crate::node::admin::commands::reply::Format;
use crate::node::admin::text::output::{print_result, warn};
use crate::node::admin::text::table::{Column, joined};
use crate::node::admin::text::units;
use crate::util::blocking::run_blocking;

/// Stands in the trailer of the export of an incomplete point.
const UNAVAILABLE: &str = "the actors that were unavailable at its restore point";

const COLUMNS: [Column<ListedPoint>; 8] = [
    ("ID", |point| point.id.clone()),
    ("TIME", |point| point.time.clone()),
    ("CLUSTER", |point| point.cluster.clone()),
    ("LEVEL", |point| point.level.to_string()),
    ("ACTORS", |point| point.actors.to_string()),
    ("SIZE", |point| units::bytes(point.bytes)),
    ("MARKS", |point| joined(&point.marks)),
    ("DAMAGE", |point| point.damage.clone().unwrap_or_default()),
];

/// An item of `backup list --json`. Scripts read these fields.
#[derive(Serialize)]
struct ListedPoint {
    id: String,
    time: String,
    cluster: String,
    level: PointLevel,
    parent: Option<String>,
    /// Archived pages count too.
    actors: u64,
    /// The size without its ancestors.
    bytes: u64,
    pause_ms: u64,
    marks: Vec<PointMark>,
    /// Why the point's chain is broken, as far as the names and sizes of the files show.
    damage: Option<String>,
}

pub(super) fn list(repository: &Repository, format: Format) -> Result<(), String> {
    let catalog = repository.catalog()?;
    warn_of_unreadable(&catalog);
    if catalog.points.is_empty() && catalog.unreadable.is_empty() {
        warn(NO_POINT);
    }
    let points = catalog.points.iter().map(|point| ListedPoint {
        id: point.id.clone(),
        time: format_time(point.time_ms),
        cluster: format!("{:016x}", point.cluster),
        level: point.level,
        parent: point.parent.clone(),
        actors: point.actors,
        bytes: point.bytes(),
        pause_ms: point.pause_ms,
        marks: point.marks.clone(),
        damage: catalog.damage(point),
    });
    print_result(&format.list(&Listing::of(points.collect()), &COLUMNS))
}

pub(super) fn verify(repository: &Repository, choice: &PointChoice) -> Result<(), String> {
    let (point, reader) = open(repository, choice)?;
    let mut progress = Progress::of("verified");
    reader.verify(&mut |actor| progress.add(actor))?;
    let actors = counted_actors(point.manifest.actors);
    let done = format!("point {} is intact, with {actors}", point.manifest.id);
    match point.skips_damage {
        true => Err(format!("{done}, but a newer one is damaged; see --all")),
        false => print_result(&[done]),
    }
}

pub(super) fn verify_all(repository: &Repository) -> Result<(), String> {
    let catalog = repository.catalog()?;
    warn_of_unreadable(&catalog);
    let mut progress = Progress::of("verified");
    let points = repository::verify_all(repository, &catalog, &mut |actor| progress.add(actor))?;
    let count = points.len() + catalog.unreadable.len();
    let mut intact = 0;
    for (point, damage) in points {
        match damage {
            Some(damage) => warn(&format!("point {}: {damage}", point.id)),
            None => intact += 1,
        }
    }
    let done = format!("{intact} of {count} points are intact");
    match count {
        0 => Err(NO_POINT.to_owned()),
        _ if intact == count => print_result(&[done]),
        _ => Err(format!(
            "only {done}; 'backup create --full' writes a point that needs no earlier one, and \
             the damaged points stay until they expire"
        )),
    }
}

pub(super) async fn export(
    repository: &Repository,
    choice: &PointChoice,
    file: &str,
) -> Result<(), String> {
    let (point, reader) = open(repository, choice)?;
    if file == "-" {
        let written = write_lines(&point, &reader, io::stdout());
        return written.map_err(|reason| format!("the export is not whole: {reason}"));
    }
    let actors = counted_actors(point.manifest.actors);
    let done = format!("exported {actors} of point {} to {file}", point.manifest.id);
    let mut signals = Signals::new().map_err(|error| error.to_string())?;
    // This future owns the temporary file, so that a signal removes the file.
    let write_file = async {
        let pending = PendingFile::new(file.into())?;
        let writer = pending.writer()?;
        run_blocking(move || write_lines(&point, &reader, writer)).await?;
        pending.finish().map_err(|error| error.to_string())
    };
    let written = tokio::select! {
        written = write_file => written,
        signal = signals.any() => std::process::exit(signal.code()),
    };
    written.map_err(|reason| format!("{file} was not written: {reason}"))?;
    print_result(&[done])
}

fn write_lines(point: &ChosenPoint, reader: &PointReader, to: impl Write) -> Result<(), String> {
    let mut output = Output::new(to, None);
    reader.read(&|_, _| true, &mut |actor| output.push(actor))?;
    let is_incomplete = point.manifest.marks.contains(&PointMark::Incomplete);
    let missing = BTreeSet::from_iter(is_incomplete.then(|| UNAVAILABLE.to_owned()));
    output.finish(missing).map(drop)
}

pub(super) fn open(
    repository: &Repository,
    choice: &PointChoice,
) -> Result<(ChosenPoint, PointReader), String> {
    let catalog = repository.catalog()?;
    let point = catalog.choose(choice)?;
    point.warnings.iter().for_each(|warning| warn(warning));
    let reader = PointReader::open(repository, &catalog, &point.manifest)?;
    Ok((point, reader))
}

fn warn_of_unreadable(catalog: &Catalog) {
    for point in &catalog.unreadable {
        warn(&format!("point {}: {}", point.id, point.reason));
    }
}
