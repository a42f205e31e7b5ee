//! The ids of the requests whose replies a dedup window has evicted, and their serialized form.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::anti_replay::AntiReplayWindow;
use super::applied_ids::AppliedIds;
use super::generated_ids::{self, SerializedGeneratedIds};
use super::kept_ids::KeptIds;
use super::old_ids::{self, SerializedOldIds};
use super::old_replies::OldReplies;
use crate::blob::Raw;
use crate::codec;
use crate::defect::{Defect, Planted};
use crate::types::RequestId;

/// For how many nodes the latest evicted id is kept. When the list is full, a retransmitted request
/// from an unlisted node counts as possibly executed.
pub(super) const EVICTED_NODES_MAX: usize = 64;

/// The ids of requests whose replies were evicted.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct EvictedIds<B = Vec<u8>> {
    /// For each node, the latest id whose reply was evicted.
    pub(super) of_nodes: Vec<RequestId>,
    pub(super) of_clients: KeptIds<B>,
    /// The leading entries, whose ids are in `of_clients`. This field is not serialized.
    pub(super) replies: OldReplies,
    /// For the nodes in `of_nodes` with an eviction since the window was deserialized. This is not
    /// serialized.
    exactly: Vec<AntiReplayWindow>,
}

/// The serialized form of an optional [`EvictedIds`], not validated yet. It has only tuples, which
/// need no length prefix. That would have to be moved into place with each write.
#[derive(Default, Serialize, Deserialize)]
pub(super) enum SerializedEvictedIds<'a> {
    #[default]
    None,
    Chosen(Cow<'a, [RequestId]>, #[serde(borrow)] SerializedOldIds<'a>),
    /// Also has the applied ids. Release 0.2.19 cannot read this.
    All(
        Cow<'a, [RequestId]>,
        SerializedOldIds<'a>,
        Raw<'a>,
        SerializedGeneratedIds<'a>,
    ),
}

/// Skips a [`SerializedEvictedIds`] at the front of `bytes`. None if it is truncated.
#[inline]
pub(super) fn skip(bytes: &mut &[u8]) -> Option<()> {
    let variant = codec::take_varint(bytes)?;
    if variant > 0 {
        let of_nodes = usize::try_from(codec::take_varint(bytes)?).ok()?;
        *bytes = bytes.get(of_nodes.checked_mul(size_of::<RequestId>())?..)?;
        old_ids::skip(bytes)?;
    }
    if variant > 1 {
        codec::take_prefixed(bytes)?;
        generated_ids::skip(bytes)?;
    }
    Some(())
}

impl<'a> SerializedEvictedIds<'a> {
    /// Copies or borrows the ids. They have no old replies yet.
    pub(super) fn read<B: Default + From<&'a [u8]>>(
        self,
    ) -> Result<Option<Box<EvictedIds<B>>>, &'static str> {
        let mut evicted = EvictedIds::<B>::default();
        let (of_nodes, chosen) = match self {
            Self::None => return Ok(None),
            Self::Chosen(of_nodes, chosen) => (of_nodes, chosen),
            Self::All(of_nodes, chosen, Raw(applied), generated) => {
                evicted.of_clients.applied = AppliedIds(applied.into());
                evicted.of_clients.generated = generated.into();
                (of_nodes, chosen)
            }
        };
        evicted.of_nodes = of_nodes.into_owned();
        evicted.of_clients.chosen = chosen.try_into()?;
        Ok(Some(Box::new(evicted)))
    }
}

impl<B> EvictedIds<B> {
    /// Whether the request with this id from a node may be among the evicted ones.
    pub(super) fn may_have(&self, id: RequestId, again: bool, planted: Planted) -> bool {
        let is_overtaken = || {
            let exactly = self.exactly.iter().find(|it| it.is_for(id));
            exactly.is_some_and(|it| !it.may_have(id)) && !planted.has(Defect::OvertakenForgotten)
        };
        match self.latest_of_node(id) {
            Some(at) => id <= self.of_nodes[at] && !is_overtaken(),
            None => again && self.of_nodes.len() >= EVICTED_NODES_MAX,
        }
    }

    /// The index of the latest evicted id from the same node.
    fn latest_of_node(&self, id: RequestId) -> Option<usize> {
        let mut latest = self.of_nodes.iter();
        latest.position(|latest| latest.issuer() == id.issuer())
    }
}

impl EvictedIds {
    pub(super) fn serialized(&self) -> SerializedEvictedIds<'_> {
        let KeptIds {
            chosen,
            applied,
            generated,
        } = &self.of_clients;
        let of_nodes = Cow::Borrowed(&self.of_nodes[..]);
        if self.of_clients.has_only_chosen() {
            return SerializedEvictedIds::Chosen(of_nodes, chosen.serialized());
        }
        SerializedEvictedIds::All(
            of_nodes,
            chosen.serialized(),
            Raw(&applied.0),
            generated.serialized(),
        )
    }

    /// Changes the client ids, and drops from `entries` the old replies whose ids are then gone.
    pub(super) fn change_client_ids<T>(
        &mut self,
        entries: &mut Vec<u8>,
        change: impl FnOnce(&mut KeptIds) -> T,
    ) -> T {
        let before = self.of_clients.bytes_in_window();
        let result = change(&mut self.of_clients);
        if self.of_clients.bytes_in_window() < before {
            let ids = &self.of_clients;
            self.replies.remove(entries, |entry| !ids.has_id_of(entry));
        }
        result
    }

    pub(super) fn forget_node(&mut self, id: RequestId) {
        let floor = match self.latest_of_node(id) {
            Some(at) => {
                let mark = self.of_nodes[at];
                self.of_nodes[at] = mark.max(id);
                mark
            }
            None => {
                // The node may have had a high-water mark that a full list has lost.
                let may_be_lost = self.of_nodes.len() >= EVICTED_NODES_MAX;
                // A loop, since a window from a peer may have more entries than it should.
                while self.of_nodes.len() >= EVICTED_NODES_MAX {
                    let oldest = self.of_nodes.remove(0);
                    self.exactly.retain(|it| !it.is_for(oldest));
                }
                self.of_nodes.push(id);
                match may_be_lost {
                    true => id,
                    false => RequestId(id.0 - id.number()),
                }
            }
        };
        let at = self.exactly.iter().position(|it| it.is_for(id));
        let at = at.unwrap_or_else(|| {
            self.exactly.reserve_exact(1);
            self.exactly.push(AntiReplayWindow::above(floor));
            self.exactly.len() - 1
        });
        self.exactly[at].insert(id);
    }

    /// Records that the requests of a node are finished up to this id.
    pub(super) fn raise_floor(&mut self, finished: Option<RequestId>) {
        if let Some(id) = finished
            && let Some(exactly) = self.exactly.iter_mut().find(|it| it.is_for(id))
        {
            exactly.raise_floor(id);
        }
    }
}
