//! Converts the MessagePack of a state or a call to JSON and back, without knowing its type. A
//! value that JSON cannot represent becomes an object with one field:
//!
//! ```text
//!   {"$bytes": "AQI="}            bytes, in base64; also a 128-bit number
//!   {"$map": [[1, "a"], …]}       a map whose keys are not all strings, or that would look like
//!                                 one of these three
//!   {"$msgpack": "y3/4AAAAAAAA"}  anything else, verbatim: NaN, or nesting that is too deep for
//!                                 JSON parsers
//! ```

use crate::encoding::{self, VALUE_BYTES_MAX};
use crate::lenient::wide_integer;
use crate::log::is_harmful;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rmpv::Value;
use serde::Serialize;

const BYTES: &str = "$bytes";
const MAP: &str = "$map";
const PACKED: &str = "$msgpack";

/// The limit on the nesting of arrays and objects. `serde_json` parses 127 levels, and a line of an
/// export adds some of its own.
const DEPTH_MAX: usize = 100;

/// A state or a reply in the form that `export` gives it.
pub(crate) fn of_value(value: &impl Serialize) -> Result<Value, String> {
    let mut bytes = Vec::new();
    encoding::append(value, &mut bytes).map_err(|error| error.reason())?;
    of_packed(&bytes)
}

/// Deserializes MessagePack into a value that JSON can represent.
pub(crate) fn of_packed(bytes: &[u8]) -> Result<Value, String> {
    let value = plain(unpack(bytes)?, 0);
    // An `f32` round-trips to 9 bytes in place of 5, and the state with its version must stay
    // within its limit.
    let is_too_long = bytes.len() > VALUE_BYTES_MAX / 2
        && packed(value.clone())?.len() + 5 > VALUE_BYTES_MAX.max(bytes.len() + 5);
    Ok(if is_too_long {
        tagged(PACKED, base64(bytes))
    } else {
        value
    })
}

/// Serializes a value as one line of JSON that a terminal shows as text.
pub(crate) fn line(value: &impl Serialize) -> serde_json::Result<String> {
    serde_json::to_string(value).map(escape_controls)
}

/// Escapes the controls beyond ASCII, which JSON allows in a string. Terminals obey them.
pub(crate) fn escape_controls(json: String) -> String {
    escape_beyond_ascii(json, is_harmful)
}

/// Escapes only those of these controls at which Python and other readers end a line.
pub(crate) fn escape_line_breaks(json: String) -> String {
    escape_beyond_ascii(json, |c| matches!(c, '\u{85}' | '\u{2028}' | '\u{2029}'))
}

fn escape_beyond_ascii(json: String, is_escaped: impl Fn(char) -> bool) -> String {
    if json.is_ascii() {
        return json;
    }
    escape(json, |c| !c.is_ascii() && is_escaped(c))
}

/// Writes each of these characters as JSON's escape with four hexadecimal digits.
pub(crate) fn escape(json: String, is_escaped: impl Fn(char) -> bool) -> String {
    if !json.contains(&is_escaped) {
        return json;
    }
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match is_escaped(c) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => escaped.push(c),
        }
    }
    escaped
}

/// Parses JSON. An integer of more than 64 bits keeps its digits, for a type that can hold it.
pub(crate) fn parse(text: &str) -> serde_json::Result<Value> {
    let mut value = serde_json::from_str(text)?;
    let mut large_floats = number_literals(text).filter(|literal| {
        let is_integer = literal.parse::<u64>().is_ok() || literal.parse::<i64>().is_ok();
        !is_integer && literal.parse().is_ok_and(is_large)
    });
    restore_wide_integers(&mut value, &mut large_floats);
    Ok(value)
}

/// Whether `serde_json` may have made this float of an integer.
fn is_large(float: f64) -> bool {
    float.abs() >= i64::MAX as f64
}

/// `literals` has the text of each large float of the value, in order.
fn restore_wide_integers<'a>(value: &mut Value, literals: &mut impl Iterator<Item = &'a str>) {
    match value {
        Value::F64(float) if is_large(*float) => {
            if let Some(digits) = literals
                .next()
                .filter(|text| !text.contains(['.', 'e', 'E']))
            {
                *value = wide_integer(digits);
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| restore_wide_integers(item, literals)),
        Value::Map(pairs) => pairs
            .iter_mut()
            .for_each(|(_, item)| restore_wide_integers(item, literals)),
        _ => {}
    }
}

/// The numbers of valid JSON, between pieces of text that are no numbers.
fn number_literals(json: &str) -> impl Iterator<Item = &str> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.split(move |c: char| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !matches!(c, '0'..='9' | '+' | '-' | '.' | 'e' | 'E')
    })
}

