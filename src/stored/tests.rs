//! Each case stores JSON as a node would, and reads and writes it with another release's type.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::decoder::{Decoded, Decoder, NoMigration, ReadPurpose, SecondRead, StoredValue};
use super::departures;
use super::merge::{ThreeVersions, merge};
use crate::encoding::origin::ValueOrigin;
use crate::encoding::{self, Conversions};

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(default)]
struct Line {
    count: u32,
}

#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<Line>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bought: Vec<Line>,
    #[serde(skip_serializing_if = "HashMap::is_empty")]
    named: HashMap<String, Line>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gift: Option<Line>,
}

fn stored(origin: ValueOrigin, value: &Value) -> Vec<u8> {
    origin.marked_copy(&encoding::write(value).unwrap())
}

fn decode<T>(origin: ValueOrigin, value: &Value, purpose: ReadPurpose) -> Result<Decoded<T>, String>
where
    T: Serialize + DeserializeOwned,
{
    let stored = stored(origin, value);
    let stored = StoredValue::parse(&stored)?;
    Decoder::new(&["dropped"]).convert(stored, purpose, stored.fallback())
}

/// Edits a stored value as a handler would, and returns the value that is then stored.
fn edited<T>(value: &Value, edit: impl FnOnce(&mut T)) -> Result<Value, String>
where
    T: Serialize + DeserializeOwned,
{
    let mut decoded = decode::<T>(ValueOrigin::Own, value, ReadPurpose::Edit)?;
    edit(&mut decoded.value);
    let mut new = encoding::write_state(0, &decoded.value).unwrap().to_vec();
    if let Some(rewritten) = decoded.rewritten {
        let known = &rewritten.known;
        let stored = rewritten.to_store();
        let versions = ThreeVersions {
            stored,
            known,
            new: &new,
        };
        let mut departed = Vec::new();
        let merged = merge(
            versions,
            &|new| encoding::read::<T>(new).is_ok(),
            &mut departed,
        )?;
        departures::check(&departed, &[known], &[&new])?;
        new = merged;
    }
    assert_eq!(ValueOrigin::split(&new).0, ValueOrigin::Own);
    encoding::read(&new)
}

fn refusal<T: Serialize + DeserializeOwned>(value: &Value) -> String {
    let decoded = decode::<T>(ValueOrigin::Own, value, ReadPurpose::Edit);
    decoded.err().expect("it is unreadable")
}

fn line(count: u32, note: &str) -> Value {
    json!({"count": count, "note": note})
}

#[test]
fn unknown_fields_stay_with_their_struct_unless_they_are_dropped() {
    let before =
        json!({"new": 1, "dropped": 2, "gift": line(1, "a"), "named": {"x": line(2, "b")}});
    let after = edited(&before, |cart: &mut Cart| {
        cart.gift = Some(Line { count: 5 });
        cart.named.insert("x".to_owned(), Line { count: 6 });
        cart.named.insert("y".to_owned(), Line { count: 7 });
    });
    let named = json!({"x": line(6, "b"), "y": {"count": 7}});
    assert_eq!(
        after,
        Ok(json!({"new": 1, "gift": line(5, "a"), "named": named}))
    );
}

#[test]
fn unchanged_items_keep_their_fields_and_removed_ones_take_them_along() {
    let before = json!({"lines": [line(1, "a"), line(2, "b")], "gift": line(3, "c")});
    let reordered = edited(&before, |cart: &mut Cart| {
        cart.lines.push(Line { count: 9 });
        cart.lines.reverse();
    });
    let lines = json!([{"count": 9}, line(2, "b"), line(1, "a")]);
    assert_eq!(reordered.unwrap()["lines"], lines);
    let removed = edited(&before, |cart: &mut Cart| {
        cart.lines.remove(0);
        cart.gift = None;
    });
    assert_eq!(removed, Ok(json!({"lines": [line(2, "b")]})));
}

