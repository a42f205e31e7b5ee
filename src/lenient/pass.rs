//! One pass of the deserializer over a value, and its record: the MessagePack of all that the type
//! was given, after the conversions. An actor deserializes a call from that record, so the call
//! does not depend on how its type serializes.

use std::cell::{Cell, RefCell};
use std::ptr;

use rmp::encode;
use rmpv::Value;
use serde::Serialize;

use super::exact;

/// Where a call comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallOrigin {
    /// A format whose values have types, such as JSON.
    Value,
    /// Like `Value`, and an integer may stand for a string.
    LenientValue,
    /// A query, which has only strings. One may also stand for a checkbox, or for a list of one
    /// item.
    Query,
}

/// How values are presented to a type that does not say what it wants. Inside `flatten`, `tag` and
/// `untagged`, serde buffers values before it knows their types, and then converts none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Buffered {
    Unchanged,
    /// A float that stands for an integer is presented as that integer.
    WholeFloats,
    /// A float or a map's key that stands for an integer is presented as that integer.
    IntegerKeys,
}

/// The values that a type was given.
pub(crate) struct PassRecord {
    /// Their MessagePack. It is not valid if the type has not read all of its input.
    pub(crate) bytes: Vec<u8>,
    /// Whether the type may have ignored a name. A struct says so, but a buffer of serde does not.
    pub(crate) may_have_unknown_names: bool,
    /// Whether the type has rejected a value and gone on, as an `untagged` enum and a flattened
    /// `Option` do.
    pub(crate) has_hidden_rejection: bool,
}

pub(super) struct Pass {
    origin: CallOrigin,
    buffered: Buffered,
    /// Whether it makes only conversions that can be made backwards.
    is_reversible: bool,
    /// The address of the latest key of a map.
    key: Cell<*const Value>,
    /// The address of the latest value that a struct reads.
    fields: Cell<*const Value>,
    may_have_unknown_names: Cell<bool>,
    record: RefCell<Option<Vec<u8>>>,
}

impl Pass {
    /// A pass that records nothing.
    pub(super) fn new(buffered: Buffered, is_reversible: bool) -> Self {
        Self {
            origin: CallOrigin::LenientValue,
            buffered,
            is_reversible,
            key: Cell::new(ptr::null()),
            fields: Cell::new(ptr::null()),
            may_have_unknown_names: Cell::new(false),
            record: RefCell::new(None),
        }
    }

    pub(super) fn recording(origin: CallOrigin, buffered: Buffered) -> Self {
        Self {
            origin,
            record: RefCell::new(Some(Vec::with_capacity(128))),
            ..Self::new(buffered, false)
        }
    }

    pub(super) fn into_record(self, has_hidden_rejection: bool) -> PassRecord {
        PassRecord {
            bytes: self.record.into_inner().unwrap_or_default(),
            may_have_unknown_names: self.may_have_unknown_names.get(),
            has_hidden_rejection,
        }
    }

    pub(super) fn is_of_query(&self) -> bool {
        self.origin == CallOrigin::Query
    }

    /// Whether this value may be converted to a string. The key of a map always may.
    pub(super) fn may_be_string(&self, value: &Value) -> bool {
        self.origin != CallOrigin::Value || self.is_key(value)
    }

    /// Whether this value may be converted to a number or a boolean.
    pub(super) fn may_convert(&self, value: &Value) -> bool {
        !self.is_reversible || value.as_str().is_none_or(exact::is_reversible)
    }

    pub(super) fn abandon_record(&self) {
        self.record.take();
    }

    pub(super) fn presents_as_integer(&self, value: &Value) -> bool {
        match value {
            Value::F64(_) => self.buffered != Buffered::Unchanged,
            _ => {
                self.buffered == Buffered::IntegerKeys
                    && self.is_key(value)
                    && self.may_convert(value)
            }
        }
    }

    pub(super) fn is_key(&self, value: &Value) -> bool {
        ptr::eq(value, self.key.get())
    }

    pub(super) fn begin_key(&self, key: &Value) {
        self.key.set(key);
    }

    /// Records a scalar, and returns it.
    pub(super) fn record<T: Serialize>(&self, scalar: T) -> T {
        self.write(|to| rmp_serde::encode::write(to, &scalar));
        scalar
    }

    pub(super) fn record_bytes<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        self.write(|to| encode::write_bin(to, bytes));
        bytes
    }

    /// Records a value that the type does not know. The actor's release may know it.
    pub(super) fn record_ignored(&self, value: &Value) {
        self.may_have_unknown_names.set(true);
        self.write(|to| rmpv::encode::write_value(to, value));
    }

    /// Replaces the value at `start`, which is not the scalar that the type wants, by an empty map.
    /// The type may go on after the error, and rmp-serde then skips only one byte.
    pub(super) fn record_mismatch(&self, start: usize) {
        self.write(|to| to.truncate(start));
        self.write(|to| encode::write_map_len(to, 0));
    }

    pub(super) fn begin_struct(&self, fields: &Value) {
        self.fields.set(fields);
    }

    pub(super) fn begin_map(&self, map: &Value, len: usize) {
        if !ptr::eq(map, self.fields.get()) {
            self.may_have_unknown_names.set(true);
        }
        self.write(|to| encode::write_map_len(to, len as u32));
    }

    /// Begins a variant that has content.
    pub(super) fn begin_variant(&self, name: &str) {
        self.write(|to| encode::write_map_len(to, 1));
        self.record(name);
    }

    /// Makes an array of the `len` values from `start` on. Only now is their number known.
    pub(super) fn end_array(&self, start: usize, len: usize) {
        self.write(|to| {
            let items_bytes = to.len() - start;
            encode::write_array_len(to, len as u32).map(|_| to[start..].rotate_left(items_bytes))
        });
    }

    /// The position of the next value in the record.
    pub(super) fn position(&self) -> usize {
        self.record.borrow().as_ref().map_or(0, Vec::len)
    }

    /// A write to a vector cannot fail, so its result is ignored.
    fn write<R>(&self, write: impl FnOnce(&mut Vec<u8>) -> R) {
        self.record.borrow_mut().as_mut().map(write);
    }
}
