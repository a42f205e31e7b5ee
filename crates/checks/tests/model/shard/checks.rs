//! The safety properties, the liveness properties (which hold after a quiet period), and the cases
//! that must occur.

use statekeeper_protocol::engine::Msg;
use stateright::{Model, Property};

use super::actor::{Call, FIRED, ROUND};
use super::node::{Frame, Node, Waiter};
use super::world::{Action, Cfg, World};
use crate::data::harness::net::{KEY, Set, Val, bit, has, index, iter};
use crate::search::Searchable;

/// How many ticks a quiet cluster gets to finish its remaining work.
const QUIET_TICKS: usize = 16;

pub const UNBROKEN: &str = "a shard finds no invariant broken, and answers each waiter once";
pub const REPLY_KEPT: &str = "no client hears of a change that is lost";
pub const HEARD_KEPT: &str = "no actor hears of a change that is lost";
pub const ON_DISKS: &str = "what has left an actor is on two disks";
pub const REPAIRED: &str = "after a barrier, two active members have each change that was replied";
pub const LEASED: &str = "only a node with a lease sends to another actor";
pub const IN_ORDER: &str = "casts leave at most once, in the order of their changes";
pub const ALL_CAST: &str = "without a new view, every cast leaves, and waits for no tick";
pub const ONCE: &str = "no call and no timer changes the state twice";
pub const FIRES: &str = "after quiet time, a timer in the state has fired";
pub const NOTIFIED: &str = "after quiet time, a watcher knows the last change";
pub const ANSWERED: &str = "after quiet time, no client and no handler waits";
pub const PLACED: &str = "U1: an actor starts on a member that can read it, if the view has one";
pub const FOLLOWS: &str = "U1: after quiet time, the actor is on such a member";
pub const NO_ROLLBACK: &str = "O1: an actor starts with each change that was replied";
pub const AVAILABLE: &str = "O2: an actor is unavailable only if no member can read it";
pub const REPLACED: &str = "O2: a barrier replaces a copy that was known to be damaged";
pub const VALUE_KEPT: &str = "O2: a damaged copy replaces no readable one of the same state";
pub const CHECKPOINTED: &str = "after a barrier, the next checkpoints put each change on two disks";

pub const ALL_HAPPENS: &str = "all calls and faults happen, and a client gets a reply";
pub const ALL_CASTS_LEAVE: &str = "all casts leave, beside a kill and a lapse of the lease";
pub const FIRES_AT_NEW_HOME: &str = "a joiner fires the timer";
pub const WANTED: &str = "a member asks for a copy that was offered";
pub const OUTLASTS_VIEW: &str = "a durable call waits in the next view";
pub const REPLY_CACHED: &str = "the reply cache answers a retransmission";
pub const STORE_SUPPLIES: &str = "a joiner with a previous store gets an offer";
pub const LARGE_IS_DURABLE: &str = "a large state is durable after a passivation and a read";
pub const LOADS: &str = "a call waits for a load";
pub const HOME_ANSWERS: &str = "a home answers a watcher of the passivated actor";
pub const OFFERS_WINDOW: &str = "a passivation offers only the dedup window";
pub const FETCHES: &str = "a node asks its peers for a record";
pub const LOST: &str = "a client is told that the actor is unavailable";
pub const DEFERS: &str = "an owner's checkpoint leaves out its large record";
pub const MISPLACED: &str = "an actor runs on a member that cannot read it, and another can";
pub const CAST_OUTLIVES: &str = "a cast has left, and the node of its actor is gone";
pub const CAST_DROPPED: &str = "a change survives its node, and its cast does not";
pub const HANDLER_WAITS: &str = "a handler waits for the backup";
pub const HANDLER_LEAVES: &str = "a handler waits at a node that leaves";
pub const FIRES_TWICE: &str = "two calls of the timer are under way";
pub const FIRES_WHEN_PASSIVATED: &str = "the timer calls a passivated actor";
pub const FIRES_ON_PROBATION: &str = "the call of the timer is on probation";
pub const NOTIFIED_REMOTELY: &str = "a watcher on another node knows of all calls";
pub const IS_DURABLE: &str = "all calls are durable, and one disk has nothing";
pub const UNASKED: &str = "a copy asks for no acknowledgement";
pub const WINDOW_USED: &str = "two frames with copies are in flight on one link";
pub const OFFERED_TWICE: &str = "two holders offer a copy to one member";
pub const HINT_RIGHT: &str = "a call can follow a hint to the owner";
pub const HINT_WRONG: &str = "a call can follow a hint to a member that is not the owner";
pub const HINT_GONE: &str = "a call can find a hint to a node that is gone or leaves";

