//! Reads the arguments of a method from a query, as forms and common clients write them.
//!
//! A query has only strings. Each is first given to the type as it is. If the type rejects it, the
//! next try has what it stands for: nothing, a list, a number or a boolean. So a `String` gets the
//! text unchanged, and an `untagged` enum gets the first variant that fits.

use std::collections::{BTreeMap, HashMap};
use std::mem;

use rmpv::Value;
use serde::de::Error as _;

use super::decode::{CallDecoder, DecodedCall};
use super::names::NameProbe;
use crate::lenient::invalid_value;
use crate::lenient::mismatch::{self, Mismatch};

/// A try ends at its first error, so this limits the empty fields, checkboxes and lists of one item
/// in a form. Beyond it, the client gets the last error.
const TRIES_MAX: usize = 64;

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
    let mut call = call_of(method, with_lists(decoder, method, query));
    let mut rejected_names = Vec::new();
    let mut accepted = None;
    let mut tries = 0;
    let (decoded, has_hidden_mismatch) = loop {
        let ((decoded, digest), rejected) =
            mismatch::rejected_strings(|| mismatch::digest(|| (decoder.decode)(&mut call)));
        let mut wanted = WantedTypes::new();
        for string in rejected {
            wanted
                .entry(string.address)
                .or_default()
                .push(string.wanted);
        }
        let arguments = arguments_of(&mut call);
        let is_changed = reinterpret(arguments, &wanted, decoded.is_err(), &mut rejected_names)
            || decoded
                .as_ref()
                .is_err_and(|error| remove_empty(decoder, &mut call, error));
        tries += 1;
        // An `untagged` enum may accept a string, and not the number that it stands for.
        let best = decoded.map(|decoded| (decoded, digest != 0));
        let best = best.or_else(|error| accepted.take().ok_or(error));
        if !is_changed || tries == TRIES_MAX {
            break best?;
        }
        accepted = best.ok();
    };
    // serde turns a flattened `Option` into None if one of its fields does not fit.
    if has_hidden_mismatch && let Some(serialized) = decoded.serialized_value() {
        let kept = serialized
            .as_map()
            .and_then(|call| call.first()?.1.as_map());
        let is_lost =
            |name: &&Value| kept.is_some_and(|kept| kept.iter().all(|(key, _)| key != *name));
        if let Some(name) = rejected_names.iter().take(TRIES_MAX).find(is_lost) {
            let reason = "its value does not fit, or an argument that belongs with it is missing";
            return Err(Mismatch::custom(reason).under(name).under(&method.into()));
        }
    }
    Ok(decoded)
}

/// The descriptions of the types that have rejected a string, by the address of its text.
type WantedTypes = HashMap<*const u8, Vec<String>>;

/// The parameters by name. `tags=a&tags=b`, `tags[]=a` and `tags[0]=a` become lists, unless the
/// type has such brackets in its own names.
fn with_lists(decoder: CallDecoder, method: &str, query: &[(String, String)]) -> Value {
    let mut probe = NameProbe::new(decoder, call_of(method, Value::Map(Vec::new())), 0);
    let mut arguments = BTreeMap::<&str, Vec<(Option<usize>, Value)>>::new();
    for (name, text) in query {
        let item = list_item(name).filter(|_| probe.knows(ARGUMENTS, name) != Some(true));
        let (list, index) = item.unzip();
        // Even an empty string needs an address of its own.
        let text = String::with_capacity(text.len() + 1) + text;
        arguments
            .entry(list.unwrap_or(name))
            .or_default()
            .push((index, text.into()));
    }
    let arguments = arguments.into_iter().map(|(name, mut items)| {
        items.sort_by_key(|(index, _)| *index);
        let value = match items[..] {
            [(None, _)] => items.remove(0).1,
            _ => Value::Array(items.into_iter().map(|(_, item)| item).collect()),
        };
        (name.into(), value)
    });
    Value::Map(arguments.collect())
}

