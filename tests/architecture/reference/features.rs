//! `docs/reference/features.md` against `Cargo.toml`.

use std::collections::BTreeMap;

use super::{Facts, assert_same, plain, read, rows};

const PAGE: &str = "docs/reference/features.md";

/// Each feature, and the other features of this crate that it enables.
type Features<'a> = BTreeMap<&'a str, Vec<&'a str>>;

fn enables(features: &Features<'_>, from: &str, wanted: &str) -> bool {
    let mut next = features[from].iter();
    next.any(|it| *it == wanted || enables(features, it, wanted))
}

#[test]
fn each_cargo_feature_has_a_row_with_the_features_that_it_enables() {
    let manifest = read("Cargo.toml");
    let section = manifest.split("\n[").find(|it| it.starts_with("features]"));
    let lines = section.expect("the features").lines();
    let mut features = Features::new();
    for (name, list) in lines.filter_map(|line| line.split_once(" = [")) {
        let list = list.split('"').skip(1).step_by(2);
        features.insert(name, list.filter(|it| !it.contains([':', '/'])).collect());
    }
    let mut code = Facts::new();
    for (name, list) in features.iter().filter(|(name, _)| **name != "default") {
        let defaults = &features["default"];
        let default = match defaults.iter().find(|it| enables(&features, it, name)) {
            _ if defaults.contains(name) => "yes".to_owned(),
            Some(parent) => format!("through {parent}"),
            None => "no".to_owned(),
        };
        code.insert(name.to_string(), format!("{default} | {}", list.join(", ")));
    }
    let table = rows(&read(PAGE)).into_iter();
    let table = table.map(|row| (plain(&row[0]), plain(&row[1..3].join(" | "))));
    assert_same(PAGE, &table.collect(), &code);
}

/// A program with an allocator of its own does not compile with that feature.
#[test]
fn no_other_feature_installs_mimalloc() {
    let manifest = read("Cargo.toml");
    assert!(!manifest.contains("\"mimalloc\"") && !manifest.contains("\"mimalloc/"));
}
