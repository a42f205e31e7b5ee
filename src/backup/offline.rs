//! `backup list`, `backup verify` and `backup export`. They need no node, and only read the
//! repository.

use std::collections::BTreeSet;
use std::io::{self, Write};

use crate::inspect::Listing;
use serde::Serialize;

use super::repository::{
    self, Catalog, ChosenPoint, IndexEntry, NO_POINT, PointChoice, PointLevel, PointMark,
    PointReader, Repository, format_time,
};
use super::rows::{self, ExportedRows};
use super::selection::{ActorSelection, NO_SUCH_ACTOR};
use crate::backup::export::output::Output;
use crate::backup::export::pending::PendingFile;
use crate::backup::progress::Progress;
use crate::backup::progress::counted_actors;
use crate::node::admin::commands::reply::Format;
use crate::node::admin::requests::backup::Key;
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

/// The options of `backup export`.
pub(super) struct ExportOptions {
    pub(super) file: String,
    pub(super) selection: Option<ActorSelection>,
    pub(super) writes_rows: bool,
}

pub(super) async fn export(
    repository: Repository,
    choice: PointChoice,
    options: ExportOptions,
) -> Result<(), String> {
    let (point, reader) = run_blocking(move || open(&repository, &choice)).await?;
    let mut entries = reader.index().iter();
    if options.selection.is_some() && !entries.any(|(key, entry)| options.selects(key, entry)) {
        return Err(NO_SUCH_ACTOR.to_owned());
    }
    drop(entries);
    let (file, id) = (options.file.clone(), point.manifest.id.clone());
    let counts = if file == "-" {
        let written = run_blocking(move || options.write(&point, &reader, io::stdout())).await;
        written.map_err(|reason| format!("the export is not whole: {reason}"))?
    } else {
        // This future owns the temporary file, so that a signal removes the file.
        let write_file = async {
            let pending = PendingFile::new((&file).into())?;
            let writer = pending.writer()?;
            let counts = run_blocking(move || options.write(&point, &reader, writer)).await?;
            pending.finish().map_err(|error| error.to_string())?;
            Ok::<_, String>(counts)
        };
        let counts = write_file
            .await
            .map_err(|reason| format!("{file} was not written: {reason}"))?;
        let actors = counted_actors(counts.actors);
        print_result(&[format!("exported {actors} of point {id} to {file}")])?;
        counts
    };
    match counts.gaps {
        0 => Ok(()),
        gaps => Err(format!(
            "the export lacks rows or events in {gaps} places; see the warnings above"
        )),
    }
}

impl ExportOptions {
    fn selects(&self, key: &Key, entry: &IndexEntry) -> bool {
        let mut selection = self.selection.iter();
        selection.all(|selection| selection.contains(key, Some(entry)))
    }

    fn write(
        &self,
        point: &ChosenPoint,
        reader: &PointReader,
        to: impl Write,
    ) -> Result<ExportedRows, String> {
        let select = |key: &Key, entry: &IndexEntry| self.selects(key, entry);
        if self.writes_rows {
            return rows::export(reader, &select, to);
        }
        let mut output = Output::new(to, None);
        reader.read(&select, &mut |actor| output.push(actor))?;
        let is_incomplete = point.manifest.marks.contains(&PointMark::Incomplete);
        let missing = BTreeSet::from_iter(is_incomplete.then(|| UNAVAILABLE.to_owned()));
        let actors = output.finish(missing)?.count;
        Ok(ExportedRows { actors, gaps: 0 })
    }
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