/// Splits a name such as `tags[1]`. Empty brackets append.
fn list_item(name: &str) -> Option<(&str, usize)> {
    match name.strip_suffix(']')?.split_once('[')? {
        (list, "") => Some((list, usize::MAX)),
        (list, index) => Some((list, index.parse().ok()?)),
    }
}

fn arguments_of(call: &mut Value) -> &mut Vec<(Value, Value)> {
    if let Value::Map(call) = call
        && let [(_, Value::Map(arguments))] = &mut call[..]
    {
        return arguments;
    }
    unreachable!("it is the call of a method")
}

/// Replaces each rejected string by what it stands for, and removes an empty one. Returns whether
/// anything has changed.
fn reinterpret(
    arguments: &mut Vec<(Value, Value)>,
    wanted: &WantedTypes,
    has_failed: bool,
    rejected_names: &mut Vec<Value>,
) -> bool {
    let mut is_changed = false;
    arguments.retain_mut(|(name, value)| {
        let is_list = value.is_array();
        let items = match value {
            Value::Array(items) => &mut items[..],
            only => std::slice::from_mut(only),
        };
        let mut wanted_here = None;
        for item in items {
            let Some(text) = item.as_str() else { continue };
            // A failed try has not reached the later items, which usually have the same type.
            wanted_here = wanted
                .get(&text.as_ptr())
                .or(wanted_here.filter(|_| has_failed));
            let Some(wanted) = wanted_here else { continue };
            if text.is_empty() && !is_list {
                is_changed = true;
                return false;
            }
            if rejected_names.last() != Some(name) {
                rejected_names.push(name.clone());
            }
            let wants = |kind| wanted.iter().any(|wanted| wanted.starts_with(kind));
            let meant = (number(text, has_failed)
                .filter(|_| wants("an integer") || wants("a number")))
            .or_else(|| checkbox(text).filter(|_| wants("true or false")))
            .or_else(|| (wants("an array") && !is_list).then(|| Value::Array(vec![text.into()])));
            if let Some(meant) = meant {
                *item = meant;
                is_changed = true;
            }
        }
        true
    });
    is_changed
}

/// Removes the empty argument that may have caused an error. A type such as a date has its own
/// errors, which name no string. Returns whether there was one.
fn remove_empty(decoder: CallDecoder, call: &mut Value, error: &Mismatch) -> bool {
    let arguments = arguments_of(call).iter().enumerate().take(TRIES_MAX);
    let empty = arguments.filter(|(_, (_, value))| value.as_str() == Some(""));
    let indexes = Vec::from_iter(empty.map(|(index, _)| index));
    let at_fault = indexes.into_iter().rfind(|&index| {
        if let Some(name) = error.argument() {
            return arguments_of(call)[index].0.as_str() == Some(&name);
        }
        // An error inside `flatten` has no path. Its cause is the last argument that was read.
        let text = mem::replace(&mut arguments_of(call)[index].1, invalid_value());
        let other = (decoder.decode)(call);
        arguments_of(call)[index].1 = text;
        other.is_err_and(|other| {
            other.argument().is_none() && other.to_string() != error.to_string()
        })
    });
    at_fault
        .map(|index| arguments_of(call).remove(index))
        .is_some()
}

/// The number of a text in plain digits. `007` may be a name, unless the try has failed with it.
fn number(text: &str, has_failed: bool) -> Option<Value> {
    let integer = text.parse::<u64>().map(Value::from);
    match integer.or_else(|_| text.parse::<i64>().map(Value::from)) {
        Ok(integer) => (has_failed || integer.to_string() == text).then_some(integer),
        Err(_) => {
            // An integer would accept a whole float, but `1.000` may mean a thousand.
            let float = text.parse::<f64>().ok().filter(|float| float.is_finite())?;
            (float.fract() != 0.0 || text.ends_with(".0") || text.ends_with(".00"))
                .then(|| float.into())
        }
    }
}

fn checkbox(text: &str) -> Option<Value> {
    match &*text.to_ascii_lowercase() {
        "true" | "on" | "1" => Some(true.into()),
        "false" | "off" | "0" => Some(false.into()),
        _ => None,
    }
}
