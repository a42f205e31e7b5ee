//! Makes the call of a method from the parameters of a query, which axum has parsed.
//!
//! A query has only strings, and `lenient` converts each to the type that is asked for. So a
//! `String` gets `007` unchanged. For a field of a flattened struct, serde asks for no type. Such a
//! parameter gets the first of its [`meanings`] that the field accepts.

use std::collections::BTreeMap;

use rmpv::Value;
use serde::de::Error as _;

use super::decode::{CallDecoder, DecodedCall};
use super::names::NameProbe;
use crate::lenient::mismatch::Mismatch;
use crate::lenient::{CallOrigin, exact, invalid_value};

/// How many parameters of a query are examined one by one. Further ones stay strings.
const EXAMINED_MAX: usize = 64;

/// The place of the arguments in a call: see [`NameProbe::knows`].
const ARGUMENTS: &[usize] = &[0];

/// The call of a method with these arguments.
pub(super) fn call_of(method: &str, arguments: Value) -> Value {
    Value::Map(vec![(method.into(), arguments)])
}

type Arguments = Vec<(Value, Value)>;

pub(super) fn decode(
    decoder: CallDecoder,
    method: &str,
    query: &[(String, String)],
) -> Result<DecodedCall, Mismatch> {
    let types = ArgumentTypes { decoder, method };
    let arguments = with_lists(decoder, method, query);
    types
        .read(arguments.clone())
        .or_else(|_| types.read(types.fit(arguments)))
}

/// The types of a method's arguments. Only deserialization reveals them.
struct ArgumentTypes<'a> {
    decoder: CallDecoder,
    method: &'a str,
}

impl ArgumentTypes<'_> {
    fn read(&self, arguments: Arguments) -> Result<DecodedCall, Mismatch> {
        let mut call = call_of(self.method, Value::Map(arguments));
        let call = (self.decoder.decode)(&mut call, CallOrigin::Query)?;
        // The method would get None for a flattened `Option`, or the string variant of an
        // `untagged` enum for a number.
        if call.has_hidden_rejection {
            let text =
                "a value does not fit its field, or is for an `untagged` enum, which needs a POST";
            return Err(Mismatch::custom(text).under(&self.method.into()));
        }
        Ok(call)
    }

    /// Why a value is rejected after the arguments that `fit`. A missing argument is no rejection.
    fn rejection(&self, fit: &Arguments, name: &Value, value: Value) -> Option<Mismatch> {
        let arguments = fit.iter().cloned().chain([(name.clone(), value)]);
        let mismatch = self.read(arguments.collect()).err();
        mismatch.filter(Mismatch::is_about_value)
    }

    /// Gives each parameter the meaning that its type accepts. A form sends an empty string for a
    /// blank field, so an empty one that is rejected is absent.
    fn fit(&self, mut open: Arguments) -> Arguments {
        let mut rest = open.split_off(open.len().min(EXAMINED_MAX));
        let mut fit = Arguments::new();
        // serde reads a flattened struct only if nothing is missing before it. So its fields are
        // reached in a later round. An unknown parameter is never reached.
        loop {
            let count = open.len();
            open.retain(|(name, value)| {
                let Some(probe) = self.rejection(&fit, name, invalid_value()) else {
                    return true;
                };
                // Only an error outside `flatten` names its argument, and `lenient` converts there.
                let meaning = meanings(value)
                    .take(probe.argument().map_or(usize::MAX, |_| 1))
                    .find(|meaning| self.rejection(&fit, name, meaning.clone()).is_none());
                match meaning {
                    Some(meaning) => fit.push((name.clone(), meaning)),
                    None if value.as_str() == Some("") => {}
                    None => rest.push((name.clone(), value.clone())),
                }
                false
            });
            if open.len() == count {
                return [rest, fit, open].concat();
            }
        }
    }
}

/// What a parameter can stand for: itself, numbers or booleans, and a list of one such item.
fn meanings(value: &Value) -> impl Iterator<Item = Value> {
    let conversions: [fn(&Value) -> Option<Value>; 3] = [
        |text| Some(text.clone()),
        exact::number,
        |text| exact::form_boolean(text).map(Value::from),
    ];
    let converted = conversions
        .into_iter()
        .filter_map(move |convert| match value {
            Value::Array(items) => items
                .iter()
                .map(convert)
                .collect::<Option<_>>()
                .map(Value::Array),
            text => convert(text),
        });
    let is_item = value.as_str().is_some_and(|text| !text.is_empty());
    let lists = converted.clone().filter(move |_| is_item);
    converted.chain(lists.map(|item| Value::Array(vec![item])))
}

/// The parameters by name. `tags=a&tags=b`, `tags[]=a` and `tags[0]=a` become lists, unless the
/// type has such brackets in its own names.
fn with_lists(decoder: CallDecoder, method: &str, query: &[(String, String)]) -> Arguments {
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
