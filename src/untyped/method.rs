//! Reads the arguments of a request to the typed API, and decides about the names that its method
//! does not know.

use std::sync::LazyLock;

use heck::{ToLowerCamelCase, ToSnakeCase};
use rmpv::Value;

use super::decode::{CallDecoder, DecodedCall};
use super::names::{self, NameProbe, UnmatchedName};
use super::query::{self, ARGUMENTS};
use crate::encoding;
use crate::lenient::CallOrigin;
use crate::lenient::mismatch::Mismatch;
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};

/// A request to a method of the typed API.
#[derive(Debug)]
pub struct MethodRequest {
    /// The name of the method.
    pub method: &'static str,
    /// The arguments of a `POST`.
    pub body: Option<Value>,
    /// The parameters of the query, without the actor's key.
    pub query: Vec<(String, String)>,
    /// Whether an unknown name is an error.
    pub is_strict: bool,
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
        let has_body = body.is_some();
        let call = match body {
            Some(mut body) => (decoder.decode)(&mut body, CallOrigin::Value)?,
            None => query::decode(decoder, self.method, &self.query)?,
        };
        let has_unread_query = has_body && !self.query.is_empty();
        if !call.may_have_unknown_names() && !has_unread_query {
            return Ok(call);
        }
        let sent = encoding::read(&call.as_sent).unwrap_or(Value::Nil);
        let mut unmatched = names::unmatched(&sent, &call.serialized_value().unwrap_or(Value::Nil));
        let only_in_query = has_unread_query.then(|| self.only_in_query(&sent));
        let mut probe = NameProbe::new(decoder, sent, call.as_sent.len());
        // Probes are too costly for each request if they can only lead to a warning.
        static FULL_CHECKS: LazyLock<Throttle> = LazyLock::new(Throttle::default);
        if has_body && !self.is_strict && !unmatched.is_empty() && FULL_CHECKS.pass().is_none() {
            unmatched.retain(|name| name.meant.is_some());
        }
        for name in unmatched {
            self.check_name(&mut probe, &name, has_body)?;
        }
        for name in only_in_query.unwrap_or_default() {
            // A flattened map knows any name, even the empty one.
            if self.is_strict
                || known_spelling(&mut probe, &name).is_some()
                    && probe.knows(ARGUMENTS, "") == Some(false)
            {
                let reason = "a POST has no arguments in its query; put them into the body";
                return Err(probe.mismatch(&name, reason));
            }
        }
        Ok(call)
    }

    /// Strict mode refuses each name that the method ignores. Otherwise only another spelling of a
    /// known name matters: a query is refused, and a body is accepted, as `axum::Json` would.
    fn check_name(
        &self,
        probe: &mut NameProbe,
        name: &UnmatchedName,
        is_in_body: bool,
    ) -> Result<(), Mismatch> {
        if probe.knows(&name.place, &name.name) != Some(false) {
            return Ok(());
        }
        let reason = match known_spelling(probe, name) {
            Some(meant) if meant == names::stem(&name.name) => {
                format!("this name is unknown; send `{meant}` as JSON in the body of a POST")
            }
            Some(meant) => format!("this name is unknown; write `{meant}`"),
            None if self.is_strict => {
                "this name is unknown; correct it, or leave it out".to_owned()
            }
            None => return Ok(()),
        };
        let mismatch = probe.mismatch(name, &reason);
        if self.is_strict || !is_in_body {
            return Err(mismatch);
        }
        static THROTTLE: LazyLock<Throttle> = LazyLock::new(Throttle::default);
        if let Some(suppressed) = THROTTLE.pass() {
            let mismatch = one_line(&mismatch.to_string());
            warn!(
                suppressed,
                "a typed API has ignored an argument, which `TypedApi::strict` would refuse: {mismatch}"
            );
        }
        Ok(())
    }

    /// The parameters of the query that the call lacks. In strict mode these are all.
    fn only_in_query(&self, sent: &Value) -> Vec<UnmatchedName> {
        let names = self
            .query
            .iter()
            .map(|(name, _)| (name.as_str().into(), Value::Nil));
        let in_body = sent
            .as_map()
            .and_then(|call| call.first())
            .filter(|_| !self.is_strict);
        let in_body = in_body.map_or(&Value::Nil, |(_, arguments)| arguments);
        let mut unmatched = names::unmatched(&Value::Map(names.collect()), in_body);
        for name in &mut unmatched {
            name.place = ARGUMENTS.to_vec();
        }
        unmatched
    }
}

/// The usual spelling of a name that the type knows.
fn known_spelling(probe: &mut NameProbe, name: &UnmatchedName) -> Option<String> {
    let stem = names::stem(&name.name);
    let mut spellings = vec![
        stem.to_snake_case(),
        stem.to_owned(),
        stem.to_lower_camel_case(),
    ];
    spellings.splice(..0, name.meant.clone());
    spellings.dedup();
    spellings
        .into_iter()
        .find(|spelling| probe.knows(&name.place, spelling) == Some(true))
}
