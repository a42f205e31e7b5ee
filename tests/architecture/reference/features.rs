//! `docs/reference/features.md` against `Cargo.toml`.

use super::{Facts, assert_same, plain, read, rows, spans};

const PAGE: &str = "docs/reference/features.md";

#[test]
fn each_cargo_feature_has_a_row_with_the_features_that_it_enables() {
    let manifest = read("Cargo.toml");
    let section = manifest.split("\n[").find(|it| it.starts_with("features]"));
    let lines = section.expect("the features").lines();
    let mut code = Facts::new();
    for (name, list) in lines.filter_map(|line| line.split_once(" = [")) {
        let list = list.split('"').skip(1).step_by(2);
        let features = Vec::from_iter(list.filter(|it| !it.contains([':', '/'])));
        code.insert(name.to_owned(), features.join(", "));
    }
    let page = read(PAGE);
    let table = rows(&page).into_iter();
    let mut table: Facts = table.map(|row| (plain(&row[0]), plain(&row[1]))).collect();
    let defaults = page.lines().find(|line| line.starts_with("The default"));
    let defaults = Vec::from_iter(spans(defaults.expect("the default features")));
    table.insert("default".to_owned(), defaults.join(", "));
    assert_same(PAGE, &table, &code);
}

/// A program with an allocator of its own does not compile with that feature.
#[test]
fn no_other_feature_installs_mimalloc() {
    let manifest = read("Cargo.toml");
    assert!(!manifest.contains("\"mimalloc\"") && !manifest.contains("\"mimalloc/"));
}
