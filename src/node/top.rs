//! Ranks the actors of this node, from the candidates of its shards.

use crate::call::key_privacy::Audience;
use crate::inspect::{TopActor, TopOrder};
use crate::protocol::types::Key;
use crate::runtime::shared::Shared;
use crate::util::sync::lock;

/// The actors that lead in this order, as an operator sees them.
pub(super) fn top_actors(shared: &Shared, order: TopOrder, limit: usize) -> Vec<TopActor> {
    let rows = top_figures(shared, order, limit);
    let named = rows.into_iter().map(|(key, figures)| TopActor {
        actor_type: shared.type_name(&key).to_owned(),
        key: shared.key_for(Audience::Operator, &key).into_owned(),
        node: shared.name.to_string(),
        ..figures
    });
    named.collect()
}

/// The keys that lead in this order, each with figures that name no actor.
pub(super) fn top_figures(shared: &Shared, order: TopOrder, limit: usize) -> Vec<(Key, TopActor)> {
    let mut rows = Vec::new();
    for shard in &shared.shards {
        rows.extend(lock(&shard.top).rows(&shard.residents, order));
    }
    order.rank(&mut rows, limit, |(_, figures)| figures);
    rows
}
