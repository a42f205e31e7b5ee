//! Compares the serialized types of an actor type with a file that the application has checked in.
//!
//! ```text
//!   cart.put.item: string, required       a call, and an argument
//!   cart state.lines.item.note: option    the state; also `event`, `key TABLE`, `row TABLE`,
//!                                         `input JOB` and `reply METHOD`
//!   cart version state: 2                 a schema version, unless it is 0
//!   cart table orders: table              a name; also `job JOB`
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use crate::gen_server::actor_type::ActorType;
use crate::gen_server::{GenServer, states};
use crate::stored::shapes::{self, Shape, Shapes};

/// The first line of a file.
const HEADER: &str =
    "# The stored types of an actor type. `testing::assert_compatible` writes this file.";
/// The ends of the lines, by [`Shape::is_required`].
const ENDS: [(Option<bool>, &str); 3] = [
    (Some(true), ", required"),
    (None, ", perhaps required"),
    (Some(false), ""),
];

/// The lines of a file: the shapes by their paths, which are joined with dots.
type Lines = BTreeMap<String, Shape>;

/// Checks that this release and the one that wrote `file` can read each other's values. Give each
/// actor type a file of its own, and check it in.
///
/// ```no_run
/// # fn test<Wallet: statekeeper::ActorType>() {
/// statekeeper::testing::assert_compatible::<Wallet>("tests/types/wallet.txt");
/// # }
/// ```
///
/// The file has the type's name, calls, replies, state, events, tables and jobs, down to their
/// fields and variants. A `GenServer` that is written by hand names its [events](GenServer::EVENTS)
/// and [replies](GenServer::REPLIES) itself. The check does not see into a type with serde's
/// `flatten`, `tag` or `untagged`, and it takes an `alias` for a field or a variant of its own.
///
/// # Panics
/// - A change is incompatible: something was removed or renamed, has another type, or is new and
///   has no default. The message says what to write, and the file stays as it is.
/// - The file is missing, or lacks a compatible change. It is then written, so the next run passes.
#[track_caller]
pub fn assert_compatible<A: ActorType>(file: impl AsRef<Path>) {
    ReleaseTypes::of::<A::Actor>().check(file.as_ref());
}

/// The types of one actor type in this release.
struct ReleaseTypes {
    name: &'static str,
    dropped: &'static [&'static str],
    roots: Vec<RootType>,
}

/// One type, such as that of the state.
struct RootType {
    /// The beginning of its paths.
    path: String,
    role: RootRole,
    shapes: Shapes,
}

enum RootRole {
    /// The names of a table and of a job, which have no shapes.
    Table,
    Job,
    Calls,
    Reply,
    /// The input of a job.
    Input,
    /// The key of a table. It has the version of the state, and no migration.
    Key(Versioning),
    Versioned(Versioning),
}

struct Versioning {
    /// The path of the version's line.
    path: String,
    version: u32,
    has_migration: bool,
    /// The code that an error advises for the next version, and for its migration.
    next: String,
    migration: &'static str,
}

impl ReleaseTypes {
    fn of<G: GenServer>() -> Self {
        let name = G::NAME;
        let mut roots = Vec::new();
        let mut add = |path: &str, role, shapes| {
            let path = format!("{name}{path}");
            roots.push(RootType { path, role, shapes });
        };
        let raise = format!("`const VERSION: u32 = {};`", G::VERSION.saturating_add(1));
        let versioning = |path: &str, version, has_migration, next, migration| Versioning {
            path: format!("{name} version {path}"),
            version,
            has_migration,
            next,
            migration,
        };
        add("", RootRole::Calls, shapes::of::<G::Call>());
        let has_migration = states::<G>().has_migration();
        let role = RootRole::Versioned(versioning(
            "state",
            G::VERSION,
            has_migration,
            raise.clone(),
            " with `fn migrate`",
        ));
        add(" state", role, shapes::of::<G::State>());
        if let Some(events) = G::EVENTS {
            let next = events.version.saturating_add(1);
            let next = format!("{raise} and `const EVENT_VERSION: u32 = {next};`");
            let has_migration = (events.has_migration)();
            let role = RootRole::Versioned(versioning(
                "event",
                events.version,
                has_migration,
                next,
                " with `fn migrate_event`",
            ));
            add(" event", role, (events.shapes)());
        }
        for table in G::TABLES {
            let name = table.name();
            let [key, row] = table.shapes();
            let next = format!(
                "{raise} and the table's `.version({}, ..)`",
                table.version.saturating_add(1)
            );
            let role = RootRole::Versioned(versioning(
                &format!("row {name}"),
                table.version,
                true,
                next,
                "",
            ));
            add(&format!(" table {name}"), RootRole::Table, Shapes::new());
            add(
                &format!(" key {name}"),
                RootRole::Key(versioning("state", G::VERSION, false, raise.clone(), "")),
                key,
            );
            add(&format!(" row {name}"), role, row);
        }
        for job in G::JOBS {
            let name = job.spec.name;
            add(&format!(" job {name}"), RootRole::Job, Shapes::new());
            add(
                &format!(" input {name}"),
                RootRole::Input,
                (job.spec.shapes)(),
            );
        }
        for reply in G::REPLIES {
            add(
                &format!(" reply {}", reply.call),
                RootRole::Reply,
                (reply.shapes)(),
            );
        }
        let dropped = G::DROPPED;
        Self {
            name,
            dropped,
            roots,
        }
    }

