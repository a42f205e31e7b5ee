//! Checks a call from outside against its actor's type, and makes the bytes that the actor reads.
//!
//! These bytes have the client's values, and not the serialization of the typed call. Otherwise a
//! `deserialize_with` would run twice, and an absent field would arrive as null.

use erased_serde::Serialize as ErasedValue;
use rmpv::Value;

use crate::gen_server::GenServer;
use crate::lenient::{self, CallOrigin, mismatch::Mismatch};
use crate::{encoding, round_trip};

/// See [`DecodedCall::serialized_value`].
const DEFAULTS_BYTES_MAX: usize = 64 * 1024;

/// The call type of an actor type, type-erased.
#[derive(Clone, Copy)]
pub(super) struct CallDecoder {
    pub(super) decode: fn(&mut Value, CallOrigin) -> Result<DecodedCall, Mismatch>,
    /// Whether the type or the API ignores unknown names: see [`GenServer::LENIENT_CALLS`].
    pub(super) is_lenient: bool,
    /// See [`GenServer::DROPPED`].
    pub(super) dropped: &'static [&'static str],
    is_readable: fn(&[u8]) -> bool,
    reads_as: fn(&[u8], &dyn ErasedValue) -> Option<bool>,
}

/// A call that its type accepts.
pub(super) struct DecodedCall {
    pub(super) is_public: bool,
    pub(super) is_read: bool,
    /// The client's values after the exact conversions, as MessagePack.
    pub(super) as_sent: Vec<u8>,
    /// The serialization of the typed call.
    pub(super) serialized: Result<Vec<u8>, String>,
    /// Whether the type has rejected a value and gone on.
    pub(super) has_hidden_rejection: bool,
    may_have_unknown_names: bool,
    typed: Box<dyn ErasedValue>,
}

impl CallDecoder {
    pub(super) fn of<G: GenServer>(is_lenient: bool) -> Self {
        Self {
            decode: decode::<G>,
            is_lenient: is_lenient || G::LENIENT_CALLS,
            dropped: G::DROPPED,
            is_readable: |bytes| encoding::read::<G::Call>(bytes).is_ok(),
            reads_as: round_trip::reads_as::<G::Call>,
        }
    }

    /// Deserializes a call whose values have types.
    pub(super) fn read(self, call: &mut Value) -> Result<DecodedCall, Mismatch> {
        let origin = if self.is_lenient {
            CallOrigin::LenientValue
        } else {
            CallOrigin::Value
        };
        (self.decode)(call, origin)
    }

    /// Bytes that the actor reads as this call. A few forms exist only outside of MessagePack, such
    /// as a list that leaves out a value before its `ReplyTo`. The typed call is then serialized.
    pub(super) fn exact_bytes(self, call: DecodedCall) -> Result<Vec<u8>, String> {
        if call.is_canonical() || (self.is_readable)(&call.as_sent) {
            return Ok(call.as_sent);
        }
        let serialized = call.serialized?;
        match (self.reads_as)(&serialized, &*call.typed) {
            Some(true) => Ok(serialized),
            _ => Err("its actor would read it as another value; give each value by its name and in its own type".to_owned()),
        }
    }
}

impl DecodedCall {
    /// Whether the type may have ignored a name of the client.
    pub(super) fn may_have_unknown_names(&self) -> bool {
        self.may_have_unknown_names && !self.is_canonical()
    }

    /// Whether the client has written the call just as its type does.
    fn is_canonical(&self) -> bool {
        self.serialized.as_ref() == Ok(&self.as_sent)
    }

    /// The serialization of the typed call, as an untyped value. None if its defaults make it much
    /// larger than the client's call, for which alone memory is reserved.
    pub(super) fn serialized_value(&self) -> Option<Value> {
        let serialized = self.serialized.as_ref().ok()?;
        let is_small = serialized.len() <= self.as_sent.len() + DEFAULTS_BYTES_MAX;
        is_small.then(|| encoding::read(serialized).ok())?
    }
}

fn decode<G: GenServer>(call: &mut Value, origin: CallOrigin) -> Result<DecodedCall, Mismatch> {
    let (typed, record) = lenient::read::<G::Call>(call, origin)?;
    let mut serialized = Vec::with_capacity(record.bytes.capacity());
    Ok(DecodedCall {
        is_public: (G::PUBLIC_CALLS.is_public).is_none_or(|is_public| is_public(&typed)),
        is_read: G::is_read(&typed),
        as_sent: record.bytes,
        has_hidden_rejection: record.has_hidden_rejection,
        may_have_unknown_names: record.may_have_unknown_names,
        serialized: encoding::append(&typed, &mut serialized)
            .map(|()| serialized)
            .map_err(|error| error.reason()),
        typed: Box::new(typed),
    })
}