impl Searchable for Cfg {}

impl Model for Cfg {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::first(*self)]
    }

    fn actions(&self, w: &World, acts: &mut Vec<Action>) {
        w.choices(acts);
    }

    fn next_state(&self, w: &World, action: Action) -> Option<World> {
        let mut w = w.clone();
        w.apply(action);
        Some(w)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        invariants().into_iter().chain(cases()).collect()
    }
}

fn invariants() -> Vec<Property<Cfg>> {
    let always = Property::<Cfg>::always;
    vec![
        always(UNBROKEN, |_, w| !w.ledger.is_broken),
        always(REPLY_KEPT, |_, w| {
            is_kept(w, w.ledger.replied | w.ledger.durable)
        }),
        always(ON_DISKS, |cfg, w| {
            let heard = if cfg.is_durable() { w.ledger.heard } else { 0 };
            let mut changes = iter(w.ledger.durable | heard).map(bit);
            changes.all(|change| w.disks.iter().filter(|it| it.contains(change)).count() >= 2)
        }),
        always(REPAIRED, |_, w| {
            let mut changes = iter(w.ledger.replied).map(bit);
            let copies = |change| {
                w.copies(w.view.active())
                    .filter(|it| it.2.contains(change))
                    .count()
            };
            !is_complete(w) || is_lost(w) || changes.all(|change| copies(change) >= 2)
        }),
        always(NO_ROLLBACK, |_, w| !w.ledger.is_rolled_back),
        always(AVAILABLE, |_, w| !w.ledger.is_unavailable || is_lost(w)),
        always(VALUE_KEPT, |_, w| !w.ledger.is_value_dropped),
        always(REPLACED, |_, w| {
            let stays = |it: &Node| it.was_damaged && it.is_damaged();
            !is_complete(w) || !any_active(w, stays) || is_lost(w)
        }),
        always(CHECKPOINTED, |cfg, w| {
            let has_it = |n: &u8| checkpointed(w, *n).contains(w.ledger.replied);
            !cfg.has_disks || !is_complete(w) || iter(w.view.active()).filter(has_it).count() >= 2
        }),
        always(HEARD_KEPT, |_, w| is_kept(w, w.ledger.heard)),
        always(LEASED, |_, w| !w.ledger.is_unleased),
        always(IN_ORDER, |_, w| {
            w.ledger.casts.is_sorted_by(|a, b| a != b && a.within(*b))
        }),
        always(ALL_CAST, |_, w| w.epoch > 1 || !lacks_casts(w)),
        always(ONCE, |_, w| !w.state().has_duplicate()),
        always(FIRES, |_, w| {
            in_time(w, |w| {
                let [one, two] =
                    [Call::AddAndSetTimer, Call::AddAndSetTimers].map(|call| applied(w, call));
                [FIRED, ROUND].map(|op| usize::from(w.state().count(op))) == [one + two, two]
            })
        }),
        always(NOTIFIED, |_, w| {
            in_time(w, |w| {
                let mut watchers = w
                    .nodes(w.view.active())
                    .filter_map(|(_, node)| node.watcher);
                watchers.all(|watcher| watcher.knows == w.state())
            })
        }),
        always(PLACED, |_, w| !w.ledger.is_misplaced),
        always(FOLLOWS, |_, w| {
            in_time(w, |w| !any_active(w, Node::is_misplaced))
        }),
        always(ANSWERED, |_, w| {
            in_time(w, |w| {
                !w.waits(Waiter::Client, w.view.active())
                    && !w.waits(Waiter::DurableClient, w.view.active())
                    && !w.waits(Waiter::Handler, w.view.members)
            })
        }),
    ]
}

