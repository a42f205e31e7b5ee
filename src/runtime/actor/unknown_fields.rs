//! Keeps the fields of the state and the rows that this release does not know, when a handler has
//! made its changes. The rules are in `stored/merge.rs`.

use crate::encoding;
use crate::gen_server::table::session::{TableSession, UnkeptField};
use crate::protocol::blob::Blob;
use crate::stored::decoder::{Rewritten, SecondRead};
use crate::stored::departures;
use crate::stored::merge::{ThreeVersions, merge};

use super::hosting::Hosting;

/// Returns the `new` state with its unknown fields. None if it has none. `before` is the state as
/// this release wrote it before the handler, and `complete` the same with those fields.
///
/// # Errors
/// The changes would lose a field.
#[cold]
pub(super) fn keep(
    hosting: &Hosting,
    (before, complete): (Option<&Blob>, Option<&Blob>),
    new: &Blob,
    tables: Option<&TableSession>,
) -> Result<Option<Box<Rewritten<Blob>>>, UnkeptField> {
    let of_state = |reason| UnkeptField {
        table: None,
        reason,
    };
    let join = |state: &[u8]| {
        encoding::join_state(hosting.version, state).map_err(|error| of_state(error.reason()))
    };
    let known = before.map_or(&[][..], without_version);
    let new_value = without_version(new);
    let mut departures = Vec::new();
    let mut merged = None;
    if let Some(complete) = complete {
        let versions = ThreeVersions {
            stored: without_version(complete),
            known,
            new: new_value,
        };
        let is_readable =
            |state: &[u8]| join(state).is_ok_and(|state| hosting.check_state(&state).is_ok());
        merged = Some(join(
            &merge(versions, &is_readable, &mut departures).map_err(of_state)?,
        )?);
    }
    if let Some(session) = tables {
        session.check_unknown_fields(&departures, [known, new_value])?;
    } else if !departures.is_empty() {
        departures::check(&departures, &[known], &[new_value]).map_err(of_state)?;
    }
    Ok(merged.filter(|merged| merged != new).map(|merged| {
        Box::new(Rewritten {
            known: new.clone(),
            complete: Some(merged),
            is_outdated: false,
            second_read: SecondRead::Same,
        })
    }))
}

fn without_version(state: &Blob) -> &[u8] {
    encoding::split_state(state).map_or(&[], |(_, value)| value)
}
