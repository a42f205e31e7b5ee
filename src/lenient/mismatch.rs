//! Says where and why a value does not fit its Rust type, in the words of JSON.
//!
//! serde hides some mismatches: those of an `untagged` enum's variants, and of a flattened
//! `Option`. It still builds them through this file, so [`digest`] and [`rejected_strings`] see
//! them.

use std::cell::{Cell, RefCell};
use std::fmt::{self, Display};

use rmpv::Value;
use serde::de::{self, Expected, Unexpected};
use xxhash_rust::xxh3::xxh3_64;

/// The most characters of a client's string that a message repeats.
const QUOTED_MAX: usize = 40;

thread_local! {
    /// The sum of the hashes of this thread's mismatches.
    static DIGEST: Cell<u64> = const { Cell::new(0) };
    static REJECTED: RefCell<Option<Vec<RejectedString>>> = const { RefCell::new(None) };
}

/// Why a value cannot be deserialized.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The place in the value, such as `.items`, `[2]` and `.count`.
    path: Vec<String>,
    cause: MismatchCause,
}

#[derive(Debug)]
enum MismatchCause {
    MissingField(&'static str),
    UnknownField { name: String, text: String },
    Other(String),
}

/// A string that a type has not accepted.
pub(crate) struct RejectedString {
    /// The address of its text, which tells it from an equal string.
    pub(crate) address: *const u8,
    /// The description of the type, such as `an array`.
    pub(crate) wanted: String,
}

/// Also returns a hash of all mismatches that `deserialize` meets. Without any it is zero.
pub(crate) fn digest<T>(deserialize: impl FnOnce() -> T) -> (T, u64) {
    let before = DIGEST.get();
    (deserialize(), DIGEST.get().wrapping_sub(before))
}

/// Also returns the strings that `deserialize` rejects.
pub(crate) fn rejected_strings<T>(deserialize: impl FnOnce() -> T) -> (T, Vec<RejectedString>) {
    /// Ends the collection, even if the application's type panics.
    struct RejectionGuard;

    impl Drop for RejectionGuard {
        fn drop(&mut self) {
            REJECTED.take();
        }
    }

    let _guard = RejectionGuard;
    REJECTED.set(Some(Vec::new()));
    (deserialize(), REJECTED.take().unwrap_or_default())
}

impl Mismatch {
    fn new(cause: MismatchCause) -> Self {
        let text = match &cause {
            MismatchCause::MissingField(field) => *field,
            MismatchCause::UnknownField { text, .. } | MismatchCause::Other(text) => text,
        };
        DIGEST.set(DIGEST.get().wrapping_add(xxh3_64(text.as_bytes())));
        let path = Vec::new();
        Self { path, cause }
    }

    /// The name of the missing field, if that is the cause.
    pub(super) fn missing(&self) -> Option<&'static str> {
        match self.cause {
            MismatchCause::MissingField(field) => Some(field),
            MismatchCause::UnknownField { .. } | MismatchCause::Other(_) => None,
        }
    }

    pub(super) fn wants_integer(&self) -> bool {
        matches!(&self.cause, MismatchCause::Other(text) if text.starts_with("expected an integer"))
    }

    /// The path of the bad argument of a method, without the name of the method.
    pub(crate) fn argument(&self) -> Option<String> {
        let path = self.path.get(1..)?.concat();
        let path = match &self.cause {
            MismatchCause::MissingField(name) => format!("{path}.{name}"),
            MismatchCause::UnknownField { name, .. } => format!("{path}.{name}"),
            MismatchCause::Other(_) => path,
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
        match &self.cause {
            MismatchCause::MissingField(field) => write!(f, "missing field `{field}`"),
            MismatchCause::UnknownField { text, .. } | MismatchCause::Other(text) => {
                f.write_str(text)
            }
        }
    }
}

impl std::error::Error for Mismatch {}

impl de::Error for Mismatch {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(MismatchCause::Other(text.to_string()))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(MismatchCause::MissingField(field))
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        let name = shortened(name);
        let text = de::value::Error::unknown_field(&name, known).to_string();
        Self::new(MismatchCause::UnknownField { name, text })
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        record_rejection(name, "a variant");
        Self::custom(de::value::Error::unknown_variant(name, known))
    }

    fn invalid_type(is: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let wanted = wanted(&expected.to_string());
        if let Unexpected::Str(text) = is {
            record_rejection(text, &wanted);
        }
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

fn record_rejection(text: &str, wanted: &str) {
    REJECTED.with_borrow_mut(|rejected| {
        if let Some(rejected) = rejected {
            rejected.push(RejectedString {
                address: text.as_ptr(),
                wanted: wanted.to_owned(),
            });
        }
    });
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