fn cases() -> Vec<Property<Cfg>> {
    let sometimes = Property::<Cfg>::sometimes;
    vec![
        sometimes(ALL_HAPPENS, |cfg, w| {
            let left = &w.left;
            usize::from(w.called) == cfg.calls.len()
                && left.fates.is_empty()
                && left.disk_faults.is_empty()
                && left.watchers + left.passivations + left.kills + left.lapses + left.offloads == 0
                && w.ledger.replied | w.ledger.durable != 0
        }),
        sometimes(ALL_CASTS_LEAVE, |cfg, w| {
            w.ledger.casts.len() == cfg.calls.len() && w.left.kills + w.left.lapses == 0
        }),
        sometimes(FIRES_AT_NEW_HOME, |_, w| {
            w.epoch > 1 && w.waits(Waiter::Timer, bit(0))
        }),
        sometimes(WANTED, |_, w| {
            is_in_flight(w, |msg| matches!(msg, Msg::Want { .. }))
        }),
        sometimes(OUTLASTS_VIEW, |_, w| {
            any_active(w, |node| {
                node.epoch() > 1 && node.has(Waiter::DurableClient)
            })
        }),
        sometimes(REPLY_CACHED, |_, w| {
            is_in_flight(w, |msg| matches!(msg, Msg::CachedReply { .. }))
        }),
        sometimes(STORE_SUPPLIES, |_, w| {
            let mut offers = w.links_with(|msg| matches!(msg, Msg::Offer { .. }));
            !w.left.has_cache && offers.any(|(_, to)| to == 0)
        }),
        sometimes(LARGE_IS_DURABLE, |cfg, w| {
            usize::from(w.called) == cfg.calls.len()
                && w.left.passivations == 0
                && w.ledger.durable != 0
                && !w.waits(Waiter::DurableClient, w.view.members)
        }),
        sometimes(CAST_OUTLIVES, |cfg, w| {
            !w.ledger.casts.is_empty() && owners(w) == 0 && w.left.passivations == cfg.passivations
        }),
        sometimes(LOADS, |_, w| {
            w.waits(Waiter::Client, w.view.members)
                && any_active(w, |it| !it.values.reads.is_empty())
        }),
        sometimes(HOME_ANSWERS, |_, w| {
            any_active(w, |node| {
                node.watcher
                    .is_some_and(|watcher| watcher.version.is_some())
            })
        }),
        sometimes(OFFERS_WINDOW, |_, w| {
            is_in_flight(w, |msg| {
                matches!(
                    msg,
                    Msg::Offer {
                        window: Some(_),
                        ..
                    }
                )
            })
        }),
        sometimes(FETCHES, |_, w| {
            is_in_flight(w, |msg| matches!(msg, Msg::Fetch(_)))
        }),
        sometimes(LOST, |_, w| w.ledger.is_unavailable),
        sometimes(DEFERS, |cfg, w| {
            let is_left_out = |n| checkpointed(w, n) == Val::default();
            cfg.has_disks && w.ledger.replied != 0 && iter(owners(w)).any(is_left_out)
        }),
        sometimes(MISPLACED, |_, w| any_active(w, Node::is_misplaced)),
        sometimes(CAST_DROPPED, |_, w| lacks_casts(w)),
        sometimes(HANDLER_WAITS, |_, w| {
            w.waits(Waiter::Handler, w.view.members)
        }),
        sometimes(HANDLER_LEAVES, |_, w| {
            w.waits(Waiter::Handler, w.view.leaving)
        }),
        sometimes(FIRES_TWICE, |_, w| {
            let waiters = w
                .nodes(Set::MAX)
                .flat_map(|(_, node)| node.waiters.values());
            waiters.filter(|waiter| **waiter == Waiter::Timer).count() > 1
        }),
        sometimes(FIRES_WHEN_PASSIVATED, |cfg, w| {
            w.left.passivations < cfg.passivations
                && w.waits(Waiter::Timer, w.view.members)
                && w.state().count(FIRED) == 0
        }),
        sometimes(FIRES_ON_PROBATION, |_, w| {
            any_active(w, |node| {
                node.has(Waiter::Timer)
                    && !node.has(Waiter::Client)
                    && node.shard.engine().has_requests_on_probation()
            })
        }),
        sometimes(NOTIFIED_REMOTELY, |cfg, w| {
            let all = bit(cfg.calls.len() as u8) - 1;
            any_active(w, |node| {
                node.actor.is_none() && node.watcher.is_some_and(|it| it.knows.contains(all))
            })
        }),
        sometimes(IS_DURABLE, |cfg, w| {
            let all = bit(cfg.calls.len() as u8) - 1;
            w.ledger.durable == all && w.disks.contains(&Val::default())
        }),
        sometimes(UNASKED, |_, w| w.has_frame(Frame::has_unasked_copy)),
        sometimes(WINDOW_USED, |_, w| {
            let links = Vec::from_iter(w.links_with(|msg| matches!(msg, Msg::Put { .. })));
            links.windows(2).any(|two| two[0] == two[1])
        }),
        sometimes(OFFERED_TWICE, |_, w| {
            let links = Vec::from_iter(w.links_with(|msg| matches!(msg, Msg::Offer { .. })));
            let has_rival =
                |(from, to): &(u8, u8)| links.iter().any(|it| it.0 != *from && it.1 == *to);
            links.iter().any(has_rival)
        }),
        sometimes(HINT_RIGHT, |_, w| has_hint_to(w, owners(w))),
        sometimes(HINT_WRONG, |_, w| {
            has_hint_to(w, w.view.active() & !owners(w))
        }),
        sometimes(HINT_GONE, |_, w| has_hint_to(w, !w.view.active())),
    ]
}

