//! A whole key scan: all its pages, from all shards.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::call::ScannedActor;
use crate::error::CallError;
use crate::protocol::SHARDS;
use crate::protocol::engine::{ListedBackup, Page, Selection};
use crate::protocol::types::ActorKind;
use crate::runtime::shared::Shared;
use crate::saved::name_of;

/// Requests each hash range of each shard, one after the other. If a page was incomplete, the
/// stream ends with an error.
pub(crate) fn scan(
    shared: &Arc<Shared>,
    kind: ActorKind,
    selection: Selection,
) -> BoxStream<'static, Result<Page, CallError>> {
    let shared = Arc::clone(shared);
    let ranges = stream::try_unfold((0, 0, false), move |(shard, from, is_incomplete)| {
        let (shared, selection) = (Arc::clone(&shared), selection.clone());
        async move {
            if shard == SHARDS {
                return match is_incomplete {
                    true => Err(CallError::PossibleLoss(
                        shared.members.info().missing_nodes(),
                    )),
                    false => Ok(None),
                };
            }
            let page = shared.keys(shard, kind, from, selection).await?;
            let (shard, from) = next_range(shard, page.to);
            let next = (shard, from, is_incomplete || page.is_incomplete);
            Ok(Some((page, next)))
        }
    });
    ranges.boxed()
}

/// The shard and the lowest hash of the range after the one that ends before `to`. After the last
/// range, the shard is [`SHARDS`].
pub(crate) fn next_range(shard: usize, to: u64) -> (usize, u64) {
    match to {
        u64::MAX => (shard + 1, 0),
        to => (shard, to),
    }
}

/// See [`Calls::scan`](crate::call::Calls::scan).
pub(super) fn records_with_prefix(
    shared: &Arc<Shared>,
    prefix: &str,
) -> BoxStream<'static, Result<Vec<ScannedActor>, CallError>> {
    let selection = Selection {
        prefix: prefix.to_owned(),
        ..Selection::backups()
    };
    let types = shared.type_names();
    let actors = move |page: Page| {
        let actor = |listed: ListedBackup| ScannedActor {
            actor_type: name_of(listed.key.kind(), &types),
            key: listed.key,
            backup: listed.data,
        };
        page.backups.into_iter().flatten().map(actor).collect()
    };
    scan(shared, ActorKind(0), selection).map_ok(actors).boxed()
}
