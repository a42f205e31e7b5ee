//! The comparison of an actor type with a file.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::panic::catch_unwind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use statekeeper::ActorType;
use statekeeper::testing::assert_compatible;

/// Defines a release whose type `Offer` has these fields, and whose actor has these methods.
macro_rules! release {
    ($name:ident, { $($fields:tt)* }, $($methods:tt)*) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize)]
            #[allow(dead_code)]
            pub(super) struct Offer { $($fields)* }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Auction;

            #[statekeeper::actor(name = "auction")]
            impl Auction { $($methods)* }
        }
    };
}

/// A type of each kind, some of which accept only certain texts, and a recursive one.
#[derive(Serialize, Deserialize)]
enum Nested {
    List(Vec<Self>),
    Pair(jiff::civil::Date, IpAddr),
    Map { of: BTreeMap<String, Option<u8>> },
    End,
}

release!(first, { day: jiff::civil::Date, price: u64 },
    fn bid(&mut self, _offer: Offer, _count: u32) {}
    fn close(&mut self, _why: Nested) {}
);
release!(compatible, { day: jiff::civil::Date, price: u64, note: Option<String> },
    #[serde(rename = "bid")]
    fn offer(&mut self, _offer: Offer, #[serde(rename = "count")] _pieces: u32, #[serde(default)] _tip: u8) {}
    fn close(&mut self, _why: Nested) {}
    fn open(&mut self, _required: u8) {}
);
release!(incompatible, { day: jiff::civil::Date, cost: u64 },
    fn bid(&mut self, _offer: Offer, _count: String, _tip: u8) {}
    fn end(&mut self, _why: Nested) {}
);

/// A type of which no value can be invented.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Only,
}

release!(tagged, {}, fn bid(&mut self, _how: Tagged) {});
release!(
    tipped,
    {},
    fn bid(&mut self, _how: Tagged, #[serde(default)] _tip: u8) {}
);

/// The message with which the check fails.
fn failure<A: ActorType>(file: &Path) -> Option<String> {
    let panic = catch_unwind(|| assert_compatible::<A>(file)).err()?;
    Some(*panic.downcast().expect("a text"))
}

/// The file of the first release, in a new directory.
fn recorded() -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("calls/auction.txt");
    assert!(failure::<first::Auction>(&file).is_some_and(|it| it.contains("check it in")));
    (dir, file)
}

#[test]
fn the_first_run_records_each_call_down_to_its_fields() {
    let (_dir, file) = recorded();
    assert_eq!(failure::<first::Auction>(&file), None);
    let text = fs::read_to_string(file).expect("the file");
    let lines = Vec::from_iter(
        text.lines()
            .skip(1)
            .map(|it| it.trim_start_matches("auction")),
    );
    let expected = [
        ": enum",
        " reply bid: unit",
        " reply close: unit",
        " state: unit",
        ".bid: struct",
        ".bid.count: u32, required",
        ".bid.offer: struct, required",
        ".bid.offer.day: string, required",
        ".bid.offer.price: u64, required",
        ".close: struct",
        ".close.why: enum, required",
        ".close.why.End: unit",
        ".close.why.List: list",
        ".close.why.List.item: enum",
        ".close.why.Map: struct",
        ".close.why.Map.of: map, required",
        ".close.why.Map.of.key: string",
        ".close.why.Map.of.value: option",
        ".close.why.Map.of.value.some: u8",
        ".close.why.Pair: tuple2",
        ".close.why.Pair.0: string",
        ".close.why.Pair.1: string",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn a_compatible_change_is_recorded_and_cannot_be_taken_back_unnoticed() {
    let (_dir, file) = recorded();
    let added = failure::<compatible::Auction>(&file).expect("the file is outdated");
    assert!(added.contains("check it in"), "{added}");
    assert_eq!(failure::<compatible::Auction>(&file), None);
    let removed = failure::<first::Auction>(&file).expect("a method is gone");
    assert!(removed.contains("auction.open is gone"), "{removed}");
}

#[test]
fn each_incompatible_change_is_named_and_the_file_stays() {
    let (_dir, file) = recorded();
    let before = fs::read(&file).expect("the file");
    let text = failure::<incompatible::Auction>(&file).expect("it is incompatible");
    let named = text
        .lines()
        .filter_map(|it| it.strip_prefix("  auction.")?.split(';').next());
    let expected = [
        "bid.count was u32, and is string",
        "bid.offer.price is gone",
        "close is gone",
        "bid.offer.cost is required now",
        "bid.tip is required now",
    ];
    assert_eq!(Vec::from_iter(named), expected, "{text}");
    assert_eq!(fs::read(&file).expect("the file"), before);
}

#[test]
fn a_foreign_file_is_not_overwritten() {
    let (_dir, file) = recorded();
    fs::write(&file, "my notes\n").expect("the file");
    assert!(failure::<first::Auction>(&file).is_some_and(|it| it.contains("malformed line")));
    assert_eq!(fs::read_to_string(file).expect("the file"), "my notes\n");
}

#[test]
fn a_default_that_cannot_be_seen_is_confirmed_with_the_line_that_the_message_gives() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("auction.txt");
    assert!(failure::<tagged::Auction>(&file).is_some());
    let text = failure::<tipped::Auction>(&file).expect("it cannot tell");
    let line = text.lines().find_map(|it| it.split_once("into the file: "));
    let recorded = fs::read_to_string(&file).expect("the file");
    fs::write(&file, recorded + line.expect("the advice").1).expect("the file");
    assert_eq!(failure::<tipped::Auction>(&file), None);
}

/// Defines a release that has `Item` in its state, its rows, its events and a reply.
macro_rules! stored {
    ($name:ident, $key:ty, { $($item:tt)* } $(, $($constants:tt)*)?) => {
        mod $name {
            use statekeeper::{Retention, Table};

            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) $($item)*

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Shelf(Vec<Item>);

            const ITEMS: Table<$key, Item> = Table::new("items");

            #[statekeeper::actor(name = "shelf", tables(ITEMS), event = Item)]
            impl Shelf {
                const RETENTION: Retention = Retention::UNLIMITED;
                $($($constants)*)?

                fn take(&mut self) -> Option<Item> {
                    self.0.pop()
                }
            }
        }
    };
}

