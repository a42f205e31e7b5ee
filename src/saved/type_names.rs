//! How an export names the type of an actor.

use std::collections::BTreeMap;

use crate::protocol::types::ActorKind;

/// The name of an actor type, or `#` and its hash if `types` does not have it.
pub(crate) fn name_of(kind: ActorKind, types: &BTreeMap<ActorKind, String>) -> String {
    match types.get(&kind) {
        Some(name) => name.clone(),
        None => format!("#{:08x}", kind.0),
    }
}

/// The kind of an actor type, from its name or from the hash that an export has in place of an
/// unknown name.
pub(crate) fn kind_of(actor_type: &str) -> ActorKind {
    let hash = actor_type
        .strip_prefix('#')
        .filter(|digits| digits.len() == 8);
    let hash = hash.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    hash.map_or_else(|| ActorKind::of(actor_type), ActorKind)
}
