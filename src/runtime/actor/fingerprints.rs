//! Computes the fingerprint of a serialized call. The actor does that itself, so the rule holds for
//! every interface: see `protocol/src/dedup/fingerprint.rs`. Dedup windows store the result, so it
//! must never change.

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use crate::call::Operation;
use crate::encoding::packed::{self, ValueHeader, hash_without_empty_fields, take_value};
use crate::gen_server::signatures::VariantForm;
use crate::protocol::dedup::{Fingerprint, IdOrigin};
use crate::protocol::engine::Request;

use super::hosting::Hosting;

/// These stand for names. No method or argument can have them, since they are not UTF-8.
const DELETION: &[u8] = b"\xff";
const CALLER: &[u8] = b"\xfe";

/// A call with more fields is really a map or a list.
const FIELDS_MAX: usize = 256;

/// The hashes of the name and of the value of each argument.
type ArgumentHashes = SmallVec<(u16, u32), 8>;

/// The fingerprint of a request that has an id from its client.
pub(super) fn of_request(hosting: &Hosting, request: &Request) -> Fingerprint {
    match (request.id_origin, Operation::read(request.call())) {
        (IdOrigin::Node(_), _) => Fingerprint::default(),
        (_, Some(Operation::Delete)) => Fingerprint::new(hash(DELETION), &mut []),
        (IdOrigin::Handler, Some(Operation::Call { call, .. })) => of_method(hosting, call),
        (IdOrigin::Caller, Some(Operation::Call { call, caller, .. })) => {
            of_call(hosting, call, caller).unwrap_or_default()
        }
        _ => Fingerprint::default(),
    }
}

/// The fingerprint of a call without its arguments.
pub(super) fn of_method(hosting: &Hosting, call: &[u8]) -> Fingerprint {
    let method = (hosting.variant_of)(call);
    let fingerprint = method.map(|method| Fingerprint::new(hash(method.as_bytes()), &mut []));
    fingerprint.unwrap_or_default()
}

/// None if the call is malformed, or if only another release knows its method.
fn of_call(hosting: &Hosting, mut call: &[u8], caller: Option<&str>) -> Option<Fingerprint> {
    // This limits the depth of the value.
    let call = take_value(&mut call)?;
    let (method, form, content) = match (hosting.variant_of)(call) {
        Some(method) => (method, (hosting.form_of)(method), content_of_variant(call)),
        None if hosting.handlers.variants().is_empty() => ("", VariantForm::Newtype, Some(call)),
        None => return None,
    };
    let mut arguments = content
        .and_then(|content| hash_arguments(form, content))
        .unwrap_or_default();
    arguments.extend(caller.map(|caller| (hash(CALLER) as u16, hash(caller.as_bytes()))));
    Some(Fingerprint::new(hash(method.as_bytes()), &mut arguments))
}

/// None if the variant is only a name.
fn content_of_variant(call: &[u8]) -> Option<&[u8]> {
    let (_, mut entry) = ValueHeader::split(call)?;
    take_value(&mut entry)?;
    Some(entry)
}

fn hash_arguments(form: VariantForm, content: &[u8]) -> Option<ArgumentHashes> {
    let mut arguments = ArgumentHashes::new();
    let mut add = |name: &[u8], value: &[u8]| {
        arguments.push((hash(name) as u16, hash_without_empty_fields(value) as u32));
    };
    let names = form.names();
    let has_positions = matches!(form, VariantForm::Struct(_) | VariantForm::Tuple(_));
    // The one entry of a newtype may be the variant of a nested enum, whose name must count.
    let split = ValueHeader::split(content)
        .filter(|(header, _)| header.len <= FIELDS_MAX && (has_positions || header.len > 1));
    match split {
        Some((header, mut entries)) if header.is_map => {
            for _ in 0..header.len {
                let key = take_value(&mut entries)?;
                let value = take_value(&mut entries)?;
                let name = packed::text(key);
                // A lenient type may have ignored a name.
                if !has_positions || name.is_some_and(|name| names.contains(&name)) {
                    add(name.map_or(key, str::as_bytes), value);
                }
            }
        }
        Some((header, mut items)) if has_positions => {
            for index in 0..header.len {
                let position = [index as u8];
                let name = names
                    .get(index)
                    .map_or(&position[..], |name| name.as_bytes());
                add(name, take_value(&mut items)?);
            }
        }
        _ => add(b"", content),
    }
    Some(arguments)
}

fn hash(bytes: &[u8]) -> u32 {
    xxh3_64(bytes) as u32
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::encoding;

    fn of_newtype(content: &impl serde::Serialize) -> ArgumentHashes {
        let content = encoding::write(content).expect("it is written");
        hash_arguments(VariantForm::Newtype, &content).expect("it is whole")
    }

    #[test]
    fn the_variant_of_a_nested_enum_is_compared() {
        let [one, other] = ["Deposit", "Withdraw"].map(|name| of_newtype(&json!({ name: [5] })));
        assert_eq!(one[0].0, other[0].0);
        assert_ne!(one[0].1, other[0].1);
    }

    #[test]
    fn a_large_map_has_one_fingerprint_in_any_order() {
        let map = || std::collections::HashMap::<_, _>::from_iter((0..1_000).zip(1..));
        assert_eq!(of_newtype(&map()), of_newtype(&map()));
    }
}
