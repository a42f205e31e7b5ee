//! The state that the attempt of a possible poison message shares with the code around its request.

use futures_util::FutureExt;

use crate::error::Crash;
use crate::protocol::blob::Blob;
use crate::protocol::types::DurabilityMode;

use super::attempts::{TurnEnd, WAIT_MAX};
use crate::runtime::actor::activation::Instance;
use crate::runtime::this_node::ThisNode;

/// Gives the shard a version that an actor makes before its handler runs.
pub(crate) type Announce<'a> = &'a (dyn Fn(Blob) + Sync);

/// The inputs and the results of the attempt of one request.
pub(crate) struct AttemptContext<'a> {
    pub(crate) announce: Announce<'a>,
    pub(crate) turn: Option<TurnEnd>,
    quarantined: Option<Box<QuarantinedCall>>,
}

/// The call of a quarantined send or timer.
pub(crate) struct QuarantinedCall {
    pub(crate) call: Blob,
    /// The time that its handler saw.
    pub(crate) now_ms: u64,
    pub(crate) reason: String,
}

impl<'a> AttemptContext<'a> {
    pub(crate) fn new(announce: Announce<'a>) -> Self {
        Self {
            announce,
            turn: None,
            quarantined: None,
        }
    }

    /// Records that a send or a timer is quarantined, and that no other call takes its place.
    pub(crate) fn save_call(&mut self, call: &Blob, now_ms: u64, crash: &Crash) {
        self.quarantined = Some(Box::new(QuarantinedCall {
            call: call.clone(),
            now_ms,
            reason: crash.to_string(),
        }));
    }

    /// Ends the turn of the attempt, if there was one, once its outcome in version `ver` is backed
    /// up. Until then a crash would count against it. Returns the call to save, if any.
    #[inline]
    pub(crate) fn end(
        self,
        instance: &Instance,
        this_node: &ThisNode,
        ver: u64,
    ) -> Option<Box<QuarantinedCall>> {
        if let Some(turn) = self.turn {
            let (key, version) = (instance.key.borrowed(), instance.version(ver));
            let backed_up = this_node.transport.backed_up(
                key,
                version,
                DurabilityMode::WriteBehind,
                Some(WAIT_MAX),
            );
            // The turn of a slow handler has ended already.
            drop(turn.send(backed_up.map(drop).boxed()));
        }
        self.quarantined
    }
}