stored!(shelf, String, {
    struct Item {
        zip: String,
        email: Option<String>,
    }
});
stored!(renamed, u64, {
    struct Item {
        zip: u32,
        mail: Option<String>,
    }
});
stored!(
    dropping,
    String,
    {
        struct Item {
            zip: String,
        }
    },
    const DROPPED: &[&str] = &["email"];
);
stored!(
    swapping,
    String,
    {
        struct Item {
            zip: String,
            mail: Option<String>,
        }
    },
    const DROPPED: &[&str] = &["email"];
);
stored!(one_variant, String, {
    enum Item {
        Book,
    }
});
stored!(
    two_variants,
    String,
    {
        enum Item {
            Book,
            Film,
        }
    },
    const VERSION: u32 = 1;
);

#[test]
fn a_change_of_a_stored_type_is_named_with_the_line_to_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("shelf.txt");
    assert!(failure::<shelf::Shelf>(&file).is_some());
    let text = failure::<renamed::Shelf>(&file).expect("it is incompatible");
    for wanted in [
        r#"shelf state.item.email is gone; if it is renamed, write `#[serde(rename = "email")]`; otherwise write `const DROPPED: &[&str] = &["email"];`"#,
        "shelf state.item.zip was string, and is u32; write `const VERSION: u32 = 1;` with `fn migrate`",
        "shelf event.zip was string, and is u32; write `const VERSION: u32 = 1;` and `const EVENT_VERSION",
        "shelf row items.email is gone",
        "shelf key items was string, and is u64",
        "shelf reply take.some.zip was string, and is u32",
    ] {
        assert!(text.contains(wanted), "{wanted} in {text}");
    }
    let swapped = failure::<swapping::Shelf>(&file).expect("old nodes would see a rename");
    assert!(
        swapped.contains("state.item.mail is new beside the dropped `email`"),
        "{swapped}"
    );
    let dropped = failure::<dropping::Shelf>(&file).expect("the file is outdated");
    assert!(dropped.contains("check it in"), "{dropped}");
}

#[test]
fn a_new_variant_needs_the_version_of_each_type_that_has_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("shelf.txt");
    assert!(failure::<one_variant::Shelf>(&file).is_some());
    let text = failure::<two_variants::Shelf>(&file).expect("it is incompatible");
    let named = text
        .lines()
        .filter_map(|line| line.split_once(" is a new variant"));
    let named: Vec<_> = named.map(|(path, _)| path.trim()).collect();
    assert_eq!(named, ["shelf event.Film", "shelf row items.Film"]);
}

#[test]
fn a_file_of_the_previous_release_passes_and_gets_the_other_types() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("shelf.txt");
    let earlier =
        "# The stored calls.\nshelf: enum\nshelf table items: table\nshelf.take: struct\n";
    fs::write(&file, earlier).expect("the file");
    assert_eq!(failure::<shelf::Shelf>(&file), None);
    assert!(failure::<renamed::Shelf>(&file).is_some_and(|text| text.contains("state.item.zip")));
}
