//! A lenient deserializer for values from outside: calls from clients in other languages, and
//! imported values. `loose.rs` is the deserializer, which converts by the rule in `exact.rs`.
//! `pass.rs` records its output, and `mismatch.rs` says why a value does not fit.
//!
//! A client omits the [`ReplyTo`](crate::ReplyTo).
//!
//! ```text
//!   Reward(i64, ReplyTo<_>)         {"Reward": [5]}, or {"Reward": 5}
//!   Points(ReplyTo<_>)              "Points", or {"Points": []}
//!   Set { text: String, to: … }     {"Set": {"text": "hi"}}
//! ```
//! A variant may also be a list that begins with its name, like an Erlang tuple: `["reward", 5]`,
//! `["set", {"text": "hi"}]`. Variant names match regardless of case and underscores.
//!
//! A `ReplyTo` deserializes through `deserialize_ignored_any`. In a tuple that is too short, that
//! method consumes no item. A missing struct field is detected by the type and not by the
//! deserializer, so [`read`] retries with a null under that name.

pub(crate) mod exact;
mod loose;
pub(crate) mod mismatch;
mod pass;

use rmpv::Value;
use serde::de::DeserializeOwned;

use self::loose::Loose;
use self::mismatch::Mismatch;
use self::pass::{Buffered, Pass, PassRecord};

pub use self::exact::wide_integer;
pub(crate) use self::pass::CallOrigin;

/// How many maps of a call are tried as the location of a missing field, outermost first.
const MAPS_MAX: usize = 8;

/// Deserializes a call. Also returns the MessagePack of the values that the type was given, from
/// which it deserializes alike. `value` is modified temporarily, and restored before this returns.
pub(crate) fn read<T: DeserializeOwned>(
    value: &mut Value,
    origin: CallOrigin,
) -> Result<(T, PassRecord), Mismatch> {
    let mut call = None;
    let mut deserialize = |from: Loose<'_>| {
        call = Some(T::deserialize(from)?);
        Ok(())
    };
    let given =
        first_pass(&mut |buffered| with_reply_to(value, origin, buffered, &mut deserialize))?;
    Ok((call.expect("the last pass has succeeded"), given))
}

/// Deserializes a value that has no `ReplyTo`, such as a state.
pub fn convert<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    convert_with(value, false)
}

/// Like [`convert`]. If `is_reversible`, a string is converted only if its result prints as it.
pub(crate) fn convert_with<T: DeserializeOwned>(
    value: &Value,
    is_reversible: bool,
) -> Result<T, String> {
    let mut run = |buffered| T::deserialize(Loose(value, &Pass::new(buffered, is_reversible)));
    first_pass(&mut run).map_err(|error| error.to_string())
}

/// A value that hardly any type accepts, unless it ignores its input.
pub(crate) fn invalid_value() -> Value {
    Value::Binary(vec![0xff])
}

/// The result of the first pass that succeeds, or else the first error.
fn first_pass<T>(run: &mut dyn FnMut(Buffered) -> Result<T, Mismatch>) -> Result<T, Mismatch> {
    run(Buffered::Unchanged).or_else(|error| {
        // A struct would take an integer key for the index of a field.
        let converted = match run(Buffered::WholeFloats) {
            Err(next) if next.wants_integer() => run(Buffered::IntegerKeys),
            converted => converted,
        };
        converted.or(Err(error))
    })
}

