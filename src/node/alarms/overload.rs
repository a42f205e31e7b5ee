//! The causes of the alarms about overload. Each names the actor and the method, if this node has
//! them.

use crate::call::key_privacy::Audience;
use crate::inspect::TopOrder;
use crate::node::sends::pages_overload;
use crate::node::top::top_figures;
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::sync::lock;

pub(super) fn overloaded(shared: &Shared, audience: Audience) -> Option<Finding> {
    pages_overload(shared)
        .or_else(|| processor_overload(shared, audience))
        .or_else(|| mailbox_overload(shared, audience))
        .or_else(|| http_overload(shared, audience))
}

pub(super) fn too_much_waits(shared: &Shared, audience: Audience) -> Option<Finding> {
    let is_crowded = shared.shards.iter().any(|shard| shard.load.is_half_full());
    is_crowded.then(|| {
        let longest = longest_queue(shared, audience);
        Finding::new(
            format!("the queues of this node are more than half full{longest}"),
            "look for a slow actor with 'actor top --by queue'",
        )
    })
}

fn processor_overload(shared: &Shared, audience: Audience) -> Option<Finding> {
    let pool = &shared.this_node.compute;
    let (key, method) = lock(&pool.last_refused).clone()?;
    pool.is_overloaded().then(|| {
        let actor = shared.label_for(audience, &key);
        Finding::new(
            format!("handlers need more processor time than this node has, so it refuses the calls that would time out, such as {method} of {actor}"),
            "add processors or nodes",
        )
    })
}

fn mailbox_overload(shared: &Shared, audience: Audience) -> Option<Finding> {
    let mut overloaded = Vec::new();
    for shard in &shared.shards {
        let keys = lock(&shard.actors).overloaded.clone();
        overloaded.extend(keys.into_iter().map(|key| (shard, key)));
    }
    let (shard, key) = overloaded.iter().max_by_key(|(shard, key)| {
        shard
            .residents
            .get(key.borrowed())
            .map(|actor| actor.queue_len())
    })?;
    let others = match overloaded.len() - 1 {
        0 => String::new(),
        count => format!(", like {count} more on this node"),
    };
    let actor = shared.label_for(audience, key);
    let method = busy_with(lock(&shard.top).method_of(key, &shard.residents));
    Some(Finding::new(
        format!(
            "{actor} gets more calls than it can handle, and refuses the excess{others}{method}"
        ),
        "make its handlers faster, or split the actor",
    ))
}

fn http_overload(shared: &Shared, audience: Audience) -> Option<Finding> {
    shared.stats.http.get()?.is_overloaded().then(|| {
        let longest = longest_queue(shared, audience);
        Finding::new(
            format!("an HTTP API of this node refuses requests, since too many wait{longest}"),
            "check 'actor top --by queue', or raise --http-requests",
        )
    })
}

fn longest_queue(shared: &Shared, audience: Audience) -> String {
    match top_figures(shared, TopOrder::Queue, 1).first() {
        Some((key, actor)) if actor.queue > 0 => format!(
            "; {} has the longest queue, with {} requests{}",
            shared.label_for(audience, key),
            actor.queue,
            busy_with(actor.method.as_deref())
        ),
        _ => String::new(),
    }
}

fn busy_with(method: Option<&str>) -> String {
    method.map_or(String::new(), |method| {
        format!("; it is busy with {method}")
    })
}
