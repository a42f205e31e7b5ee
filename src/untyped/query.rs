//! Makes the call of a method from the parameters of a query, which axum has parsed.
//!
//! A query has only strings, and `lenient` converts each to the type that is asked for. So a
//! `String` gets `007` unchanged. Inside `flatten` and `untagged`, serde asks for no type, and only
//! strings work.

use std::collections::BTreeMap;

use rmpv::Value;
use serde::de::Error as _;

use super::decode::{CallDecoder, DecodedCall};
use super::names::NameProbe;
use crate::lenient::Origin;
use crate::lenient::mismatch::Mismatch;

/// How many empty parameters can stand for absent arguments. Further ones stay empty strings.
const EMPTY_MAX: usize = 64;

const ONLY_STRINGS: &str =
    "inside `flatten` and `untagged` a query has only strings, so send other values in a POST";

/// The place of the arguments in a call: see [`NameProbe::knows`].
pub(super) const ARGUMENTS: &[usize] = &[0];

/// The call of a method with these arguments.
pub(super) fn call_of(method: &str, arguments: Value) -> Value {
    Value::Map(vec![(method.into(), arguments)])
}

pub(super) fn decode(
    decoder: CallDecoder,
    method: &str,
    query: &[(String, String)],
) -> Result<DecodedCall, Mismatch> {
    let mut arguments = with_lists(decoder, method, query);
    // A form sends an empty string for a blank field. It means absence, unless it is a valid value.
    let mut empty_count = 0;
    arguments.retain(|(name, value)| {
        if value.as_str() != Some("") {
            return true;
        }
        empty_count += 1;
        empty_count > EMPTY_MAX || !rejects(decoder, method, name.clone(), value.clone())
    });
    match (decoder.decode)(&mut call_of(method, Value::Map(arguments)), Origin::Query) {
        // The method would get None for a flattened `Option`, or the string variant of an
        // `untagged` enum for a number.
        Ok(call) if call.has_hidden_rejection => {
            let mismatch = Mismatch::custom("a value does not fit its argument");
            Err(mismatch.with_advice(ONLY_STRINGS).under(&method.into()))
        }
        // An error inside `flatten` has no path.
        Err(mismatch) if mismatch.is_about_value() && mismatch.argument().is_none() => {
            Err(mismatch.with_advice(ONLY_STRINGS))
        }
        decoded => decoded,
    }
}

/// Whether this argument of a method, which is not a string, is a field of a flattened struct.
#[cfg(feature = "openapi")]
pub(crate) fn is_flattened<G: crate::GenServer>(method: &str, name: &str) -> bool {
    let invalid = crate::lenient::invalid_value();
    !rejects(CallDecoder::of::<G>(), method, name.into(), invalid)
}

/// Whether an argument rejects this value. serde reads it before it misses the other arguments. The
/// answer is no for a field of a flattened struct, whose errors name no argument.
fn rejects(decoder: CallDecoder, method: &str, name: Value, value: Value) -> bool {
    let mut call = call_of(method, Value::Map(vec![(name, value)]));
    (decoder.decode)(&mut call, Origin::Query)
        .is_err_and(|mismatch| mismatch.is_about_value() && mismatch.argument().is_some())
}

/// The parameters by name. `tags=a&tags=b`, `tags[]=a` and `tags[0]=a` become lists, unless the
/// type has such brackets in its own names.
fn with_lists(
    decoder: CallDecoder,
    method: &str,
    query: &[(String, String)],
) -> Vec<(Value, Value)> {
    let mut probe = NameProbe::new(decoder, call_of(method, Value::Map(Vec::new())), 0);
    let mut arguments = BTreeMap::<&str, Vec<(Option<usize>, Value)>>::new();
    for (name, text) in query {
        let item = list_item(name).filter(|_| probe.knows(ARGUMENTS, name) != Some(true));
        let (list, index) = item.unzip();
        arguments
            .entry(list.unwrap_or(name))
            .or_default()
            .push((index, text.as_str().into()));
    }
    let arguments = arguments.into_iter().map(|(name, mut items)| {
        items.sort_by_key(|(index, _)| *index);
        let value = match items[..] {
            [(None, _)] => items.remove(0).1,
            _ => Value::Array(items.into_iter().map(|(_, item)| item).collect()),
        };
        (name.into(), value)
    });
    arguments.collect()
}

/// Splits a name such as `tags[1]`. Empty brackets append.
fn list_item(name: &str) -> Option<(&str, usize)> {
    match name.strip_suffix(']')?.split_once('[')? {
        (list, "") => Some((list, usize::MAX)),
        (list, index) => Some((list, index.parse().ok()?)),
    }
}