/// Serializes a value that was parsed from JSON to MessagePack.
pub(crate) fn packed(value: Value) -> Result<Vec<u8>, String> {
    Ok(pack(&original(value)?))
}

fn plain(value: Value, depth: usize) -> Value {
    match value {
        Value::Nil | Value::Boolean(_) | Value::Integer(_) => value,
        Value::String(ref text) if text.is_str() => value,
        Value::F64(number) if number.is_finite() => value,
        // An import reads each float as an `f64`. For a few values of `f32`, the shortest digits
        // would then round to the neighbouring one.
        Value::F32(number) if number.is_finite() => match number.to_string().parse::<f64>() {
            Ok(short) if short as f32 == number => Value::F64(short),
            _ => Value::F64(number.into()),
        },
        Value::Binary(bytes) => tagged(BYTES, base64(&bytes)),
        Value::Array(items) if depth < DEPTH_MAX => {
            Value::Array(items.into_iter().map(|it| plain(it, depth + 1)).collect())
        }
        Value::Map(fields) if depth < DEPTH_MAX && is_object(&fields) => Value::Map(
            fields
                .into_iter()
                .map(|(name, it)| (name, plain(it, depth + 1)))
                .collect(),
        ),
        Value::Map(pairs) if depth < DEPTH_MAX => {
            let pair =
                |(key, value)| Value::Array(vec![plain(key, depth + 3), plain(value, depth + 3)]);
            tagged(MAP, Value::Array(pairs.into_iter().map(pair).collect()))
        }
        Value::String(_)
        | Value::F32(_)
        | Value::F64(_)
        | Value::Array(_)
        | Value::Map(_)
        | Value::Ext(..) => tagged(PACKED, base64(&pack(&value))),
    }
}

fn tagged(tag: &str, value: Value) -> Value {
    Value::Map(vec![(tag.into(), value)])
}

fn base64(bytes: &[u8]) -> Value {
    BASE64_STANDARD.encode(bytes).into()
}

/// Restores the values that JSON represents as objects with one field.
pub(crate) fn original(value: Value) -> Result<Value, String> {
    let mut fields = match value {
        Value::Array(items) => {
            return items
                .into_iter()
                .map(original)
                .collect::<Result<_, _>>()
                .map(Value::Array);
        }
        Value::Map(fields) => fields,
        other => return Ok(other),
    };
    match tag_of(&fields) {
        Some(BYTES) => base64_of(&fields[0].1, BYTES).map(Value::Binary),
        Some(PACKED) => unpack(&base64_of(&fields[0].1, PACKED)?)
            .map_err(|reason| format!("{PACKED}: {reason}")),
        Some(_) => map_of(
            pairs_of(fields.remove(0).1)
                .ok_or(format!("{MAP} must be a list of pairs: [[key, value], …]"))?,
        ),
        None => map_of(fields),
    }
}

fn map_of(pairs: Vec<(Value, Value)>) -> Result<Value, String> {
    let pair = |(key, value)| Ok((original(key)?, original(value)?));
    pairs
        .into_iter()
        .map(pair)
        .collect::<Result<_, _>>()
        .map(Value::Map)
}

fn pairs_of(list: Value) -> Option<Vec<(Value, Value)>> {
    let pair = |pair| {
        <[Value; 2]>::try_from(Vec::<Value>::try_from(pair).ok()?)
            .ok()
            .map(Into::into)
    };
    Vec::<Value>::try_from(list)
        .ok()?
        .into_iter()
        .map(pair)
        .collect()
}

fn base64_of(text: &Value, tag: &str) -> Result<Vec<u8>, String> {
    let bytes = text
        .as_str()
        .and_then(|text| BASE64_STANDARD.decode(text).ok());
    bytes.ok_or(format!("{tag} must be a base64 string"))
}

/// Whether this map can be a plain JSON object.
fn is_object(fields: &[(Value, Value)]) -> bool {
    fields.iter().all(|(name, _)| name.is_str()) && tag_of(fields).is_none()
}

fn tag_of(fields: &[(Value, Value)]) -> Option<&'static str> {
    let [(name, _)] = fields else { return None };
    [BYTES, MAP, PACKED]
        .into_iter()
        .find(|tag| name.as_str() == Some(tag))
}

fn pack(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).expect("a vector takes all");
    bytes
}