#[test]
fn a_write_waits_if_a_field_has_no_certain_place() {
    let lines = json!([line(1, "a"), line(1, "b"), line(2, "c")]);
    let before = json!({"lines": lines, "gift": line(3, "d"), "named": {"x": line(4, "e")}});
    let edits: [fn(&mut Cart); 7] = [
        |cart| cart.bought.extend(cart.gift.replace(Line { count: 9 })),
        |cart| {
            std::mem::swap(
                cart.gift.as_mut().unwrap(),
                cart.named.get_mut("x").unwrap(),
            )
        },
        |cart| cart.lines[2].count += 1,
        |cart| _ = cart.lines.remove(0),
        |cart| cart.bought = std::mem::take(&mut cart.lines),
        |cart| cart.bought.extend(cart.gift.take()),
        |cart| cart.named = [("y".to_owned(), Line { count: 5 })].into(),
    ];
    for edit in edits {
        let reason = edited(&before, edit).unwrap_err();
        assert!(reason.contains("the field `note`"), "{reason}");
    }
}

#[test]
fn a_struct_that_looks_replaced_inherits_no_field() {
    type Loans = BTreeMap<String, Loan>;
    #[derive(Serialize, Deserialize)]
    struct Loan {
        book: u8,
        reader: u8,
        weeks: u8,
    }
    let loans = |weeks| json!({"current": {"book": 1, "reader": 1, "weeks": weeks, "paid": true}});
    let store = |book, reader, weeks| {
        edited(&loans(2), |loans: &mut Loans| {
            loans.insert(
                "current".to_owned(),
                Loan {
                    book,
                    reader,
                    weeks,
                },
            );
        })
    };
    assert_eq!(store(1, 1, 4), Ok(loans(4)));
    assert!(store(2, 2, 2).unwrap_err().contains("the field `paid`"));
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Order {
    Open {
        #[serde(flatten)]
        line: Line,
    },
    Paid {
        cents: u64,
    },
    Returned {
        count: u32,
    },
}

#[test]
fn fields_are_kept_inside_tag_and_flatten_and_stay_out_of_another_variant() {
    let before = json!({"kind": "Open", "count": 1, "note": "a"});
    let line = Line { count: 2 };
    let after = edited(&before, |order| *order = Order::Open { line });
    assert_eq!(after, Ok(json!({"kind": "Open", "count": 2, "note": "a"})));
    assert!(edited(&before, |order| *order = Order::Paid { cents: 5 }).is_err());
}

#[derive(Debug, Serialize, Deserialize)]
enum Status {
    Open,
    Closed,
}

#[derive(Debug, Serialize, Deserialize)]
struct Titled<T> {
    title: T,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "of")]
enum Adjacent {
    Open(Line),
    Closed(Line),
}

#[test]
fn a_changed_tag_is_told_from_a_changed_field() {
    let before = json!({"kind": "Open", "count": 1, "note": "a"});
    assert!(edited(&before, |order| *order = Order::Returned { count: 1 }).is_err());
    let before = json!({"kind": "Open", "of": line(1, "a")});
    assert!(
        edited(&before, |order| *order =
            Adjacent::Closed(Line { count: 1 }))
        .is_err()
    );
    let before = json!({"title": "Open", "note": "a"});
    let after = Ok(json!({"title": "Closed", "note": "a"}));
    assert_eq!(
        edited(&before, |it: &mut Titled<String>| it.title =
            "Closed".into()),
        after
    );
    assert_eq!(
        edited(&before, |it: &mut Titled<Status>| it.title = Status::Closed),
        after
    );
}

#[test]
fn the_order_of_a_set_is_no_change() {
    let lists = json!([[1, 1, 2], [3, 4], [5, 5, 6], [7, 8]]);
    let players = json!([{"title": (0..20).collect::<Vec<_>>(), "level": 3}]);
    for _ in 0..20 {
        assert!(edited(&lists, |_: &mut HashSet<Vec<u8>>| {}).is_ok());
        let after = edited(&players, |players: &mut Vec<Titled<HashSet<u8>>>| {
            players[0].title = players[0].title.iter().copied().collect();
        });
        assert_eq!(after.unwrap()[0]["level"], 3);
    }
}

