//! Says where and why a value does not fit its Rust type, in the words of JSON.
//!
//! serde hides some mismatches: those of an `untagged` enum's variants, and of a flattened
//! `Option`. It still builds them through this file, so [`digest`] and [`rejects_value`] see
//! them.

use std::cell::Cell;
use std::fmt::{self, Display};

use rmpv::Value;
use serde::de::{self, Expected, Unexpected};
use xxhash_rust::xxh3::xxh3_64;

/// The most characters of a client's string that a message repeats.
const QUOTED_MAX: usize = 40;

thread_local! {
    /// The sum of the hashes of this thread's mismatches.
    static DIGEST: Cell<u64> = const { Cell::new(0) };
    /// How many of them were about a value, and not about the name of a field.
    static REJECTIONS: Cell<u64> = const { Cell::new(0) };
}

/// Why a value cannot be deserialized.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The place in the value, such as `.items`, `[2]` and `.count`.
    path: Vec<String>,
    cause: MismatchCause,
    text: String,
}

#[derive(Debug)]
enum MismatchCause {
    MissingField(&'static str),
    UnknownField(String),
    /// The type would ignore the name at the end of the path.
    IgnoredName,
    UnknownVariant,
    ListForString,
    NotInteger,
    Other,
}

/// Also returns a hash of all mismatches that `deserialize` meets. Without any it is zero.
pub(crate) fn digest<T>(deserialize: impl FnOnce() -> T) -> (T, u64) {
    let before = DIGEST.get();
    (deserialize(), DIGEST.get().wrapping_sub(before))
}

/// Also returns whether `deserialize` rejects a value, even if it then goes on.
pub(super) fn rejects_value<T>(deserialize: impl FnOnce() -> T) -> (T, bool) {
    let before = REJECTIONS.get();
    (deserialize(), REJECTIONS.get() != before)
}

impl Mismatch {
    fn new(cause: MismatchCause, text: String) -> Self {
        DIGEST.set(DIGEST.get().wrapping_add(xxh3_64(text.as_bytes())));
        let path = Vec::new();
        let mismatch = Self { path, cause, text };
        REJECTIONS.set(REJECTIONS.get() + u64::from(mismatch.is_about_value()));
        mismatch
    }

    /// The mismatch of a name that its type would ignore.
    pub(crate) fn ignored_name() -> Self {
        let text = "this name is unknown; check its spelling";
        Self::new(MismatchCause::IgnoredName, text.to_owned())
    }

    /// The name of the missing field, if that is the cause.
    pub(super) fn missing(&self) -> Option<&'static str> {
        match self.cause {
            MismatchCause::MissingField(field) => Some(field),
            _ => None,
        }
    }

    pub(super) fn wants_integer(&self) -> bool {
        matches!(self.cause, MismatchCause::NotInteger)
    }

    pub(crate) fn is_list_for_string(&self) -> bool {
        matches!(self.cause, MismatchCause::ListForString)
    }

    /// Whether the cause is a field or a variant that the type does not know.
    pub(crate) fn is_unknown_name(&self) -> bool {
        matches!(
            self.cause,
            MismatchCause::UnknownField(_)
                | MismatchCause::IgnoredName
                | MismatchCause::UnknownVariant
        )
    }

    /// Whether the cause is a value, and not a missing or an unknown field.
    pub(crate) fn is_about_value(&self) -> bool {
        !matches!(
            self.cause,
            MismatchCause::MissingField(_) | MismatchCause::UnknownField(_)
        )
    }

    /// The path of the bad argument of a method, without the name of the method.
    pub(crate) fn argument(&self) -> Option<String> {
        let path = self.path.get(1..)?.concat();
        let path = match &self.cause {
            MismatchCause::MissingField(name) => format!("{path}.{name}"),
            MismatchCause::UnknownField(name) => format!("{path}.{name}"),
            _ => path,
        };
        path.strip_prefix('.').map(str::to_owned)
    }

    /// The same mismatch, seen from the map that has the value under `key`.
    pub(crate) fn under(mut self, key: &Value) -> Self {
        let key = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
        self.path.insert(0, format!(".{}", shortened(&key)));
        self
    }

    /// The same mismatch, seen from the array that has the value at `index`.
    pub(crate) fn at(mut self, index: usize) -> Self {
        self.path.insert(0, format!("[{index}]"));
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.concat();
        if !path.is_empty() {
            write!(f, "`{}`: ", path.strip_prefix('.').unwrap_or(&path))?;
        }
        f.write_str(&self.text)
    }
}

impl std::error::Error for Mismatch {}

impl de::Error for Mismatch {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(MismatchCause::Other, text.to_string())
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(
            MismatchCause::MissingField(field),
            format!("missing field `{field}`"),
        )
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        let name = shortened(name);
        let text = de::value::Error::unknown_field(&name, known).to_string();
        Self::new(MismatchCause::UnknownField(name), text)
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        let text = de::value::Error::unknown_variant(name, known).to_string();
        Self::new(MismatchCause::UnknownVariant, text)
    }

    fn invalid_type(is: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let description = expected.to_string();
        let text = format!("expected {}, found {}", wanted(&description), found(is));
        let wants_integer = wanted_integer(&description).is_some();
        match is {
            Unexpected::Float(float) if wants_integer && float.fract() == 0.0 => {
                let advice = "if it is in range and not rounded, write it as a string of digits";
                Self::new(MismatchCause::NotInteger, format!("{text}; {advice}"))
            }
            _ if wants_integer => Self::new(MismatchCause::NotInteger, text),
            Unexpected::Seq if description == "a string" => {
                Self::new(MismatchCause::ListForString, text)
            }
            _ => Self::new(MismatchCause::Other, text),
        }
    }

    fn invalid_value(is: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(is, expected)
    }

    fn invalid_length(len: usize, expected: &dyn Expected) -> Self {
        let wanted = wanted(&expected.to_string());
        Self::custom(format!("expected {wanted}, found an array of {len}"))
    }
}

/// Translates serde's description of an integer type. None for another type.
fn wanted_integer(description: &str) -> Option<String> {
    let range = |min: i64, max: i64| format!("an integer from {min} to {max}");
    Some(match description {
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
        _ => return None,
    })
}

/// Translates serde's description of a type.
fn wanted(description: &str) -> String {
    match description {
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a sequence" => "an array".to_owned(),
        "a map" => "an object".to_owned(),
        other => match other.split(' ').next() {
            Some("struct" | "internally" | "adjacently") => "an object".to_owned(),
            Some("tuple") => "an array".to_owned(),
            Some("unit") => "null".to_owned(),
            _ => wanted_integer(other).unwrap_or_else(|| other.to_owned()),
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
