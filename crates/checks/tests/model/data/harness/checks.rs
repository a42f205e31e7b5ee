//! The invariants of the protocol as properties of the model, and the liveness closure.

use statekeeper_protocol::engine::Engine;
use statekeeper_protocol::shard::Input;
use stateright::{Model, Property};

use super::net::*;
use super::node::Node;
use super::world::*;
use crate::hashing::{Memo, fingerprint};
use crate::search::Searchable;

/// The ticks within which a fault-free cluster must become quiescent, and within which a request
/// must be answered.
const SETTLE_TICKS: usize = 6;

/// The rounds of messages, without a tick, after which the nodes must have stopped sending.
const ROUNDS_MAX: usize = 100;

pub const I1: &str = "I1: at most one node per epoch answers writes";
pub const I1_OWN: &str = "I1': at most one node owns the key in an epoch";
pub const HOSTED: &str = "only a node that hosts the actor type owns the key";
pub const I2_ANSWER: &str = "I2: no answer misses what was acknowledged before";
pub const I2_DURABLE: &str = "I2: some member holds all that was acknowledged";
pub const I2_AUTHORITY: &str = "I2: the home with authority hands out all that was acknowledged";
pub const I3: &str = "I3: no operation is applied twice";
pub const I4: &str = "I4: after quiet time every node serves the key";
pub const KEPT: &str = "a write is answered only when all keepers have it";
pub const READABLE: &str =
    "after one loss every node answers reads, although members refuse copies";
pub const ARRIVES: &str = "a move reaches its target if no message is lost";
pub const ORDERED: &str = "the requests of a node are in flight to one node at a time";
pub const UNBROKEN: &str = "a shard never finds an invariant broken";
pub const POISON_CONTAINED: &str =
    "a call crashes at most three nodes, each only when all copies are in place";
pub const UNSURPRISED: &str = "a home with authority is never surprised";

/// Some living member of the latest view holds every operation that was acknowledged or read.
pub(super) fn is_durable(cfg: &Cfg, w: &World) -> bool {
    let acked = cfg.promised(w);
    acked == 0
        || iter(w.views[usize::from(w.last)].members)
            .filter_map(|n| w.node(n))
            .any(|node| {
                node.own()
                    .is_some_and(|(_, val)| cfg.has_all(w, val, acked))
                    || node
                        .rec()
                        .is_some_and(|(_, val, ..)| cfg.has_all(w, val, acked))
            })
        || cfg.has_all(w, Val::default(), acked)
}

/// If the home of the latest view has authority, the state that it would hand out contains every
/// acknowledged operation.
fn is_authority_whole(cfg: &Cfg, w: &World) -> bool {
    let acked = w.acked & !cfg.read_ops();
    let Some(home) = w.views[usize::from(w.last)]
        .home()
        .and_then(|home| w.node(home))
    else {
        return true;
    };
    if acked == 0 || home.epoch() != w.last || !home.engine().has_authority(&KEY) {
        return true;
    }
    if let Some((_, val)) = home.own() {
        return cfg.has_all(w, val, acked);
    }
    let Some((_, val, owner, _)) = home.rec() else {
        return cfg.has_all(w, Val::default(), acked);
    };
    let owned = owner.and_then(|owner| w.node(owner)).and_then(Node::own);
    cfg.has_all(w, owned.map_or(val, |(_, val)| val), acked)
}

fn has_duplicate(w: &World) -> bool {
    w.living().any(|(_, node)| {
        node.own().is_some_and(|(_, val)| val.has_duplicate())
            || node.rec().is_some_and(|(_, val, ..)| val.has_duplicate())
    })
}

/// Whether the state is in a deterministic sample of one in `every` states.
fn is_sample(w: &World, every: u64) -> bool {
    every != 0 && fingerprint(w).is_multiple_of(every)
}

/// Ends all faults: dead nodes are evicted, all members install the last view, every message
/// arrives once, and time passes. None if too few members are left to serve.
fn quiesced(cfg: &Cfg, w: &World, lacks_memory: bool) -> Option<World> {
    let mut w = w.clone();
    let view = w.views[usize::from(w.last)];
    let dead: Set = iter(view.members)
        .filter(|n| w.node(*n).is_none())
        .map(bit)
        .sum();
    if dead != 0 {
        w.decide(view.without(dead));
    }
    let (view, last) = (w.views[usize::from(w.last)], w.last);
    if view.active().count_ones() < 2 {
        return None;
    }
    for n in iter(view.members) {
        if w.node(n).is_some_and(|node| node.epoch() < last) {
            cfg.install(&mut w, n, last);
        }
        if cfg.lacks_memory() {
            cfg.set_headroom(&mut w, n, lacks_memory);
        }
    }
    settle(cfg, &mut w);
    Some(w)
}

