//! The conventions of `docs/internals/CONTRIBUTING.md`: vocabulary, comments, and the place of unit
//! tests.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{PROTOCOL, code, root, sources};

/// Words that must not be in the name of a type or a file, each with the standard term.
const RETIRED: [(&str, &str); 24] = [
    ("blank", "tombstone"),
    ("books", "pending requests"),
    ("census", "key scan"),
    ("circle", "deadlock or cycle"),
    ("condemned", "quarantined"),
    ("cut", "checkpoint or partition"),
    ("detour", "relay"),
    ("dice", "RNG"),
    ("folder", "store or directory"),
    ("greeting", "hello"),
    ("healing", "repair"),
    ("inquiry", "key recovery"),
    ("life", "incarnation"),
    ("mail", "sends"),
    ("note", "manifest"),
    ("obituary", "death notice"),
    ("part", "shard"),
    ("patience", "timeout"),
    ("rest", "passivation"),
    ("ring", "dedup window"),
    ("room", "capacity or headroom"),
    ("server", "actor"),
    ("sure", "durable"),
    ("wish", "desired view"),
];

/// The names that may contain a retired word: the public ones, and those of network servers.
const EXEMPT: [&str; 7] = [
    "GenServer",
    "gen_server",
    "LocalServer",
    "HttpServer",
    "http_server",
    "NodeServer",
    "ServerHello",
];

/// The names that several modules may give a type: each state machine has its inputs, effects and
/// messages, and both types called `Answer` are public.
const SHARED: [&str; 5] = ["Answer", "Effect", "Error", "Input", "Msg"];

/// All Rust files with their text. The paths are relative to the crate.
fn all_sources() -> Vec<(PathBuf, String)> {
    let dirs = ["src", "crates", "tests", "benches", "examples"];
    let paths = dirs.iter().flat_map(|dir| sources(&root().join(dir)));
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a source file");
        (path.strip_prefix(root()).expect("ours").to_owned(), text)
    };
    paths.map(read).collect()
}

/// Whether a file is in the source of one of the crates.
fn is_shipped(path: &Path) -> bool {
    ["src", PROTOCOL, "crates/macros/src"]
        .iter()
        .any(|dir| path.starts_with(dir))
}

/// The types that the crates define outside of its tests, each with its files.
fn types() -> BTreeMap<String, Vec<PathBuf>> {
    let mut types = BTreeMap::<String, Vec<PathBuf>>::new();
    let paths = all_sources().into_iter().map(|(path, _)| path);
    for path in paths.filter(|it| is_shipped(it) && !it.to_string_lossy().contains("tests")) {
        for (_, line) in code(&root().join(&path)) {
            let mut words = line.split(' ').skip_while(|word| word.starts_with("pub"));
            if let (Some("struct" | "enum" | "trait" | "type"), Some(name)) =
                (words.next(), words.next())
            {
                let name = name
                    .chars()
                    .take_while(char::is_ascii_alphanumeric)
                    .collect();
                types.entry(name).or_default().push(path.clone());
            }
        }
    }
    assert!(types.contains_key("Node"), "the types are found");
    types
}

#[test]
fn no_type_or_file_has_a_retired_word_in_its_name() {
    let files = all_sources().into_iter().filter(|it| is_shipped(&it.0));
    let files = files.map(|(path, _)| path.display().to_string());
    let types = types().into_keys().filter(|name| name != "Server");
    for name in types.chain(files) {
        let checked = EXEMPT.iter().fold(name.clone(), |it, x| it.replace(x, ""));
        let spaced = checked
            .chars()
            .flat_map(|c| [c.is_uppercase().then_some(' '), Some(c)]);
        let spaced = spaced.flatten().collect::<String>().to_lowercase();
        for word in spaced.split([' ', '_', '/', '.']) {
            let is_it = |retired| word == retired || word.strip_suffix('s') == Some(retired);
            if let Some((_, term)) = RETIRED.iter().find(|(retired, _)| is_it(*retired)) {
                panic!("{name}: write '{term}' instead of '{word}'");
            }
        }
    }
}

