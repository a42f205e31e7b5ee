//! The stand-in for an actor type that no member hosts: see `protocol/src/engine/epoch/readers.rs`.
//! The stand-in reads no state and no call, so the rule of `unreadable.rs` covers its actors.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::gen_server::{Answer, BoxError, Context, GenServer};

use super::hosting::Hosting;

/// Why its actors are unreadable.
pub(crate) const NO_HOST: &str = "no member hosts its type";

/// The actor type. No node registers it.
pub(crate) struct Unhosted;

/// Its state and its call. There is no such value.
#[derive(Serialize)]
pub(crate) enum NoValue {}

impl<'de> Deserialize<'de> for NoValue {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom(NO_HOST))
    }
}

impl GenServer for Unhosted {
    const NAME: &'static str = "statekeeper.unhosted";
    /// The missing type may have secret keys.
    const SECRET_KEYS: bool = true;
    type State = NoValue;
    type Call = NoValue;

    async fn init(&self, _: &Context<Self>) -> Result<NoValue, BoxError> {
        Err(NO_HOST.into())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: NoValue,
        _: &mut NoValue,
    ) -> Result<Answer, BoxError> {
        match call {}
    }
}

/// Whether this is the stand-in.
pub(super) fn is_unhosted(hosting: &Hosting) -> bool {
    hosting.name == Unhosted::NAME
}