/// One member is lost, and memory stays short. Then every active node must answer a read, with all
/// writes that were acknowledged or read.
pub fn is_readable(cfg: &Cfg, w: &World) -> Result<(), String> {
    let is_owed = w.lost.count_ones() == 1 && cfg.promised(w) != 0;
    // A member that refuses copies is short of memory and full as well.
    let cfg = &Cfg {
        short: cfg.short | cfg.refusing,
        full: cfg.full | cfg.refusing,
        ..cfg.clone()
    };
    let Some(w) = is_owed.then(|| quiesced(cfg, w, true)).flatten() else {
        return Ok(());
    };
    let view = w.views[usize::from(w.last)];
    // A passivation was concurrent with the loss. The home sent `Done` before it got the record, so
    // the barrier would not wait for it as the owner.
    let is_done = |home: &Node| home.engine().done_sent() && !home.engine().is_complete();
    let is_passivated =
        w.passivations < cfg.passivations && w.living().all(|(_, it)| it.own().is_none());
    if is_passivated && view.home().and_then(|n| w.node(n)).is_some_and(is_done) {
        return Ok(());
    }
    for n in iter(view.active()) {
        let mut probe = w.clone();
        probe.must[usize::from(READ_PROBE)] = cfg.promised(&w);
        cfg.ask(&mut probe, n, READ_PROBE, false, None);
        settle(cfg, &mut probe);
        if !has(probe.acked, READ_PROBE) || probe.flags != 0 {
            return Err(format!("a read at {n} fails: {probe:?}"));
        }
    }
    Ok(())
}

/// In a quiescent cluster, a move to any other member reaches that member, and the deferred request
/// is answered.
pub fn arrives(cfg: &Cfg, w: &World) -> Result<(), String> {
    let Some(w) = quiesced(cfg, w, false) else {
        return Ok(());
    };
    let active = w.views[usize::from(w.last)].active();
    let owns = |w: &World, n: u8| w.node(n).is_some_and(|node| node.own().is_some());
    let Some(owner) = iter(active).find(|n| owns(&w, *n)) else {
        return Ok(());
    };
    for to in iter(active & !bit(owner) & !cfg.frontends) {
        let mut probe = w.clone();
        cfg.begin_move(&mut probe, owner, to);
        cfg.ask(&mut probe, owner, PROBE, false, None);
        cfg.passivate(&mut probe, owner);
        // No tick passes, so the move cannot rely on a retransmission.
        fall_silent(cfg, &mut probe);
        if !has(probe.acked, PROBE) || !owns(&probe, to) {
            return Err(format!("the move from {owner} to {to} fails: {probe:?}"));
        }
    }
    Ok(())
}

/// Bounded liveness: the faults end, and all members have headroom. Then every active node must
/// answer a request and see all acknowledged writes, and the copies must be where the view places
/// them.
pub fn recovers(cfg: &Cfg, w: &World) -> Result<(), String> {
    let Some(w) = quiesced(cfg, w, false) else {
        return Ok(());
    };
    // Many states become the same quiescent one.
    thread_local!(static VERDICTS: Memo<Result<(), String>> = Memo::new());
    VERDICTS.with(|memo| memo.get(fingerprint(&(cfg, &w)), || serves(cfg, &w)))
}

fn serves(cfg: &Cfg, w: &World) -> Result<(), String> {
    let view = w.views[usize::from(w.last)];
    // A request on probation may wait longer: until a reservation expires, or until another request
    // claims a grant that was lost.
    let is_empty = |it: &Engine| it.held_bytes() == 0 || it.has_requests_on_probation();
    let is_through = |node: &Node| node.engine().is_complete() && is_empty(node.engine());
    let mut active = iter(view.active()).filter_map(|n| w.node(n));
    if (cfg.moves > 0 || cfg.lacks_memory()) && !active.all(is_through) {
        return Err(format!("the barrier or a request waits for ever: {w:?}"));
    }
    for n in iter(view.active()) {
        let mut probe = w.clone();
        probe.must[usize::from(PROBE)] = probe.acked;
        cfg.ask(&mut probe, n, PROBE, false, None);
        settle(cfg, &mut probe);
        if !has(probe.acked, PROBE) {
            return Err(format!("a request at {n} is not answered: {probe:?}"));
        }
        if probe.flags != 0 {
            return Err(format!(
                "a request at {n} raises flags {:b}: {probe:?}",
                probe.flags
            ));
        }
        let acked = probe.acked & !cfg.read_ops();
        let copies = iter(view.active())
            .filter_map(|n| probe.node(n))
            .filter(|node| {
                node.own()
                    .is_some_and(|(_, val)| cfg.has_all(&probe, val, acked))
                    || node
                        .rec()
                        .is_some_and(|(_, val, ..)| cfg.has_all(&probe, val, acked))
            });
        let wanted = view.active().count_ones().min(cfg.backups + 1);
        if (copies.count() as u32) < wanted {
            return Err(format!(
                "fewer than {wanted} copies after a request at {n}: {probe:?}"
            ));
        }
    }
    Ok(())
}

