//! Makes the JSON of a method's reply or refusal, as `axum::Json` would make it of the same value.
//!
//! The actor usually writes that JSON itself. A reply has only MessagePack if release 0.2.18 has
//! stored it, if it comes later, if its node lacks the feature `http`, or if the JSON is too large.

use std::sync::Arc;

use crate::CallError;
use crate::untyped::{self, EncodedReply};
use rmpv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::super::problem::Problem;
use crate::untyped::json;

/// The reply type of a method, type-erased.
#[derive(Clone)]
pub(super) struct ReplyFormat {
    reserialize: fn(&[u8]) -> Option<Reserialized>,
    /// None if the method cannot refuse.
    status: Option<Arc<RefusalStatus>>,
}

/// The status of a refusal. None if it cannot be deserialized.
type RefusalStatus = dyn Fn(&EncodedReply) -> Option<u16> + Send + Sync;

/// A reply that has passed through its type.
struct Reserialized {
    packed: Vec<u8>,
    json: String,
}

impl ReplyFormat {
    pub(super) fn plain<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            reserialize: reserialize::<T>,
            status: None,
        }
    }

    pub(super) fn with_refusal<T, E>(status: fn(&E) -> u16) -> Self
    where
        T: Serialize + DeserializeOwned,
        E: Serialize + DeserializeOwned + 'static,
    {
        let status =
            move |reply: &EncodedReply| Some(status(&reply.read::<Result<T, E>>().ok()?.err()?));
        Self {
            status: Some(Arc::new(status)),
            ..Self::plain::<Result<T, E>>()
        }
    }

    pub(super) fn can_refuse(&self) -> bool {
        self.status.is_some()
    }

    /// The JSON of a reply, or the problem of a refusal.
    pub(super) fn respond(
        &self,
        reply: &EncodedReply,
    ) -> Result<Result<String, Problem>, CallError> {
        let json = json::escape_controls(match reply.json() {
            // A response adds a line break.
            Some(json) => String::with_capacity(json.len() + 1) + json,
            None => self.json_of(&reply.read()?)?,
        });
        let content = |prefix| Some(json.strip_prefix(prefix)?.strip_suffix('}')?.to_owned());
        // A later release of the method may refuse, even if this one cannot.
        if !self.can_refuse() && !reply.is_refusal() {
            return Ok(Ok(json));
        }
        if let Some(value) = content(r#"{"Ok":"#) {
            return Ok(Ok(value));
        }
        let refusal = content(r#"{"Err":"#).and_then(|json| RawValue::from_string(json).ok());
        let refusal = refusal.ok_or_else(|| CallError::unreadable_answer("it is no `Result`"))?;
        let status = self.status.as_ref().and_then(|status| status(reply));
        Ok(Err(Problem::refused(
            status.unwrap_or(409),
            refusal,
            reply.is_refusal(),
        )))
    }

    /// Converts MessagePack. The type could change the value, so it is used only if it has a unit
    /// struct or a 128-bit integer, which MessagePack writes like other values.
    fn json_of(&self, reply: &Value) -> Result<String, CallError> {
        let converted =
            |value: &Value| serde_json::to_string(value).map_err(|error| error.to_string());
        let needs_type = |typed: &Reserialized| {
            untyped::unpacked(&typed.packed)
                .and_then(|value| converted(&value))
                .as_ref()
                != Ok(&typed.json)
        };
        match self.through_type(reply).filter(needs_type) {
            Some(typed) => Ok(typed.json),
            None => converted(reply).map_err(|reason| {
                CallError::unreadable_answer(format_args!("JSON cannot represent it: {reason}"))
            }),
        }
    }

    fn through_type(&self, reply: &Value) -> Option<Reserialized> {
        (self.reserialize)(&untyped::packed(reply).ok()?)
    }
}

fn reserialize<T: Serialize + DeserializeOwned>(packed: &[u8]) -> Option<Reserialized> {
    let reply: T = untyped::unpacked(packed).ok()?;
    Some(Reserialized {
        packed: untyped::packed(&reply).ok()?,
        json: serde_json::to_string(&reply).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Unit;

    #[derive(Serialize, Deserialize)]
    struct Ticket {
        #[serde(skip_deserializing)]
        id: u8,
        tags: Vec<String>,
    }

    #[test]
    fn a_reply_in_messagepack_has_the_json_of_its_value() {
        fn check<T: Serialize + DeserializeOwned>(reply: T) {
            let stored = untyped::unpacked(&untyped::packed(&reply).unwrap()).unwrap();
            let json = ReplyFormat::plain::<T>().json_of(&stored);
            assert_eq!(json, Ok(serde_json::to_string(&reply).unwrap()));
        }
        check(Ticket {
            id: 1,
            tags: Vec::new(),
        });
        check((Unit, u128::MAX, -1_i128));
        check(BTreeMap::from([(7, 0.1_f32)]));
    }
}