    #[track_caller]
    fn check(&self, file: &Path) {
        let name = self.name;
        let shown = file.display();
        let recorded = match fs::read_to_string(file) {
            Ok(text) => parse(&text).unwrap_or_else(|line| {
                panic!(
                    "{shown} has the malformed line '{line}'; restore the file, or name another one"
                )
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Lines::new(),
            Err(error) => panic!("{shown} cannot be read: {error}"),
        };
        let now: Lines = self.roots.iter().flat_map(RootType::lines).collect();
        let breaks = self.incompatibilities(&recorded, &now);
        assert!(
            breaks.is_empty(),
            "'{name}' is incompatible with {shown}:\n  {}\nDelete a line, or the file, only once nothing that is stored and no old node uses it.",
            breaks.join("\n  ")
        );
        if recorded == now {
            return;
        }
        let created = file.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(file, format(&now)));
        // Release 0.2.19 wrote only these lines. Its file passes, and gets the others if it can.
        let is_early = |root: &&RootType| {
            matches!(root.role, RootRole::Calls | RootRole::Table | RootRole::Job)
        };
        if recorded
            == self
                .roots
                .iter()
                .filter(is_early)
                .flat_map(RootType::lines)
                .collect()
        {
            return;
        }
        match written {
            Ok(()) => panic!(
                "{shown} lacked types of '{name}', and has them now; check it in, and run the test again"
            ),
            Err(error) => panic!("{shown} lacks types of '{name}', and cannot be written: {error}"),
        }
    }

    /// Each change that one of the two releases cannot read, with advice.
    fn incompatibilities(&self, before: &Lines, now: &Lines) -> Vec<String> {
        if let Some(first) = before.keys().next()
            && !before.contains_key(self.name)
        {
            return vec![format!(
                "{first} is gone; keep its stored name: `name = \"{first}\"`"
            )];
        }
        let gone = before.iter().filter(|(path, _)| !now.contains_key(*path));
        let names = gone.filter_map(|(path, shape)| {
            let name = path.strip_prefix(&format!("{} {} ", self.name, shape.kind))?;
            let advice = match &*shape.kind {
                "job" => format!("a renamed job keeps its stored name: `name = \"{name}\"`"),
                "table" if !self.dropped.contains(&name) => format!(
                    "keep its stored name with `Table::new(\"{name}\")`, or write {}",
                    self.dropping(name)
                ),
                _ => return None,
            };
            Some(format!("{path} is gone; {advice}"))
        });
        let changes = self
            .roots
            .iter()
            .flat_map(|root| self.changes(root, before, now));
        names.chain(changes).collect()
    }

    /// The incompatible changes of one type. What lies below such a change is not listed.
    fn changes(&self, root: &RootType, before: &Lines, now: &Lines) -> Vec<String> {
        let mut is_raised = false;
        if let RootRole::Versioned(versioning) | RootRole::Key(versioning) = &root.role {
            let recorded = before
                .get(&versioning.path)
                .and_then(|line| line.kind.parse().ok());
            let recorded: u32 = recorded.unwrap_or(0);
            if versioning.version < recorded && matches!(root.role, RootRole::Versioned(_)) {
                return vec![format!(
                    "{} was {recorded}, and must not fall",
                    versioning.path
                )];
            }
            is_raised = versioning.version > recorded;
            if is_raised && versioning.has_migration {
                return Vec::new();
            }
        }
        if !before.contains_key(&root.path) {
            return Vec::new();
        }
        let is_below = |path: &&String| {
            let rest = path.strip_prefix(&root.path);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let kind = |lines: &Lines, path: &str| lines.get(path).map(|shape| shape.kind.clone());
        let is_parent_kept = |path: &&String| {
            let mut parents = path.rmatch_indices('.').map(|(at, _)| &path[..at]);
            parents.all(|parent| kind(before, parent) == kind(now, parent))
        };
        let added = now.keys().filter(|path| !before.contains_key(*path));
        let paths = before
            .keys()
            .chain(added)
            .filter(is_below)
            .filter(is_parent_kept);
        let check = |path: &String| {
            let (parent, name) = path.rsplit_once('.').unwrap_or(("", path));
            let change = PathChange {
                role: &root.role,
                path,
                name,
                is_variant: kind(before, parent).is_some_and(|kind| kind == "enum"),
                is_raised,
                dropped_sibling: self.dropped.iter().copied().find(|name| {
                    let sibling = format!("{parent}.{name}");
                    let is_gone = before.contains_key(&sibling) && !now.contains_key(&sibling);
                    is_gone && !is_raised && !matches!(root.role, RootRole::Reply)
                }),
            };
            let problem = match (before.get(path), now.get(path)) {
                (Some(old), None) => self.removal(&change, old),
                (old, Some(new)) => self.addition_or_change(&change, old, new),
                (None, None) => None,
            };
            Some(format!("{path} {}", problem?))
        };
        paths.filter_map(check).collect()
    }

    fn removal(&self, change: &PathChange<'_>, old: &Shape) -> Option<String> {
        let name = change.name;
        let rename = format!("if it is renamed, write `#[serde(rename = \"{name}\")]`");
        let is_dropped = self.dropped.contains(&name) || matches!(change.role, RootRole::Reply);
        let otherwise = if change.is_variant {
            "otherwise delete its lines from the file".to_owned()
        } else if old.is_required == Some(true) {
            "otherwise first deploy a release that gives it `#[serde(default)]`".to_owned()
        } else if is_dropped {
            return None;
        } else {
            format!("otherwise write {}", self.dropping(name))
        };
        Some(format!("is gone; {rename}; {otherwise}"))
    }

    fn addition_or_change(
        &self,
        change: &PathChange<'_>,
        old: Option<&Shape>,
        new: &Shape,
    ) -> Option<String> {
        Some(match (old, change.role) {
            (Some(old), role) if old.kind != new.kind => {
                let advice = match role {
                    RootRole::Versioned(Versioning { next, migration, .. }) => format!("write {next}{migration}"),
                    RootRole::Calls | RootRole::Reply => "add a method or a field instead".to_owned(),
                    _ => "keep it, and add a table or a job with the new type".to_owned(),
                };
                format!("was {}, and is {}; {advice}", old.kind, new.kind)
            }
            (Some(old), _) if old.is_required == Some(true) || old == new => return None,
            (None, RootRole::Versioned(Versioning { next, .. }) | RootRole::Key(Versioning { next, .. }))
                if change.is_variant && !change.is_raised => {
                format!("is a new variant, which old nodes cannot read; write {next}")
            }
            (None, _) if !change.is_variant && self.dropped.contains(&change.name) => {
                "is new, but old nodes would remove it, since `DROPPED` has its name; choose another".to_owned()
            }
            (None, _) if new.is_required == Some(false) && let Some(old) = change.dropped_sibling => {
                format!("is new beside the dropped `{old}`, which old nodes take for a rename; add it in a later release")
            }
            _ => match new.is_required {
                Some(true) => "is required now; give it `#[serde(default)]`".to_owned(),
                Some(false) => return None,
                None => format!(
                    "may be required now; if it has a default, write this line into the file: {}",
                    line(change.path, new)
                ),
            },
        })
    }

    /// The constant that also drops this name.
    fn dropping(&self, name: &str) -> String {
        format!(
            "`const DROPPED: &[&str] = &{:?};`",
            [self.dropped, &[name]].concat()
        )
    }
}

/// A path at which the two releases may differ.
struct PathChange<'a> {
    role: &'a RootRole,
    path: &'a str,
    /// The last name of the path.
    name: &'a str,
    is_variant: bool,
    /// Whether the schema version of its type has risen.
    is_raised: bool,
    /// A field of the same struct that this release drops, while old nodes still read it.
    dropped_sibling: Option<&'a str>,
}

impl RootType {
    fn lines(&self) -> Lines {
        let word = |path: &String, kind: String| {
            let is_required = Some(false);
            (path.clone(), Shape { kind, is_required })
        };
        let own = match &self.role {
            RootRole::Table => Some(word(&self.path, "table".to_owned())),
            RootRole::Job => Some(word(&self.path, "job".to_owned())),
            RootRole::Versioned(Versioning { path, version, .. }) if *version > 0 => {
                Some(word(path, version.to_string()))
            }
            _ => None,
        };
        let shapes = self.shapes.iter().map(|(path, shape)| {
            let path = [std::slice::from_ref(&self.path), path].concat().join(".");
            (path, shape.clone())
        });
        shapes.chain(own).collect()
    }
}

fn format(shapes: &Lines) -> String {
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
fn parse(text: &str) -> Result<Lines, &str> {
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
