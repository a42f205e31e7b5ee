//! Checks that a serialized value is deserialized as the same value. Some are not: MessagePack
//! serializes `Some(None)` and `None` alike, and serde's attributes can differ by direction.

use std::any::type_name;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt::{self, Write};
use std::sync::Mutex;

use erased_serde::Serialize as ErasedValue;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::hidden_null::{HIDDEN_NULL, has_hidden_null};
use crate::encoding::{append_own, collect, read, write};
use crate::error::CallError;
use crate::log::warn;
use crate::protocol::blob::Blob;
use crate::util::panics::caught;
use crate::util::sync::lock;

/// The MessagePack header of a 16-byte string. A 128-bit integer has it too.
const WIDE: [u8; 2] = [0xc4, 16];

/// Checks that a state, a row or an event equals `again`, its deserialized copy. `discard` gets the
/// copy, since its destructor is user code.
pub(crate) fn check_state<T: Serialize>(
    state: &T,
    written: &[u8],
    again: T,
    discard: impl FnOnce(T),
) -> Result<(), String> {
    let differs = differs(state, &again);
    discard(again);
    if !differs {
        Ok(())
    } else if has_hidden_null(state, written) {
        Err(HIDDEN_NULL.to_owned())
    } else {
        Err("it is read back as another value; give its type the same serde attributes for both directions".to_owned())
    }
}

/// Checks a call that the `written` bytes contain. A changed 128-bit integer and a lost `Some` are
/// errors. A debug build warns of any other change.
pub(crate) fn check_call<T: Serialize + DeserializeOwned>(
    call: &T,
    written: &[u8],
) -> Result<(), CallError> {
    check_wide(call, written).map_err(CallError::Codec)?;
    if has_hidden_null(call, written) && !survives(call) {
        return Err(CallError::Codec(HIDDEN_NULL.to_owned()));
    }
    if cfg!(debug_assertions) {
        warn_of_change::<T>(call);
    }
    Ok(())
}

/// Logs a warning, once for each type, if a value is read as a `T` that differs from it.
pub(crate) fn warn_of_change<T: Serialize + DeserializeOwned>(value: &dyn ErasedValue) {
    warn_unless_equal(type_name::<T>(), value, reads_as::<T>);
}

/// Whether these bytes are deserialized as this value. None if they are unreadable.
pub(crate) fn reads_as<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    value: &dyn ErasedValue,
) -> Option<bool> {
    Some(!differs(value, &read::<T>(bytes).ok()?))
}

/// Serializes a value that is stored for later, and reads it back. Otherwise it might wait for ever
/// for a release that can read it.
pub(crate) fn write_checked<T: Serialize + DeserializeOwned>(value: &T) -> Result<Blob, CallError> {
    let bytes = collect(|to| append_own(value, to))?;
    check_call(value, &bytes)?;
    read::<T>(&bytes).map_err(|reason| {
        CallError::Codec(format!("{reason}; change its type or its serde attributes"))
    })?;
    Ok(bytes)
}

/// Returns a function that makes deserialized copies of a value, which need not be `Clone`.
pub(crate) fn copier<T: Serialize + DeserializeOwned>(
    value: &T,
) -> Result<impl Fn() -> T + use<T>, CallError> {
    let bytes = write_checked(value)?;
    Ok(move || read(&bytes).expect("it was read back"))
}

/// Checks that a value survives a round trip, if the `written` bytes may contain a 128-bit integer.
/// MessagePack has no such integers, so they are serialized as 16 bytes. Inside `flatten` and some
/// enums, serde buffers the bytes first, and then looks for a type that they fit.
fn check_wide<T: Serialize + DeserializeOwned>(value: &T, written: &[u8]) -> Result<(), String> {
    // Text rarely contains the first byte, and searching for a single byte is fast.
    if !written.contains(&WIDE[0]) || !written.windows(2).any(|start| start == WIDE) {
        return Ok(());
    }
    if survives(value) {
        return Ok(());
    }
    Err("a number of 128 bits is not read back inside of `flatten`, `tag` or `untagged`; serialize it as text there".to_owned())
}

/// Whether a value is read back as it is.
#[cold]
fn survives<T: Serialize + DeserializeOwned>(value: &T) -> bool {
    write(value).is_ok_and(|written| reads_as::<T>(&written, value) == Some(true))
}

