//! Compares the calls of an actor type with a file that the application has checked in.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use crate::gen_server::GenServer;
use crate::gen_server::actor_type::ActorType;

use super::shapes::{self, Shape};

/// The first line of a file.
const HEADER: &str =
    "# The stored calls of an actor type. `testing::assert_compatible` writes this file.";
/// The ends of the lines, by [`Shape::is_required`].
const ENDS: [(Option<bool>, &str); 3] = [
    (Some(true), ", required"),
    (None, ", perhaps required"),
    (Some(false), ""),
];

/// The shapes by their paths, which are joined with dots.
type Shapes = BTreeMap<String, Shape>;

/// Checks that this release and the one that wrote `file` can read each other's calls. Give each
/// actor type a file of its own, and check it in.
///
/// ```no_run
/// # fn test<Wallet: statekeeper::ActorType>() {
/// statekeeper::testing::assert_compatible::<Wallet>("tests/calls/wallet.txt");
/// # }
/// ```
///
/// The file has the name of the type, the names of its jobs and tables, and each call with its
/// arguments, down to their fields and variants. It does not cover replies, states, rows, events or
/// the inputs of jobs. Nor does it see into a type with serde's `flatten`, `tag` or `untagged`, and
/// it takes an `alias` for a field or a variant of its own.
///
/// # Panics
/// - A change is incompatible: something was removed or renamed, has another type, or is new and
///   has no default. The file stays as it is. To accept the change, delete the file.
/// - The file is missing, or lacks a compatible change. It is then written, so the next run passes.
#[track_caller]
pub fn assert_compatible<A: ActorType>(file: impl AsRef<Path>) {
    let (file, now) = (file.as_ref(), shapes_of::<A::Actor>());
    let (name, shown) = (A::Actor::NAME, file.display());
    let recorded = match fs::read_to_string(file) {
        Ok(text) => parse(&text).unwrap_or_else(|line| {
            panic!("{shown} has the malformed line '{line}'; restore the file, or name another one")
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Shapes::new(),
        Err(error) => panic!("{shown} cannot be read: {error}"),
    };
    let breaks = incompatibilities(&recorded, &now);
    assert!(
        breaks.is_empty(),
        "the calls of '{name}' are incompatible with {shown}:\n  {}\nDelete a line, or the file, only once no stored timer or send and no old node uses it.",
        breaks.join("\n  ")
    );
    if recorded != now {
        let created = file.parent().map_or(Ok(()), fs::create_dir_all);
        match created.and_then(|()| fs::write(file, format(&now))) {
            Ok(()) => panic!(
                "{shown} lacked calls of '{name}', and has them now; check it in, and run the test again"
            ),
            Err(error) => panic!("{shown} lacks calls of '{name}', and cannot be written: {error}"),
        }
    }
}

fn shapes_of<G: GenServer>() -> Shapes {
    let name = [G::NAME.to_owned()];
    let calls = shapes::of::<G::Call>().into_iter();
    let calls = calls.map(|(path, shape)| ([&name[..], &path].concat().join("."), shape));
    let jobs = G::JOBS.iter().map(|job| ("job", job.spec.name));
    let tables = G::TABLES.iter().map(|table| ("table", table.name()));
    let named = jobs.chain(tables).map(|(kind, name)| {
        let shape = Shape {
            kind: kind.to_owned(),
            is_required: Some(false),
        };
        (format!("{} {kind} {name}", G::NAME), shape)
    });
    calls.chain(named).collect()
}

/// Each change that one of the two releases cannot read, with advice. What lies below such a change
/// is not listed.
fn incompatibilities(before: &Shapes, now: &Shapes) -> Vec<String> {
    let is_parent_kept = |path: &str| {
        let mut parents = path.rmatch_indices('.').map(|(at, _)| &path[..at]);
        parents.all(|it| before.get(it).map(|it| &it.kind) == now.get(it).map(|it| &it.kind))
    };
    let added = now.keys().filter(|path| !before.contains_key(*path));
    let paths = before
        .keys()
        .chain(added)
        .filter(|path| is_parent_kept(path));
    let check = |path: &String| {
        let problem = match (before.get(path), now.get(path)) {
            (Some(old), None) if old.kind == "job" => {
                "is gone; a renamed job keeps its stored name with the option `name`".to_owned()
            }
            (Some(old), None) if old.kind == "table" => {
                "is gone; under another name a table is empty, so copy its rows first".to_owned()
            }
            (Some(_), None) => "is gone; keep a stored name with `#[serde(rename = \"..\")]`, or delete its lines from the file".to_owned(),
            (Some(old), Some(new)) if old.kind != new.kind => {
                format!(
                    "was {}, and is {}; add a method or an argument instead",
                    old.kind, new.kind
                )
            }
            (Some(old), Some(new)) if old.is_required == Some(true) || old == new => return None,
            (_, Some(new)) if new.is_required == Some(true) => "is required now; give it `#[serde(default)]`".to_owned(),
            (_, Some(new)) if new.is_required.is_none() => {
                format!("may be required now; if it has a default, write this line into the file: {}", line(path, new))
            }
            _ => return None,
        };
        Some(format!("{path} {problem}"))
    };
    paths.filter_map(check).collect()
}

fn format(shapes: &Shapes) -> String {
    let lines = shapes.iter().map(|(path, shape)| line(path, shape) + "\n");
    format!("{HEADER}\n{}", String::from_iter(lines))
}

fn line(path: &str, shape: &Shape) -> String {
    let ends = ENDS.iter().filter(|it| it.0 == shape.is_required);
    format!(
        "{path}: {}{}",
        shape.kind,
        String::from_iter(ends.map(|it| it.1))
    )
}

/// The error is a line that [`format()`] has not written.
fn parse(text: &str) -> Result<Shapes, &str> {
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with("# "));
    let shapes = lines.map(|line| {
        let (path, shape) = line.rsplit_once(": ").ok_or(line)?;
        let split = |(is_required, end)| Some((shape.strip_suffix(end)?.to_owned(), is_required));
        let (kind, is_required) = ENDS.into_iter().find_map(split).ok_or(line)?;
        Ok((path.to_owned(), Shape { kind, is_required }))
    });
    shapes.collect()
}