#[test]
fn a_key_with_an_unknown_field_is_unreadable() {
    let read = |notes: &[&'static str]| {
        #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
        struct Key {
            count: u32,
            note: &'static str,
        }
        let seats: BTreeMap<_, _> = notes
            .iter()
            .map(|note| (Key { count: 1, note }, 0))
            .collect();
        let stored = encoding::write_state(0, &seats).unwrap();
        let decoder = Decoder::<BTreeMap<Line, u8>>::new(&[]);
        decoder
            .decode(StoredValue::parse(&stored)?, ReadPurpose::Edit)
            .map(drop)
    };
    assert!(read(&["a"]).is_err_and(|why| why.contains("`note`")));
    assert!(read(&["a", "b"]).is_err());
}

#[derive(Debug, Serialize, Deserialize)]
struct Account {
    #[serde(alias = "owner")]
    profile: Profile,
}

#[test]
fn a_field_is_checked_under_its_alias() {
    let reason = refusal::<Account>(&json!({"owner": {"email": "a"}}));
    assert!(reason.contains("looks like a rename"), "{reason}");
    let after = edited(
        &json!({"owner": {"mail": "a", "new": 1}}),
        |_: &mut Account| {},
    );
    assert_eq!(after, Ok(json!({"profile": {"mail": "a", "new": 1}})));
}

#[test]
fn a_second_read_finds_a_permutation() {
    let second_read = |migrate| {
        let decoder = Decoder::<Vec<(u8, u8)>> {
            version: 1,
            migrate,
            ..Decoder::new(&[])
        };
        let stored = stored(ValueOrigin::Own, &json!((0..50).collect::<Vec<_>>()));
        let decoded = decoder.decode(StoredValue::parse(&stored).unwrap(), ReadPurpose::Edit);
        decoded.unwrap().rewritten.unwrap().second_read
    };
    let shuffled = second_read(|_, old| {
        Ok(old
            .read::<HashSet<u8>>()?
            .into_iter()
            .map(|it| (it, 0))
            .collect())
    });
    let numbered =
        second_read(|_, old| Ok(old.read::<HashSet<u8>>()?.into_iter().zip(100..).collect()));
    assert!(shuffled == SecondRead::Reordered && numbered == SecondRead::Different);
}

#[derive(Debug, Serialize, Deserialize)]
struct Profile {
    #[serde(alias = "e_mail")]
    mail: Option<String>,
}