/// The reader of the value reports an error or a panic, so both are ignored here.
fn warn_unless_equal(
    name: &'static str,
    value: &dyn ErasedValue,
    reads_as: fn(&[u8], &dyn ErasedValue) -> Option<bool>,
) {
    static REPORTED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let is_equal = caught(|| reads_as(&write(&value).ok()?, value));
    if is_equal.flatten() == Some(false) && lock(&REPORTED).insert(name) {
        warn!(
            "a value of `{name}` is read back as another value; \
             give its type the same serde attributes for both directions"
        );
    }
}

/// Whether two values differ, as far as their byte histograms show.
fn differs(one: &dyn ErasedValue, other: &dyn ErasedValue) -> bool {
    // Unlike MessagePack, postcard and the debug text distinguish such values.
    match (Histogram::of(one), Histogram::of(other)) {
        (Some(one), Some(other)) => one != other,
        _ => false,
    }
}

/// How often each byte occurs in a value's postcard encoding, or in its debug text if postcard
/// cannot serialize the type. Order is ignored, since a `HashMap` has its entries in any order.
#[derive(PartialEq)]
struct Histogram([u32; 256]);

impl Histogram {
    fn of(value: &dyn ErasedValue) -> Option<Self> {
        let written = postcard::serialize_with_flavor(value, Self([0; 256]));
        written.ok().or_else(|| {
            let mut text = Self([0; 256]);
            write!(text, "{:?}", serde_fmt::to_debug(value)).ok()?;
            Some(text)
        })
    }
}

impl Write for Histogram {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        postcard::ser_flavors::Flavor::try_extend(self, text.as_bytes()).map_err(|_| fmt::Error)
    }
}

impl postcard::ser_flavors::Flavor for Histogram {
    type Output = Self;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0[usize::from(byte)] += 1;
        Ok(())
    }

    // Without optimisation, an iterator would make several calls for each byte.
    fn try_extend(&mut self, mut bytes: &[u8]) -> Result<(), Infallible> {
        while let [byte, remaining @ ..] = bytes {
            self.0[*byte as usize] += 1;
            bytes = remaining;
        }
        Ok(())
    }

    fn finalize(self) -> Result<Self, Infallible> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};

    use serde::Deserialize;

    use super::*;
    use crate::encoding::write;

    #[test]
    fn what_is_not_read_back_as_it_was_is_found() {
        let check = |value: &Option<Option<u8>>| {
            let written = write(value).expect("it is written");
            check_state(value, &written, read(&written).expect("it is read"), drop)
        };
        assert_eq!(check(&Some(Some(1))), Ok(()));
        assert!(check(&Some(None)).is_err());
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    #[serde(untagged)]
    enum Loose {
        Text(String),
        Wide(u128),
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    #[serde(tag = "kind")]
    enum Tagged {
        Wide { number: i128 },
    }

    #[test]
    fn a_wide_number_never_becomes_another_value() {
        fn check<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), String> {
            check_wide(value, &write(value).expect("it is written"))
        }
        let is_written = |value: &Loose| check(value).is_ok();
        // Its bytes are also valid text.
        assert!(!is_written(&Loose::Wide(5)) && !is_written(&Loose::Wide(u128::MAX)));
        assert!(is_written(&Loose::Text("five".to_owned())));
        assert!(check(&Tagged::Wide { number: -5 }).is_err());
        assert_eq!(check(&(u128::MAX, i128::MIN)), Ok(()));
    }

    #[derive(Serialize, Deserialize)]
    struct Flat {
        odd: Option<Option<u8>>,
        names: HashMap<String, f64>,
        #[serde(flatten)]
        unknown: BTreeMap<String, serde_json::Value>,
    }

    #[test]
    fn what_is_not_read_back_as_it_was_is_found_beside_unknown_fields() {
        let value = serde_json::json!({"a": [1, -2, 2.5, true], "b": null});
        for (odd, is_valid) in [(Some(Some(1)), true), (None, true), (Some(None), false)] {
            let state = Flat {
                odd,
                names: (0..20).map(|n| (n.to_string(), 0.1)).collect(),
                unknown: [("later".to_owned(), value.clone())].into(),
            };
            let written = write(&state).expect("it is written");
            assert_eq!(
                check_state(&state, &written, read(&written).expect("it is read"), drop).is_ok(),
                is_valid
            );
        }
    }
}
