//! The rule for values from outside: one of another type is accepted if it converts exactly.
//!
//! ```text
//!   wanted       also accepted
//!   integer      5.0, 1e+17, "5", "5.0"
//!   float        "1.5"
//!   string       an integer, such as the key 1001; in a call, only if that is lenient
//!   boolean      "true", "False"
//! ```

use std::str::FromStr;

use rmpv::Value;

/// Below this, a 64-bit float holds each integer.
const FLOAT_EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// The most digits of a 128-bit integer.
const DIGITS_MAX: usize = 39;

/// With serde_json's feature `arbitrary_precision`, which any crate of an application can enable, a
/// fraction arrives as a map with this key and the number's text.
const ARBITRARY_PRECISION: &str = "$serde_json::private::Number";

/// The type of the MessagePack extension that holds the digits of a [`wide_integer`].
const WIDE_INTEGER: i8 = 1;

/// The value of a JSON integer that has more than 64 bits.
pub fn wide_integer(digits: &str) -> Value {
    Value::Ext(WIDE_INTEGER, digits.into())
}

/// The decimal digits, with their sign, of the integer that a float or a string stands for.
pub(super) fn integer(value: &Value) -> Option<String> {
    match *value {
        Value::F64(float) if float.abs() < FLOAT_EXACT => whole(&float.to_string()),
        // A larger float may be a rounded integer, unless it has few significant digits. JSON
        // parsers also turn integers beyond 64 bits into floats.
        Value::F64(float) if float.abs() <= u64::MAX as f64 => {
            let digits = whole(&float.to_string())?;
            (digits.trim_matches(['-', '0']).len() <= f64::DIGITS as usize).then_some(digits)
        }
        _ => whole(number_text(value)?),
    }
}

/// The finite number that a string stands for.
pub(super) fn float(value: &Value) -> Option<f64> {
    let float: f64 = number_text(value)?.parse().ok()?;
    float.is_finite().then_some(float)
}

/// The 32-bit float that is nearest to a float or a string. The error is a number beyond its range.
pub(super) fn single(value: &Value) -> Option<Result<f32, f64>> {
    let double = match *value {
        Value::F64(double) => double,
        _ => float(value)?,
    };
    // If the number was rounded to the middle between two floats, only its digits can decide.
    let extra_bits = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;
    let single = match double.to_bits().trailing_zeros() == extra_bits - 1 {
        true => double.to_string().parse().ok()?,
        false => double as f32,
    };
    Some(match single.is_finite() == double.is_finite() {
        true => Ok(single),
        false => Err(double),
    })
}

/// The text of an integer. A float has none: `5.0` may have been `5` or `5.00`.
pub(super) fn string(value: &Value) -> Option<String> {
    match value {
        Value::Integer(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Whether the number or the boolean that a string stands for prints as that string. `"007"` does
/// not.
pub(super) fn is_reversible(text: &str) -> bool {
    fn prints_alike<T: FromStr + ToString>(text: &str) -> bool {
        text.parse().is_ok_and(|value: T| value.to_string() == text)
    }
    prints_alike::<i128>(text)
        || prints_alike::<u128>(text)
        || prints_alike::<f64>(text)
        || prints_alike::<bool>(text)
}

/// The boolean that a string stands for.
pub(super) fn boolean(value: &Value) -> Option<bool> {
    value.as_str()?.trim().to_ascii_lowercase().parse().ok()
}

/// The boolean that a string of a form stands for, also that of a checkbox.
pub(crate) fn form_boolean(value: &Value) -> Option<bool> {
    match &*value.as_str()?.to_ascii_lowercase() {
        "on" | "1" => Some(true),
        "off" | "0" => Some(false),
        _ => boolean(value),
    }
}

/// The number that a string stands for: an integer if it is one, and otherwise a float.
pub(crate) fn number(value: &Value) -> Option<Value> {
    let integer = integer(value).and_then(|digits| {
        let unsigned = digits.parse::<u64>().map(Value::from);
        unsigned
            .or_else(|_| digits.parse::<i64>().map(Value::from))
            .ok()
    });
    integer.or_else(|| float(value).map(Value::from))
}

fn number_text(value: &Value) -> Option<&str> {
    if let Value::Ext(WIDE_INTEGER, digits) = value {
        return str::from_utf8(digits).ok();
    }
    let text = match value.as_map().map(Vec::as_slice) {
        Some([(key, text)]) if key.as_str() == Some(ARBITRARY_PRECISION) => text,
        _ => value,
    };
    text.as_str().map(str::trim)
}

/// The digits of a decimal number such as `-1.50e2`, if it is an integer. No float is involved, so
/// nothing is rounded.
fn whole(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (before, after) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = [before, after].concat();
    // Many countries write a thousand as `1.000`.
    let may_be_grouped = after.len() == 3 && before.len() <= 3 && mantissa == text;
    if before.is_empty() || may_be_grouped || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let significant = digits.trim_end_matches('0');
    let zeros = exponent + before.len() as i64 - significant.len() as i64;
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    match significant {
        "" => Some("0".to_owned()),
        _ => {
            let zeros = usize::try_from(zeros).ok().filter(|it| *it < DIGITS_MAX)?;
            Some([sign, significant, &"0".repeat(zeros)].concat())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_is_found_only_where_nothing_is_rounded_or_guessed() {
        let arbitrary = format!(r#"{{"{ARBITRARY_PRECISION}":"5.0"}}"#);
        for (json, wanted) in [
            ("5.0", Some(5)),
            ("-0.0", Some(0)),
            ("1e3", Some(1_000)),
            ("1e+17", Some(10_i128.pow(17))),
            ("9007199254740991.0", Some((1 << 53) - 1)),
            (r#"" +5 ""#, Some(5)),
            (r#""007""#, Some(7)),
            (r#""-1.50e2""#, Some(-150)),
            (r#""500e-2""#, Some(5)),
            (r#""9007199254740993.0""#, Some((1 << 53) + 1)),
            (&arbitrary, Some(5)),
            ("5.5", None),
            ("9007199254740993.0", None),
            ("1.2345678901234568e+17", None),
            ("100000000000000000001", None),
            (r#""1.000""#, None),
            (r#""1,000""#, None),
            (r#""1e999999999""#, None),
            (r#""5e""#, None),
            (r#""""#, None),
            (r#""-""#, None),
            ("true", None),
        ] {
            let digits = integer(&serde_json::from_str(json).expect("it is JSON"));
            assert_eq!(digits.map(|it| it.parse().unwrap()), wanted, "{json}");
        }
    }
}
