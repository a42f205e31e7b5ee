//! Compares the tables of the reference pages in `docs/` with the code, in both directions.

mod commands;
mod configuration;
mod constants;
mod error_codes;
mod features;
mod limits;
mod metrics;
mod troubleshooting;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The cells of a table row.
type Row = Vec<String>;

/// What a table says or should say, by the name of each row.
type Facts = BTreeMap<String, String>;

fn read(path: &str) -> String {
    let full = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(full).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn parse(path: &str) -> syn::File {
    syn::parse_file(&read(path)).expect("it compiles")
}

/// The Rust source below a directory, without tests and comments.
fn source(dir: &str) -> String {
    let mut text = String::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).expect(dir) {
        let entry = entry.expect("an entry");
        let path = format!("{dir}/{}", entry.file_name().display());
        if path.contains("tests") {
            continue;
        } else if entry.path().is_dir() {
            text += &source(&path);
        } else if path.ends_with(".rs") {
            let file = read(&path);
            let lines = file.lines().take_while(|line| *line != "mod tests {");
            for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
                text.extend([line, "\n"]);
            }
        }
    }
    text
}

/// The rows of all tables in a text, without their headers.
fn rows(text: &str) -> Vec<Row> {
    let mut rows = Vec::new();
    for line in text.lines().filter(|line| line.starts_with('|')) {
        if line.starts_with("| ---") {
            rows.pop();
            continue;
        }
        let line = line.replace("\\|", "\0");
        let cells = line.split_terminator('|').skip(1);
        rows.push(cells.map(|it| it.trim().replace('\0', "|")).collect());
    }
    assert!(!rows.is_empty(), "no table in: {text}");
    rows
}

/// The rows below one `##` heading of a page.
fn rows_under(page: &str, heading: &str) -> Vec<Row> {
    let (text, heading) = (read(page), format!("{heading}\n"));
    let section = text.split("\n## ").find(|it| it.starts_with(&heading));
    rows(section.unwrap_or_else(|| panic!("{page} lacks the heading {heading}")))
}

/// The parts of a cell that are in code font.
fn spans(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

fn plain(cell: &str) -> String {
    cell.replace('`', "")
}

/// Names without further facts.
fn names<T: ToString>(names: impl IntoIterator<Item = T>) -> Facts {
    let fact = |name: T| (name.to_string(), String::new());
    names.into_iter().map(fact).collect()
}

/// Fails with the rows that must be added, removed or changed.
#[track_caller]
fn assert_same(page: &str, table: &Facts, code: &Facts) {
    let mut changes = Vec::new();
    for (name, wanted) in code {
        match table.get(name) {
            None => changes.push(format!("add a row for '{name}' {wanted}")),
            Some(has) if has != wanted => {
                changes.push(format!(
                    "change the row '{name}' from '{has}' to '{wanted}'"
                ));
            }
            Some(_) => {}
        }
    }
    let unknown = table.keys().filter(|name| !code.contains_key(*name));
    changes.extend(unknown.map(|name| format!("remove or rename the row '{name}'")));
    assert!(changes.is_empty(), "in {page}:\n{}", changes.join("\n"));
}

/// Runs the binary with an empty home directory, and without this process's variables.
fn run(arguments: &[&str]) -> Output {
    let home = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_statekeeper"));
    command.args(arguments).env_clear().env("HOME", home.path());
    command.stdin(Stdio::null()).output().expect("it runs")
}

fn help() -> String {
    String::from_utf8(run(&["--help"]).stdout).expect("text")
}