fn unpack(mut bytes: &[u8]) -> Result<Value, String> {
    let value = rmpv::decode::read_value(&mut bytes).map_err(|error| error.to_string())?;
    match bytes.len() {
        0 => Ok(value),
        left => Err(format!("{left} bytes follow the value")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text_of(value: &Value) -> String {
        line(&of_packed(&pack(value)).expect("it is whole")).expect("JSON has it")
    }

    fn bytes_of(text: &str) -> Result<Vec<u8>, String> {
        packed(serde_json::from_str(text).expect("it is JSON"))
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let texts = prop_oneof![
            any::<String>(),
            Just(BYTES.to_owned()),
            Just(MAP.to_owned()),
            Just(PACKED.to_owned())
        ];
        let leaves = prop_oneof![
            Just(Value::Nil),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<u64>().prop_map(Value::from),
            any::<u64>().prop_map(|bits| Value::F64(f64::from_bits(bits))),
            prop::num::f64::ANY.prop_map(Value::F64),
            texts.clone().prop_map(Value::from),
            any::<Vec<u8>>().prop_map(Value::Binary),
            any::<(i8, Vec<u8>)>().prop_map(|(kind, bytes)| Value::Ext(kind, bytes)),
        ];
        leaves.prop_recursive(4, 40, 3, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
                prop::collection::vec((texts.clone().prop_map(Value::from), inner.clone()), 0..3)
                    .prop_map(Value::Map),
                prop::collection::vec((inner.clone(), inner), 0..3).prop_map(Value::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_value_comes_back_byte_for_byte(value in any_value()) {
            prop_assert_eq!(bytes_of(&text_of(&value)), Ok(pack(&value)));
        }

        #[test]
        fn a_short_float_comes_back_with_its_value(bits in prop_oneof![any::<u32>(), Just(7.038_531e-26_f32.to_bits())]) {
            let bytes = bytes_of(&text_of(&Value::F32(f32::from_bits(bits)))).expect("it is ours");
            let again = rmp_serde::from_slice::<f32>(&bytes).expect("it is a number");
            prop_assert_eq!(again.to_bits(), bits);
        }
    }

    #[test]
    fn what_json_has_looks_as_usual() {
        let numbers = Value::Map(vec![(7.into(), Value::Binary(vec![1, 2]))]);
        let value = Value::Map(vec![("b".into(), Value::F32(0.1)), ("a".into(), numbers)]);
        assert_eq!(
            text_of(&value),
            r#"{"b":0.1,"a":{"$map":[[7,{"$bytes":"AQI="}]]}}"#
        );
    }

    #[test]
    fn no_line_break_and_no_control_is_written_raw() {
        let text = "ä\n\r\u{b}\u{c}\u{1c}\u{85}\u{2028}\u{2029}\u{9b}\u{202e}";
        let value = Value::Map(vec![("\u{2028}".into(), text.into())]);
        let expected = r#"{"\u2028":"ä\n\r\u000b\f\u001c\u0085\u2028\u2029\u009b\u202e"}"#;
        assert_eq!(text_of(&value), expected);
        assert_eq!(bytes_of(expected), Ok(pack(&value)));
    }

    #[test]
    fn only_a_wide_integer_keeps_its_digits() {
        let text = r#"{"\"1e30\\":[true,1e30,18446744073709551615,-9223372036854775809]}"#;
        let wide = wide_integer("-9223372036854775809");
        let items = Value::Array(vec![true.into(), 1e30.into(), u64::MAX.into(), wide]);
        assert_eq!(parse(text).expect("it is JSON")[r#""1e30\"#], items);
    }

    #[test]
    fn the_deepest_state_comes_back() {
        let deep = (0..128).fold(Value::Nil, |inner, _| Value::Map(vec![(1.into(), inner)]));
        assert_eq!(bytes_of(&text_of(&deep)), Ok(pack(&deep)));
    }

    #[test]
    fn a_state_with_many_short_floats_does_not_outgrow_its_limit() {
        let floats = Value::Array(vec![Value::F32(0.5); VALUE_BYTES_MAX / 8]);
        assert!(bytes_of(&text_of(&floats)) == Ok(pack(&floats)));
    }

    #[test]
    fn a_tag_with_other_content_is_refused() {
        for text in [
            r#"{"$bytes":5}"#,
            r#"{"$bytes":"?"}"#,
            r#"{"$map":[[1]]}"#,
            r#"{"$msgpack":"AQI="}"#,
            r#"{"$msgpack":"3f////8="}"#,
        ] {
            assert!(
                bytes_of(text).is_err_and(|reason| reason.starts_with('$')),
                "{text}"
            );
        }
    }
}