/// Bounded liveness: if the world is quiet, a few ticks must reach the goal. From any other state,
/// the search reaches quiet ones.
fn in_time(w: &World, goal: impl Fn(&World) -> bool) -> bool {
    if !w.is_quiet() || goal(w) {
        return true;
    }
    let mut w = w.clone();
    (0..QUIET_TICKS).any(|_| {
        w.pass_time();
        goal(&w) && !w.ledger.is_broken
    })
}

/// Whether some active member has completed the barrier of the last view.
fn is_complete(w: &World) -> bool {
    any_active(w, |it| {
        it.epoch() == w.epoch && it.shard.engine().is_complete()
    })
}

/// Whether a disk has failed, and no member can read the actor.
fn is_lost(w: &World) -> bool {
    w.ledger.has_disk_failed && !w.is_readable()
}

/// The state on the disk of a node after its next checkpoint.
fn checkpointed(w: &World, n: u8) -> Val {
    let mut w = w.clone();
    // A checkpoint may be in progress.
    (0..4).for_each(|_| w.apply(Action::Write(n)));
    w.disks[usize::from(n)]
}

fn is_in_flight(w: &World, is_it: fn(&Msg) -> bool) -> bool {
    w.links_with(is_it).next().is_some()
}

fn is_kept(w: &World, changes: Set) -> bool {
    changes == 0 || w.state().contains(changes)
}

/// How many calls of this sort have changed the state.
fn applied(w: &World, call: Call) -> usize {
    let calls = (0..).zip(w.left.calls);
    calls
        .filter(|(op, it)| **it == call && w.state().count(*op) > 0)
        .count()
}

/// Whether the world is quiet, and the state has a change whose cast was not sent.
fn lacks_casts(w: &World) -> bool {
    let is_writing = any_active(w, |node| node.disk.is_busy());
    w.is_quiet() && !is_writing && w.ledger.casts.len() < applied(w, Call::AddAndCast)
}

/// The members that own the actor.
fn owners(w: &World) -> Set {
    let members = w.nodes(w.view.members);
    members
        .filter_map(|(n, node)| node.shard.engine().owns(&KEY).map(|_| bit(n)))
        .sum()
}

fn any_active(w: &World, is_it: impl Fn(&Node) -> bool) -> bool {
    w.nodes(w.view.active()).any(|(_, node)| is_it(node))
}

/// Whether the next call can begin at a node that needs a hint, and has one that names one of these
/// nodes.
fn has_hint_to(w: &World, nodes: Set) -> bool {
    let has_hint = |node: &Node| {
        let needs_one = node.actor.is_none() && !node.shard.engine().has_authority(&KEY);
        needs_one
            && node
                .shard
                .hint(&KEY)
                .is_some_and(|to| has(nodes, index(to)))
    };
    usize::from(w.called) < w.left.calls.len() && w.is_quiet() && any_active(w, has_hint)
}