#[test]
fn a_rename_is_unreadable_until_the_program_explains_it() {
    let reason = refusal::<Vec<Profile>>(&json!([{"email": "a"}]));
    assert!(reason.contains(r#"#[serde(rename = "email")]"#), "{reason}");
    let explained = json!({"ann": {"e_mail": "a", "new": 1}, "bob": {"dropped": "b"}});
    let after = edited(&explained, |_: &mut BTreeMap<String, Profile>| {});
    let expected = json!({"ann": {"mail": "a", "new": 1}, "bob": {"mail": null}});
    assert_eq!(after, Ok(expected));
}

#[test]
fn a_field_that_is_skipped_while_it_is_empty_is_not_unknown() {
    let after = edited(&json!({"gift": null, "lines": []}), |_: &mut Cart| {});
    assert_eq!(after, Ok(json!({})));
}

#[test]
fn what_serde_would_round_or_merge_is_unreadable() {
    assert!(refusal::<Vec<f32>>(&json!([0.1])).contains("rounded"));
    assert!(refusal::<Vec<f64>>(&json!([u64::MAX - 1])).contains("rounded"));
    assert!(refusal::<BTreeSet<u8>>(&json!([1, 2, 1])).contains("duplicates"));
    let set = json!([line(2, "a"), line(1, "b")]);
    assert!(refusal::<BTreeSet<Line>>(&set).contains("`note`"));
    assert!(refusal::<f32>(&json!(0.123_456_789_012)).contains("rounded"));
    let exact = edited(&json!([0.5, 3]), |_: &mut Vec<f32>| {});
    assert_eq!(exact, Ok(json!([0.5, 3.0])));
}

#[test]
fn the_origin_of_a_value_decides_about_its_conversion() {
    let read = |origin, text: &str| {
        let decoded =
            decode::<BTreeMap<String, u32>>(origin, &json!({"zip": text}), ReadPurpose::Edit);
        decoded.ok().map(|decoded| decoded.value["zip"])
    };
    let both = |origin| [read(origin, "1234"), read(origin, "01234")];
    assert_eq!(both(ValueOrigin::Own), [None, None]);
    assert_eq!(both(ValueOrigin::Unmarked), [Some(1234), None]);
    assert_eq!(both(ValueOrigin::Outside), [Some(1234), Some(1234)]);
}

#[test]
fn an_unmarked_value_opens_as_before_and_is_rewritten_only_without_a_loss() {
    let rewritten = |value| {
        let decoded = decode::<Profile>(ValueOrigin::Unmarked, &value, ReadPurpose::Edit).unwrap();
        decoded.rewritten.map(|it| (it.complete, it.is_outdated))
    };
    assert_eq!(rewritten(json!({"email": "a"})), Some((None, false)));
    assert_eq!(rewritten(json!({"mail": "a"})), Some((None, true)));
}

#[test]
fn a_call_waits_for_a_release_that_knows_its_arguments() {
    let decoder = Decoder::<Line>::new(&["dropped"]);
    let is_run = |origin, call| decoder.consume(&stored(origin, &call)).is_ok();
    assert!(!is_run(ValueOrigin::Own, line(1, "a")) && is_run(ValueOrigin::Unmarked, line(1, "a")));
    assert!(is_run(
        ValueOrigin::Own,
        json!({"count": 1, "note": null, "dropped": 2})
    ));
}

#[test]
fn only_a_migration_of_the_program_explains_a_loss() {
    let decoder = |migrate| Decoder::<Profile> {
        version: 1,
        migrate,
        ..Decoder::new(&[])
    };
    let renamed = stored(ValueOrigin::Own, &json!({"email": "a"}));
    let is_read = |migrate| {
        let stored = StoredValue::parse(&renamed).unwrap();
        decoder(migrate).decode(stored, ReadPurpose::Edit).is_ok()
    };
    assert!(!is_read(|_, _| Err(NoMigration.into())) && is_read(|_, stored| stored.read()));
    let later = encoding::join_state(2, &renamed).unwrap();
    let reason = decoder(|_, stored| stored.read())
        .read_unchecked(&later)
        .unwrap_err();
    assert!(reason.contains("a later release"), "{reason}");
}

#[derive(Serialize, Deserialize)]
struct Ticket {
    #[serde(default = "rand::random")]
    id: u64,
    tags: HashMap<u8, u8>,
    #[serde(default)]
    seat: u8,
}

#[test]
fn a_random_default_is_nondeterministic_and_the_order_of_a_map_is_not() {
    let tags: BTreeMap<u8, u8> = (0..50).map(|tag| (tag, tag)).collect();
    let read = |ticket: &dyn erased_serde::Serialize| {
        let stored = encoding::write_state(0, &ticket).unwrap();
        let decoder = Decoder::<Ticket>::new(&[]);
        let decoded = decoder.decode_entry(StoredValue::parse(&stored)?, ReadPurpose::Show);
        decoded.map(drop)
    };
    #[derive(Serialize)]
    struct Earlier<'a> {
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<u64>,
        tags: &'a BTreeMap<u8, u8>,
    }
    let earlier = |id| Earlier { id, tags: &tags };
    assert_eq!(read(&earlier(Some(7))), Ok(()));
    assert!(read(&earlier(None)).is_err_and(|why| why.contains("at each read")));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_bytes_make_a_read_panic(content in proptest::collection::vec(any::<u8>(), 0..24)) {
        for header in [&[][..], &[0xde, 0, 1, 0xa1], &[0xc1], &[0xc2]] {
            if let Ok(stored) = StoredValue::parse(&[header, &content].concat()) {
                _ = Decoder::<Cart>::new(&[]).convert(stored, ReadPurpose::Edit, Conversions::All);
            }
        }
    }
}
