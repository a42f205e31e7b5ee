//! Tells a struct that a handler has removed from one that it has moved.
//!
//! A removed struct takes its unknown fields along. A moved one would lose them in silence, or get
//! those of the struct that it replaces. Only bytes show the difference, so this counts the structs
//! before and after a call, in the state and in the edited rows. In doubt, the call waits.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::packed::{self, unordered_hash};

/// A value with unknown fields that is no longer in its place as it was.
#[derive(Clone)]
pub(crate) struct DepartedValue {
    /// The name of one of those fields.
    field: String,
    /// The counts that must fall by one.
    features: Vec<StructFeature>,
}

/// A hash by which structs are counted: that of their fields' names, or of their whole content.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum StructFeature {
    Names(u64),
    Content(u64),
}

impl DepartedValue {
    /// A struct that has other content now. Its former content must not appear elsewhere.
    pub(crate) fn changed(known: &[u8], field: &str) -> Self {
        Self {
            field: field.to_owned(),
            features: vec![StructFeature::Content(unordered_hash(known))],
        }
    }

    /// A value that is gone. No struct like one of its own must appear elsewhere.
    pub(crate) fn removed(known: &[u8], field: &str) -> Self {
        Self {
            field: field.to_owned(),
            features: features(known),
        }
    }
}

/// Checks that none of these values has moved. `before` and `after` have all that a call has
/// edited, without unknown fields.
///
/// # Errors
/// The reason why the call must wait, with advice.
pub(crate) fn check(
    departures: &[DepartedValue],
    before: &[&[u8]],
    after: &[&[u8]],
) -> Result<(), String> {
    let mut fallen: HashMap<StructFeature, isize> = HashMap::new();
    for (values, step) in [(before, 1), (after, -1)] {
        for feature in values.iter().flat_map(|value| features(value)) {
            *fallen.entry(feature).or_default() += step;
        }
    }
    for departure in departures {
        for feature in &departure.features {
            let fallen = fallen.entry(*feature).or_default();
            *fallen -= 1;
            if *fallen < 0 {
                return Err(cannot_keep(&departure.field));
            }
        }
    }
    Ok(())
}

/// Why work waits that would lose the field with this name.
pub(crate) fn cannot_keep(name: &str) -> String {
    format!(
        "this release does not know the field `{name}`, and would lose it; deploy one that knows it, or name it in `DROPPED` if it is gone for good"
    )
}

/// The features of each struct in a value.
fn features(value: &[u8]) -> Vec<StructFeature> {
    let mut features = Vec::new();
    let mut pending = vec![value];
    while let Some(value) = pending.pop() {
        pending.extend(packed::items(value).into_iter().flatten());
        if let Some(entries) = packed::entries(value) {
            let names = entries.iter().fold(0, |all, (key, _)| all ^ xxh3_64(key));
            features.push(StructFeature::Names(names));
            features.push(StructFeature::Content(unordered_hash(value)));
            pending.extend(entries.iter().map(|(_, value)| *value));
        }
    }
    features
}