fn with_reply_to(
    value: &mut Value,
    origin: CallOrigin,
    buffered: Buffered,
    deserialize: &mut dyn FnMut(Loose<'_>) -> Result<(), Mismatch>,
) -> Result<PassRecord, Mismatch> {
    let mut run = |value: &Value| {
        let pass = Pass::recording(origin, buffered);
        let (result, has_rejected) = mismatch::rejects_value(|| deserialize(Loose(value, &pass)));
        result.map(|()| pass.into_record(has_rejected))
    };
    let mut reason = match run(value) {
        Ok(given) => return Ok(given),
        Err(error) => error,
    };
    let Some(field) = reason.missing() else {
        return Err(reason);
    };
    for number in 0..MAPS_MAX {
        let mut run_with = |content| {
            nth_map(value, number)?.push((field.into(), content));
            let tried = mismatch::digest(|| run(value));
            nth_map(value, number)?.pop();
            Some(tried)
        };
        let Some((tried, of_null)) = run_with(Value::Nil) else {
            break;
        };
        // A `ReplyTo` ignores its value, unlike a field that only accepts null.
        let mut is_reply_to =
            || run_with(invalid_value()).is_some_and(|(_, digest)| digest == of_null);
        match tried {
            Ok(given) if is_reply_to() => return Ok(given),
            // A retry that gets past the missing `ReplyTo` may report the real error.
            Err(error) if error.missing().is_some_and(|name| name != field) => reason = error,
            _ => {}
        }
    }
    Err(reason)
}

/// Returns the map with that index, in breadth-first order.
fn nth_map(value: &mut Value, mut number: usize) -> Option<&mut Vec<(Value, Value)>> {
    let mut next = std::collections::VecDeque::from([value]);
    let may_have_maps = |value: &&mut Value| value.is_map() || value.is_array();
    loop {
        match next.pop_front()? {
            Value::Map(map) => {
                if number == 0 {
                    return Some(map);
                }
                number -= 1;
                let inner = map.iter_mut().map(|(_, value)| value);
                next.extend(inner.filter(may_have_maps).take(MAPS_MAX));
            }
            Value::Array(items) => {
                next.extend(items.iter_mut().filter(may_have_maps).take(MAPS_MAX))
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::ReplyTo;
    use serde::Deserialize;

    use super::*;

    type To = ReplyTo<u8>;

    #[derive(Debug, Deserialize)]
    #[allow(dead_code, reason = "the tests read the text for debugging")]
    enum Call {
        Reward(i64, To),
        First(To, Option<u8>),
        Points(To),
        Ping,
        Set {
            to: To,
            text: String,
            ttl: Option<u8>,
        },
        Get {
            to: To,
        },
        Store {
            value: serde_json::Value,
        },
        Page {
            #[serde(deserialize_with = "if_valid")]
            size: Option<u8>,
            #[serde(default)]
            ratio: f32,
        },
        Maybe(#[serde(deserialize_with = "if_valid")] Option<Box<Call>>),
        Admin(Tagged),
        Mixed(bool, f64, String),
        Scores(BTreeMap<u32, (u8, u8)>, u128, To),
    }

    #[derive(Debug, Deserialize)]
    #[serde(tag = "op", deny_unknown_fields)]
    #[allow(dead_code, reason = "the tests read the text for debugging")]
    enum Tagged {
        Ban { who: String, to: To },
        Mute { days: u8, to: To },
    }

    fn if_valid<'de, T: Deserialize<'de>, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        Ok(T::deserialize(from).ok())
    }

    fn call(text: &str) -> String {
        let mut value: Value = serde_json::from_str(text).expect("it is JSON");
        let before = value.clone();
        let call = read::<Call>(&mut value, CallOrigin::LenientValue);
        assert_eq!(value, before);
        let (call, given) = match call {
            Ok(read) => read,
            Err(reason) => return reason.to_string(),
        };
        let at_actor: Call = rmp_serde::from_slice(&given.bytes).expect("the record is readable");
        assert_eq!(format!("{at_actor:?}"), format!("{call:?}"));
        format!("{call:?}")
    }

    #[test]
    fn the_reply_to_can_be_omitted_in_any_position() {
        for (text, wanted) in [
            (r#"{"Reward":[5]}"#, "Reward(5, ReplyTo)"),
            (r#"{"Reward":-5}"#, "Reward(-5, ReplyTo)"),
            (r#"{"Reward":[5,null]}"#, "Reward(5, ReplyTo)"),
            (r#"{"First":[5]}"#, "First(ReplyTo, Some(5))"),
            (r#"{"First":[null]}"#, "First(ReplyTo, None)"),
            (r#""Points""#, "Points(ReplyTo)"),
            (r#"{"Points":[]}"#, "Points(ReplyTo)"),
            (r#"{"Ping":[]}"#, "Ping"),
            (r#"{"Get":{}}"#, "Get { to: ReplyTo }"),
            (r#""Get""#, "Get { to: ReplyTo }"),
            (r#"["reward",5]"#, "Reward(5, ReplyTo)"),
            (r#"["ping"]"#, "Ping"),
            (r#"{"Maybe":"Pong"}"#, "Maybe(None)"),
            (r#"["page",5]"#, "Page { size: Some(5), ratio: 0.0 }"),
            (
                r#"["page","many",7.038531e-26]"#,
                "Page { size: None, ratio: 7.038531e-26 }",
            ),
            (
                r#"["set","a",7]"#,
                r#"Set { to: ReplyTo, text: "a", ttl: Some(7) }"#,
            ),
            (
                r#"["set",{"text":"a"}]"#,
                r#"Set { to: ReplyTo, text: "a", ttl: None }"#,
            ),
            (
                r#"["admin",{"op":"Ban","who":"a"}]"#,
                r#"Admin(Ban { who: "a", to: ReplyTo })"#,
            ),
            (
                r#"{"Set":{"text":"a"}}"#,
                r#"Set { to: ReplyTo, text: "a", ttl: None }"#,
            ),
            (
                r#"{"Admin":{"op":"Ban","who":"a"}}"#,
                r#"Admin(Ban { who: "a", to: ReplyTo })"#,
            ),
            (
                r#"{"Scores":[{"7":[1,2]},"18446744073709551616"]}"#,
                "Scores({7: (1, 2)}, 18446744073709551616, ReplyTo)",
            ),
        ] {
            assert_eq!(call(text), wanted);
        }
    }

    #[test]
    fn a_value_of_another_type_is_accepted_if_it_converts_exactly() {
        for (text, clean) in [
            (r#"{"Reward":5.0}"#, r#"{"Reward":5}"#),
            (r#"{"Reward":["5e1"]}"#, r#"{"Reward":50}"#),
            (r#"{"First":[2e2]}"#, r#"{"First":[200]}"#),
            (r#"["mixed","True","1.5",7]"#, r#"["mixed",true,1.5,"7"]"#),
            (r#"{"Set":{"text":5}}"#, r#"{"Set":{"text":"5"}}"#),
            (
                r#"{"Admin":{"op":"Mute","days":3.0}}"#,
                r#"{"Admin":{"op":"Mute","days":3}}"#,
            ),
        ] {
            assert_eq!(call(text), call(clean));
            assert!(!call(text).contains("expected"), "{}", call(text));
        }
    }

    #[test]
    fn an_invalid_call_gets_the_reason() {
        for (text, wanted) in [
            (r#"{"Reward":[]}"#, "too few"),
            (r#""Reward""#, "too few"),
            (r#"{"Reward":[5,6]}"#, "too many"),
            (r#"{"Reward":[5,null,7]}"#, "too many"),
            (
                r#"{"Reward":["five"]}"#,
                r#"`Reward[0]`: expected an integer of 64 bits, found the string "five""#,
            ),
            (r#"{"Reward":[1.5]}"#, "of 64 bits, found 1.5"),
            (
                r#"{"Scores":[{"7":[1,256]},1]}"#,
                "`Scores[0].7[1]`: expected an integer from 0 to 255, found 256",
            ),
            (r#"{"Set":null}"#, "`Set`: expected an object, found null"),
            (
                r#"{"award":[5]}"#,
                "unknown variant `award`, expected one of `Reward`",
            ),
            (r#"{"Set":{}}"#, "missing field `text`"),
            (r#"{"Set":{"text":5.0}}"#, "`Set.text`: expected a string"),
            (r#"{"Store":{}}"#, "missing field `value`"),
            (r#"{"Admin":{"op":1,"days":1}}"#, "unknown variant `1`"),
            (r#"{"Admin":{"op":1.0,"days":1}}"#, "unknown variant `1`"),
            (r#"{"Page":{}}"#, "missing field `size`"),
            (r#"["page",1,1e39]"#, "found 1e39"),
            (r#""Set""#, "too few"),
            (r#"["ping",1]"#, "too many"),
            (r#"["points",1,2]"#, "too many"),
            (r#"["reward",5,6]"#, "too many"),
            (r#"{"Scores":[{"7":[1]},1]}"#, "too few"),
            ("[]", "with its values: Reward"),
        ] {
            assert!(call(text).contains(wanted), "{text}: {}", call(text));
        }
    }
}
