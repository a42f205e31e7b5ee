//! The rules of `docs/internals/ARCHITECTURE.md` that a compiler does not check: imports point
//! down, the protocol stays pure, and rules and invariants are documented.

mod conventions;
mod manual;
mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::UseTree;
use syn::visit::Visit;

/// The modules from the bottom to the top. A file may import from its own module and from those
/// listed before it.
const LAYERS: [&str; 34] = [
    "allocator",
    "util",
    "log",
    "storage",
    "error",
    "supervisor",
    "config",
    "info",
    "vitals",
    "inspect",
    "http_stats",
    "lenient",
    "encoding",
    "round_trip",
    "stored",
    "call",
    "trace",
    "saved",
    "crash_file",
    "gen_server",
    "untyped",
    "guardian",
    "wire",
    "host",
    "net",
    "runtime",
    "node",
    "erlang",
    "http",
    "testing",
    "backup",
    "app",
    "guide",
    "lib",
];

/// Names that would make the protocol impure or nondeterministic.
const BANNED: [&str; 10] = [
    "Instant",
    "SystemTime",
    "std::time",
    "rand::",
    "tokio",
    "ractor",
    "tracing",
    "HashMap",
    "HashSet",
    "std::net",
];

/// What begins the unit tests at the end of a file.
const UNIT_TESTS: &str = "#[cfg(test)]\nmod tests {";

/// The source of the protocol, and its checks.
const PROTOCOL: &str = "crates/protocol/src";
const PROTOCOL_CHECKS: &str = "crates/checks/tests";

/// The root of the workspace.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a source directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// The lines of code of a file: no comments, and no tests.
fn code(path: &Path) -> Vec<(usize, String)> {
    let text = fs::read_to_string(path).expect("a source file");
    let product = text.split(UNIT_TESTS).next();
    product
        .unwrap_or_default()
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(i, line)| (i + 1, line.to_owned()))
        .collect()
}

fn module_of(root: &Path, path: &Path) -> String {
    let relative = path.strip_prefix(root).expect("below src");
    let first = relative
        .components()
        .next()
        .expect("a name")
        .as_os_str()
        .to_string_lossy();
    first.trim_end_matches(".rs").to_owned()
}

