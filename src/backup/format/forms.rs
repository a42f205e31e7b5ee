//! What JSON does not show of a line's values, so that an import gives back their very bytes.
//!
//! ```text
//!   {…,"version":{"generation":3,"number":1,"forms":"twukrssd","checksum":1830212346},…}
//! ```
//! `forms` has one letter for each table, and then these for each value:
//!
//! | letter | meaning |
//! | --- | --- |
//! | `u`, `w`, `o` | a value begins, which is unmarked, written by a node, or from outside |
//! | `k`, `r` | it is the entry of a journal whose key, or whose row, a node has written |
//! | `s`, `d` | its next float has 32 bits, or 64; only in a value with one of 32 |
//!
//! If the checksum of the result differs, somebody has edited the line. A line without marks and
//! 32-bit floats has neither field. As with `line.rs`, every later release must read these.

use serde::Serialize;
use xxhash_rust::xxh3::Xxh3Default;

use crate::encoding::origin::ValueOrigin;
use crate::encoding::packed::{self, ValueHeader};
use crate::saved::SavedContent;

const SINGLE: u8 = 0xca;
const DOUBLE: u8 = 0xcb;

/// The letters of an unmarked table, and of a marked one.
const TABLES: [char; 2] = ['n', 't'];

/// The letters with which a value begins.
const ORIGINS: [(char, ValueOrigin); 3] = [
    ('u', ValueOrigin::Unmarked),
    ('w', ValueOrigin::Own),
    ('o', ValueOrigin::Outside),
];

/// The letters of the first two items of an array, if a node has written them.
const PARTS: [char; 2] = ['k', 'r'];

/// The forms of the values of one line.
#[derive(Default, Serialize)]
pub(super) struct ValueForms {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) forms: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) checksum: Option<u32>,
}

impl ValueForms {
    /// Takes the marks off the values of an actor.
    pub(super) fn take(content: &mut SavedContent) -> Self {
        let checksum = checksum(content);
        let tables = content.tables.iter();
        let mut forms: String = tables
            .map(|table| TABLES[usize::from(table.is_marked)])
            .collect();
        content.for_each_value(|value| {
            let (origin, bytes) = ValueOrigin::split(value);
            describe(origin, bytes, &mut forms);
            *value = value.slice(bytes);
        });
        if forms
            .chars()
            .all(|letter| letter == ORIGINS[0].0 || letter == TABLES[0])
        {
            return Self::default();
        }
        Self {
            forms: Some(forms),
            checksum: Some(checksum),
        }
    }

    /// Gives the values that were parsed from JSON their forms, unless they were edited.
    pub(super) fn restore(self, content: &mut SavedContent) {
        let Some(forms) = self.forms else {
            return;
        };
        let of_values = forms.trim_start_matches(TABLES);
        for (table, letter) in content.tables.iter_mut().zip(forms.chars()) {
            table.is_marked = letter == TABLES[1];
        }
        let is_origin = |letter| ORIGINS.iter().any(|(known, _)| *known == letter);
        let origins = of_values.matches(is_origin);
        let mut forms = origins.zip(of_values.split(is_origin).skip(1));
        let mut restored = content.clone();
        restored.for_each_value(|value| {
            if let Some((origin, details)) = forms.next() {
                *value = shaped(value, origin, details).into();
            }
        });
        if Some(checksum(&mut restored)) == self.checksum {
            *content = restored;
        } else {
            // The state is always the first value, and keeps its mark.
            if of_values.starts_with(ORIGINS[1].0) {
                content.state = ValueOrigin::Own.marked_copy(&content.state).into();
            }
            content.is_edited = true;
        }
    }
}

/// Appends the letters of one value.
fn describe(origin: ValueOrigin, value: &[u8], forms: &mut String) {
    let found = ORIGINS.iter().find(|(_, known)| *known == origin);
    forms.push(found.unwrap_or(&ORIGINS[0]).0);
    for (letter, part) in PARTS.into_iter().zip(parts(value)) {
        forms.extend((ValueOrigin::split(part).0 == ValueOrigin::Own).then_some(letter));
    }
    if value.contains(&SINGLE) && packed::tokens(value).any(|token| token[0] == SINGLE) {
        forms.extend(packed::tokens(value).filter_map(|token| match token[0] {
            SINGLE => Some('s'),
            DOUBLE => Some('d'),
            _ => None,
        }));
    }
}

/// The value that [`describe`] has given these letters.
fn shaped(value: &[u8], origin: &str, details: &str) -> Vec<u8> {
    let mut widths = details.chars().filter(|letter| !PARTS.contains(letter));
    let mut bytes = Vec::with_capacity(value.len());
    for token in packed::tokens(value) {
        let is_single = matches!(token[0], SINGLE | DOUBLE) && widths.next() == Some('s');
        match token[1..].try_into().map(f64::from_be_bytes) {
            Ok(float) if is_single => {
                bytes.push(SINGLE);
                bytes.extend((float as f32).to_be_bytes());
            }
            _ => bytes.extend(token),
        }
    }
    if details.contains(PARTS) {
        let mut entry = Vec::from(bytes.first_chunk::<1>().copied().unwrap_or_default());
        for (letter, part) in PARTS.into_iter().zip(parts(&bytes)) {
            if details.contains(letter) {
                entry.extend(ValueOrigin::Own.marked_copy(part));
            } else {
                entry.extend(part);
            }
        }
        bytes = entry;
    }
    let found = ORIGINS
        .iter()
        .find(|(letter, _)| origin.starts_with(*letter));
    found.unwrap_or(&ORIGINS[0]).1.mark(&mut bytes, 0);
    bytes
}

/// The key and the row of a value that has the form of a journal's entry.
fn parts(value: &[u8]) -> Vec<&[u8]> {
    let is_short = ValueHeader::split(value).is_some_and(|(header, _)| header.len <= PARTS.len());
    is_short
        .then(|| packed::items(value))
        .flatten()
        .unwrap_or_default()
}

fn checksum(content: &mut SavedContent) -> u32 {
    let mut hash = Xxh3Default::new();
    content.for_each_value(|value| hash.update(value));
    hash.digest() as u32
}
