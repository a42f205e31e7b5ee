//! Reads the arguments of a request to the typed API, from its body or its query.

use rmpv::Value;
use serde::de::Error as _;

use super::decode::{CallDecoder, DecodedCall};
use super::query;
use crate::lenient::mismatch::Mismatch;

/// A request to a method of the typed API.
#[derive(Debug)]
pub struct MethodRequest {
    /// The name of the method.
    pub method: &'static str,
    /// The arguments of a `POST`.
    pub body: Option<Value>,
    /// The parameters of the query, without the actor's key.
    pub query: Vec<(String, String)>,
}

impl MethodRequest {
    /// Takes the body, as a call. A `GET` has none.
    pub(super) fn take_call(&mut self) -> Option<Value> {
        Some(query::call_of(self.method, self.body.take()?))
    }

    /// Deserializes the call of [`take_call`](Self::take_call), or else the query.
    pub(super) fn decode(
        &self,
        decoder: CallDecoder,
        body: Option<Value>,
    ) -> Result<DecodedCall, Mismatch> {
        let Some(mut body) = body else {
            return query::decode(decoder, self.method, &self.query);
        };
        let call = decoder.read(&mut body)?;
        match self.query.first().filter(|_| !decoder.is_lenient) {
            Some((name, _)) => {
                let reason = "a POST has no arguments in its query; put them into the body";
                let mismatch = Mismatch::custom(reason).under(&name.as_str().into());
                Err(mismatch.under(&self.method.into()))
            }
            None => Ok(call),
        }
    }
}
