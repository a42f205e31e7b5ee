//! Says where and why a value does not fit its Rust type, in the words of JSON.

use std::fmt::{self, Display};

use rmpv::Value;
use serde::de::{self, Expected, Unexpected};

/// The most characters of a client's string that a message repeats.
const QUOTED_MAX: usize = 40;

/// Why a value cannot be deserialized.
#[derive(Debug)]
pub(super) struct Mismatch {
    /// The place in the value, such as `.items[2].count`.
    path: String,
    cause: MismatchCause,
}

#[derive(Debug)]
enum MismatchCause {
    MissingField(&'static str),
    Other(String),
}

impl Mismatch {
    /// The name of the missing field, if that is the cause.
    pub(super) fn missing(&self) -> Option<&'static str> {
        match self.cause {
            MismatchCause::MissingField(field) => Some(field),
            MismatchCause::Other(_) => None,
        }
    }

    /// The same mismatch, seen from the map that has the value under `key`.
    pub(super) fn under(mut self, key: &Value) -> Self {
        let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
        self.path = format!(".{}{}", shortened(&key), self.path);
        self
    }

    /// The same mismatch, seen from the array that has the value at `index`.
    pub(super) fn at(mut self, index: usize) -> Self {
        self.path = format!("[{index}]{}", self.path);
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let path = self.path.strip_prefix('.').unwrap_or(&self.path);
            write!(f, "`{path}`: ")?;
        }
        match &self.cause {
            MismatchCause::MissingField(field) => write!(f, "missing field `{field}`"),
            MismatchCause::Other(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Mismatch {}

impl de::Error for Mismatch {
    fn custom<T: Display>(text: T) -> Self {
        let (path, cause) = (String::new(), MismatchCause::Other(text.to_string()));
        Self { path, cause }
    }

    fn missing_field(field: &'static str) -> Self {
        let (path, cause) = (String::new(), MismatchCause::MissingField(field));
        Self { path, cause }
    }

    fn invalid_type(is: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let wanted = wanted(&expected.to_string());
        let advice = match is {
            Unexpected::Float(it) if it.fract() == 0.0 && wanted.starts_with("an integer") => {
                "; if it is in range and not rounded, write it as a string of digits"
            }
            _ => "",
        };
        Self::custom(format!("expected {wanted}, found {}{advice}", found(is)))
    }

    fn invalid_value(is: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(is, expected)
    }

    fn invalid_length(len: usize, expected: &dyn Expected) -> Self {
        let wanted = wanted(&expected.to_string());
        Self::custom(format!("expected {wanted}, found an array of {len}"))
    }
}

/// Translates serde's description of a type.
fn wanted(description: &str) -> String {
    let range = |min: i64, max: i64| format!("an integer from {min} to {max}");
    match description {
        "u8" => range(0, u8::MAX.into()),
        "u16" => range(0, u16::MAX.into()),
        "u32" => range(0, u32::MAX.into()),
        "i8" => range(i8::MIN.into(), i8::MAX.into()),
        "i16" => range(i16::MIN.into(), i16::MAX.into()),
        "i32" => range(i32::MIN.into(), i32::MAX.into()),
        "u64" | "usize" => "an integer of 64 bits without a sign".to_owned(),
        "i64" | "isize" => "an integer of 64 bits".to_owned(),
        "u128" => "an integer of 128 bits without a sign".to_owned(),
        "i128" => "an integer of 128 bits".to_owned(),
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a sequence" => "an array".to_owned(),
        "a map" => "an object".to_owned(),
        other => match other.split(' ').next() {
            Some("struct" | "internally" | "adjacently") => "an object".to_owned(),
            Some("tuple") => "an array".to_owned(),
            Some("unit") => "null".to_owned(),
            _ => other.to_owned(),
        },
    }
}

fn found(value: Unexpected<'_>) -> String {
    match value {
        Unexpected::Unit | Unexpected::Option => "null".to_owned(),
        Unexpected::Bool(it) => it.to_string(),
        Unexpected::Unsigned(it) => it.to_string(),
        Unexpected::Signed(it) => it.to_string(),
        Unexpected::Float(it) => format!("{it:?}"),
        Unexpected::Str(it) => format!("the string {:?}", shortened(it)),
        Unexpected::Seq => "an array".to_owned(),
        Unexpected::Map => "an object".to_owned(),
        other => other.to_string(),
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