fn settle(cfg: &Cfg, w: &mut World) {
    for _ in 0..SETTLE_TICKS {
        fall_silent(cfg, w);
        for n in 0..NODES as u8 {
            if w.node(n).is_some_and(|node| node.epoch() == w.last) {
                cfg.step(w, n, Input::Tick { now_ms: 0 });
            }
        }
    }
    fall_silent(cfg, w);
    cfg.finish(w);
}

fn fall_silent(cfg: &Cfg, w: &mut World) {
    let rounds = (0..ROUNDS_MAX).take_while(|_| advance(cfg, w)).count();
    assert!(rounds < ROUNDS_MAX, "the nodes never fall silent: {w:?}");
}

/// Delivers every message in flight, once. Returns whether there was anything to do.
fn advance(cfg: &Cfg, w: &mut World) -> bool {
    let packets = std::mem::take(&mut w.net);
    let mut advanced = !packets.is_empty();
    for packet in packets {
        if cfg.is_deliverable(w, &packet) {
            cfg.deliver(w, packet);
        }
    }
    for n in 0..NODES as u8 {
        while w.node(n).is_some_and(|node| !node.running.is_empty()) {
            cfg.run_oldest(w, n);
            advanced = true;
        }
        if w.node(n).is_some_and(|node| node.due() != 0) {
            cfg.put(w, n, Set::MAX);
            advanced = true;
        }
        if cfg.may_complete(w, n) {
            cfg.complete(w, n);
            advanced = true;
        }
    }
    advanced
}

impl Searchable for Cfg {
    fn explain(&self, invariant: &str, states: &[World]) -> String {
        let last = states.last().expect("a first state");
        let closure = match invariant {
            READABLE => is_readable,
            ARRIVES => arrives,
            I4 => recovers,
            _ => return format!("{last:?}"),
        };
        format!("{:?}", closure(self, last))
    }
}

impl Model for Cfg {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.first()]
    }

    fn actions(&self, w: &World, acts: &mut Vec<Action>) {
        self.choices(w, acts);
    }

    fn next_state(&self, w: &World, action: Action) -> Option<World> {
        self.after(w, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut checks = vec![
            Property::<Self>::always(I1, |_, w| w.flags & flags::TWO_ACKERS == 0),
            Property::<Self>::always(I1_OWN, |_, w| w.flags & flags::TWO_OWNERS == 0),
            Property::<Self>::always(HOSTED, |_, w| w.flags & flags::NOT_A_HOST == 0),
            Property::<Self>::always(UNBROKEN, |_, w| w.flags & flags::BROKEN == 0),
            Property::<Self>::always(ORDERED, |_, w| {
                w.living().all(|(_, it)| it.engine().forwards_in_order())
            }),
            Property::<Self>::always(I3, |_, w| !has_duplicate(w)),
            Property::<Self>::always(POISON_CONTAINED, |_, w| w.flags & flags::POISON == 0),
        ];
        checks.extend(self.situations());
        if self.constrained {
            checks.extend([
                Property::<Self>::always(I2_ANSWER, |_, w| w.flags & flags::LOST == 0),
                Property::<Self>::always(I2_DURABLE, is_durable),
                Property::<Self>::always(I2_AUTHORITY, is_authority_whole),
                Property::<Self>::always(UNSURPRISED, |_, w| w.flags & flags::SURPRISE == 0),
            ]);
        }
        if self.lacks_memory() {
            checks.push(Property::<Self>::always(KEPT, |_, w| {
                w.flags & flags::UNKEPT == 0
            }));
        }
        if self.live_every > 0 && self.refusing != 0 {
            checks.push(Property::<Self>::always(READABLE, |cfg: &Cfg, w| {
                w.flags != 0 || !is_sample(w, cfg.live_every) || is_readable(cfg, w).is_ok()
            }));
        }
        if self.live_every > 0 && self.moves > 0 {
            checks.push(Property::<Self>::always(ARRIVES, |cfg: &Cfg, w| {
                w.flags != 0 || !is_sample(w, cfg.live_every) || arrives(cfg, w).is_ok()
            }));
        }
        if self.live_every > 0 {
            checks.push(Property::<Self>::always(I4, |cfg: &Cfg, w| {
                w.flags != 0 || !is_sample(w, cfg.live_every) || recovers(cfg, w).is_ok()
            }));
        }
        checks
    }
}