#[test]
fn each_type_has_a_name_of_its_own() {
    let mut types = types();
    types.retain(|name, files| files.len() > 1 && !SHARED.contains(&name.as_str()));
    assert!(types.is_empty(), "rename one of each: {types:#?}");
}

#[test]
fn the_node_leaves_the_blocking_pool_of_tokio_to_the_application() {
    let mut users = sources(&root().join("src"));
    users.retain(|path| {
        let is_call = |line: &str| line.contains("task::spawn_blocking") && !line.contains("warn!");
        !path.starts_with(root().join("src/testing"))
            && code(path).iter().any(|(_, line)| is_call(line))
    });
    assert!(users.is_empty(), "use util/blocking.rs: {users:#?}");
}

#[test]
fn comments_wrap_at_100_columns() {
    let mut wide = Vec::new();
    for (path, text) in all_sources() {
        for (number, line) in (1..).zip(text.lines()) {
            let Some(comment) = line.trim_start().strip_prefix("//") else {
                continue;
            };
            let is_table = comment.trim_start_matches(['/', '!', ' ']).starts_with('|');
            if line.chars().count() > 100 && !is_table {
                wide.push(format!("{}:{number}", path.display()));
            }
        }
    }
    assert!(wide.is_empty(), "too wide: {wide:#?}");
}

#[test]
fn the_files_that_comments_and_docs_name_exist() {
    let mut texts = all_sources();
    let files: Vec<PathBuf> = texts.iter().map(|(path, _)| path.clone()).collect();
    let mut unread = vec![root().join("docs")];
    while let Some(path) = unread.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(&path).expect("a folder of the manual");
            unread.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if path.extension().is_some_and(|it| it == "md") {
            texts.push((path.clone(), fs::read_to_string(path).expect("a page")));
        }
    }
    let mut missing = Vec::new();
    for (path, text) in &texts {
        let is_path = |name: &&str| {
            name.chars()
                .all(|c| c.is_ascii_lowercase() || "_/.".contains(c))
        };
        let names = text
            .split('`')
            .filter(|name| name.ends_with(".rs"))
            .filter(is_path);
        let names = names.filter(|name| !files.iter().any(|file| file.ends_with(name)));
        missing.extend(names.map(|name| format!("{}: {name}", path.display())));
    }
    assert!(missing.is_empty(), "no such files: {missing:#?}");
}

#[test]
fn unit_tests_end_their_file_or_are_the_tests_module_of_their_folder() {
    for (path, text) in all_sources().iter().filter(|(path, _)| is_shipped(path)) {
        let shown = path.display().to_string();
        assert!(!shown.ends_with("_tests.rs"), "{shown}");
        assert!(
            path.ends_with("mod.rs") || !text.contains("mod tests;"),
            "{shown}"
        );
        let is_in_tests = shown.contains("/tests");
        let product = text.split("mod tests {").next().unwrap_or_default();
        assert!(is_in_tests || !product.contains("#[test]"), "{shown}");
    }
}

#[test]
fn no_unit_test_is_ignored_since_only_cargo_test_runs_them() {
    for (path, text) in all_sources().iter().filter(|(path, _)| is_shipped(path)) {
        assert!(!text.contains("#[ignore"), "{}", path.display());
    }
}

#[test]
fn no_file_of_tests_is_much_longer_than_600_lines() {
    let is_long = |(path, text): &(PathBuf, String)| {
        let tests = match path.to_string_lossy().contains("tests") {
            true => text,
            false => text.split_once("mod tests {").unwrap_or_default().1,
        };
        tests.lines().count() > 630
    };
    let long = all_sources().into_iter().filter(is_long);
    let long = Vec::from_iter(long.map(|(path, _)| path));
    assert!(long.is_empty(), "split by subject: {long:?}");
}