#[test]
fn imports_point_down() {
    let root = root().join("src");
    let rank = |module: &str| LAYERS.iter().position(|layer| *layer == module);
    let mut wrong = Vec::new();
    for path in sources(&root) {
        let module = module_of(&root, &path);
        // The binary cannot name `crate::` of the library at all, and unit tests may use any layer.
        let relative = path.strip_prefix(&root).expect("below src");
        if module == "bin" || relative.iter().any(|name| name == "tests") {
            continue;
        }
        let own = rank(&module).unwrap_or_else(|| panic!("{module} has no layer: give it one"));
        for (number, line) in code(&path) {
            let Some(at) = line.find("crate::") else {
                continue;
            };
            let used: String = line[at + 7..]
                .chars()
                .take_while(|c| c.is_alphanumeric() || *c == '_')
                .collect();
            if let Some(layer) = rank(&used)
                && layer > own
            {
                wrong.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "imports that point up:\n{}",
        wrong.join("\n")
    );
}

/// All paths in the product's part of a file: of imports, and inline.
#[derive(Default)]
struct Paths(Vec<Vec<String>>);

impl Paths {
    fn of(path: &Path) -> Self {
        let text = fs::read_to_string(path).expect("a source file");
        let mut paths = Self::default();
        paths.visit_file(&syn::parse_file(&text).expect("it compiles"));
        paths
    }

    fn import(&mut self, before: &[String], tree: &UseTree) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.import(&with(&path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|it| self.import(before, it)),
            UseTree::Name(name) => self.0.push(with(&name.ident)),
            UseTree::Rename(rename) => self.0.push(with(&rename.ident)),
            UseTree::Glob(_) => self.0.push([before, &["*".to_owned()]].concat()),
        }
    }
}

impl<'a> Visit<'a> for Paths {
    fn visit_item_mod(&mut self, module: &'a syn::ItemMod) {
        let is_test = |attribute: &syn::Attribute| {
            attribute.path().is_ident("cfg")
                && attribute
                    .parse_args::<syn::Ident>()
                    .is_ok_and(|it| it == "test")
        };
        if !module.attrs.iter().any(is_test) {
            syn::visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_use(&mut self, import: &'a syn::ItemUse) {
        self.import(&[], &import.tree);
    }

    fn visit_path(&mut self, path: &'a syn::Path) {
        // A path of one segment is usually a variable, and never the use of a module.
        if path.segments.len() > 1 {
            let names = path.segments.iter().map(|it| it.ident.to_string());
            self.0.push(names.collect());
        }
        syn::visit::visit_path(self, path);
    }
}

/// The modules of a crate, and which others each of them names.
type Imports = BTreeMap<Vec<String>, BTreeSet<Vec<String>>>;

fn uses(root: &Path, main: &str) -> Imports {
    let relative = |path: &Path| path.strip_prefix(root).expect("below it").to_owned();
    let is_test = |path: &PathBuf| relative(path).to_string_lossy().contains("tests");
    let files = sources(root)
        .into_iter()
        .filter(|path| !is_test(path) && !path.starts_with(root.join("bin")));
    let module = |path: &Path| -> Vec<String> {
        let relative = relative(path).with_extension("");
        let names = relative
            .iter()
            .map(|name| name.to_string_lossy().into_owned());
        names.filter(|name| name != "mod" && name != main).collect()
    };
    let files: BTreeMap<Vec<String>, PathBuf> = files.map(|path| (module(&path), path)).collect();
    let resolve = |own: &Vec<String>, path: Vec<String>| {
        let mut at = own.clone();
        let mut path = path.into_iter().peekable();
        if path.next_if(|name| name == "crate").is_some() {
            at.clear();
        }
        while let Some(up) = path.next_if(|name| name == "super" || name == "self") {
            if up == "super" {
                at.pop();
            }
        }
        // `pub(crate)` and `pub(super)` name nothing.
        // `crate::protocol` is another crate, and no item of the root.
        path.peek()
            .filter(|name| *name != "protocol" || !at.is_empty())?;
        for name in path {
            let next = [&at[..], &[name]].concat();
            if !files.contains_key(&next) {
                break;
            }
            at = next;
        }
        (at != *own).then_some(at)
    };
    let uses = |(own, file): (&Vec<String>, &PathBuf)| {
        let used = Paths::of(file).0.into_iter();
        (
            own.clone(),
            used.filter_map(|path| resolve(own, path)).collect(),
        )
    };
    files.iter().map(uses).collect()
}

/// To understand a file, a reader needs only the files below it.
#[test]
fn imports_have_no_cycle() {
    for (dir, main) in [
        ("src", "lib"),
        (PROTOCOL, "lib"),
        ("src/bin/statekeeper", "main"),
        ("benches", "main"),
    ] {
        let files = uses(&root().join(dir), main);
        assert!(files.len() > 2, "there are modules");
        assert_acyclic(between_siblings(&files));
        assert_acyclic(files);
    }
}

/// The same imports, with each folder as one module among its siblings. The folders of `runtime/`
/// are exempt: each has state below `shared.rs`, and a driver above it.
fn between_siblings(files: &Imports) -> Imports {
    let mut siblings = Imports::new();
    for (own, used) in files
        .iter()
        .flat_map(|(own, all)| all.iter().map(move |it| (own, it)))
    {
        if let Some(at) = own.iter().zip(used).position(|(a, b)| a != b) {
            siblings
                .entry(own[..=at].to_vec())
                .or_default()
                .insert(used[..=at].to_vec());
        }
    }
    siblings.retain(|own, _| own.len() != 2 || own[0] != "runtime");
    siblings
}

fn assert_acyclic(mut left: Imports) {
    while !left.is_empty() {
        let names: BTreeSet<Vec<String>> = left.keys().cloned().collect();
        let all_used: BTreeSet<Vec<String>> = left.values().flatten().cloned().collect();
        left.retain(|own, used| all_used.contains(own) && !used.is_disjoint(&names));
        let cycle = left
            .iter()
            .map(|(own, used)| (own.join("/"), used & &names));
        assert!(
            left.len() < names.len(),
            "a cycle: {:?}",
            Vec::from_iter(cycle)
        );
    }
}

#[test]
fn the_binary_and_the_examples_use_the_api_alone() {
    let root = root();
    for path in ["src/bin", "examples"]
        .iter()
        .flat_map(|dir| sources(&root.join(dir)))
    {
        let uses = |(_, line): &(usize, String)| line.contains("statekeeper::protocol");
        assert!(!code(&path).iter().any(uses), "{}", path.display());
    }
}

#[test]
fn the_protocol_is_pure() {
    let root = root().join(PROTOCOL);
    let mut wrong = Vec::new();
    for path in sources(&root)
        .into_iter()
        .filter(|p| !p.ends_with("tests.rs"))
    {
        for (number, line) in code(&path) {
            // A duration is only a number, and reads no clock.
            let line = line.replace("use std::time::Duration;", "");
            if BANNED.iter().any(|word| line.contains(word)) {
                wrong.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "impure:\n{}", wrong.join("\n"));
}

/// The application's subscriber may panic. Only the macros of `log/mod.rs` contain that, and
/// `trace.rs` for its spans.
#[test]
fn the_library_logs_through_its_own_macros() {
    let root = root().join("src");
    let mut wrong = Vec::new();
    for path in sources(&root) {
        if ["bin", "app", "log", "trace"].contains(&module_of(&root, &path).as_str()) {
            continue;
        }
        let lines = code(&path).into_iter();
        let past = lines.filter(|(_, line)| line.contains("tracing::"));
        wrong.extend(past.map(|(number, line)| format!("{}:{number}: {line}", path.display())));
    }
    assert!(
        wrong.is_empty(),
        "not through `log/mod.rs`:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn every_deliberate_defect_is_planted_in_a_check() {
    let root = root();
    let is_check = |path: &PathBuf| {
        let path = path.strip_prefix(root).expect("a file of this crate");
        let path = path.to_string_lossy();
        path.contains("/tests")
    };
    let mut files = sources(&root.join(PROTOCOL_CHECKS).join("model"));
    files.extend(sources(&root.join(PROTOCOL)));
    files.extend(sources(&root.join("tests")));
    let text: String = files
        .iter()
        .map(|path| {
            let text = fs::read_to_string(path).expect("a check");
            let unit_tests = text.split_once(UNIT_TESTS).unwrap_or_default().1.to_owned();
            if is_check(path) { text } else { unit_tests }
        })
        .collect();
    let unchecked: Vec<_> = statekeeper::protocol::defect::Defect::ALL
        .iter()
        .filter(|defect| {
            let name = format!("Defect::{defect:?}");
            let end = |tail: &str| !tail.starts_with(char::is_alphanumeric);
            !text.split(&name).skip(1).any(end)
        })
        .collect();
    assert!(unchecked.is_empty(), "no check finds {unchecked:?}");
}

/// The rules that `protocol/src/lib.rs` states: the name, the subject and the file of each.
fn rules() -> Vec<(String, String, PathBuf)> {
    let root = root().join(PROTOCOL);
    let index = fs::read_to_string(root.join("lib.rs")).expect("the rules");
    let (mut rules, mut subject) = (Vec::new(), String::new());
    for line in index.lines() {
        if let Some(heading) = line.strip_prefix("//! # ") {
            subject = heading.to_lowercase();
        } else if let Some(rule) = line.strip_prefix("//! - **") {
            let (name, tail) = rule.split_once("** (`").expect("a name, and a file");
            let (file, _) = tail.split_once('`').expect("the end of the file");
            rules.push((name.to_owned(), subject.clone(), root.join(file)));
        }
    }
    rules
}

#[test]
fn each_invariant_that_is_cited_is_defined_with_rules_that_exist() {
    let root = root();
    let page = fs::read_to_string(root.join("docs/internals/ARCHITECTURE.md")).expect("the page");
    let is_label = |word: &&str| {
        matches!(
            word.as_bytes(),
            [b'I' | b'V' | b'L' | b'C' | b'D' | b'K', b'1'..=b'9']
        )
    };
    let mut cited = BTreeSet::new();
    for path in sources(&root.join(PROTOCOL_CHECKS)) {
        let text = fs::read_to_string(path).expect("a check");
        let words = text.split(|c: char| !c.is_alphanumeric());
        cited.extend(words.filter(is_label).map(str::to_owned));
    }
    assert!(cited.contains("I1"), "{cited:?}");
    let rules = rules();
    for label in cited {
        let section = page.split_once(&format!("\n### {label}: "));
        let (_, section) = section.unwrap_or_else(|| panic!("{label} is not defined"));
        let (_, kept) = section.split_once("- Rules: ").expect("its rules");
        let (kept, _) = kept.split_once(".\n- Checks: ").expect("its checks");
        for name in kept.replace("\n ", "").split(", ") {
            let exists = rules.iter().any(|(rule, ..)| rule == name);
            assert!(exists, "{label} names '{name}', which is not a rule");
        }
    }
}

#[test]
fn each_rule_names_its_file_and_each_file_its_rule() {
    let root = root().join(PROTOCOL);
    let read = |path: &Path| fs::read_to_string(path).expect("a source file");
    let header = |(name, subject, file)| (file, format!("**{name}** ({subject})."));
    let mut stated: BTreeSet<_> = rules().into_iter().map(header).collect();
    assert!(!stated.is_empty());
    for path in sources(&root) {
        for rule in read(&path)
            .lines()
            .filter_map(|line| line.strip_prefix("//! Rule: "))
        {
            let rule = (path.clone(), rule.to_owned());
            assert!(stated.remove(&rule), "lib.rs does not state {rule:?}");
        }
    }
    assert!(stated.is_empty(), "no file names {stated:?}");
}
