//! The causes of the alarms about memory and the other limits of a node.

use crate::call::key_privacy::Audience;
use crate::config::memory::Mib;
use crate::encoding::VALUE_BYTES_MAX;
use crate::error::as_strs;
use crate::node::sends::pages_overload;
use crate::protocol::SHARDS;
use crate::protocol::memory::{GROW, PASSIVATE};
use crate::runtime::shared::Shared;
use crate::util::advice::{Finding, short_list};
use crate::util::sync::lock;

/// The alarm threshold, as a percentage of a limit.
const NEAR: u64 = 80;

/// The alarm threshold for the size of a state.
const STATE_NEAR: usize = VALUE_BYTES_MAX / 4 * 3;

/// From this percentage of the budget on, an alarm names the memory outside the process.
const CHARGES_NAMED_FROM: u64 = 5;

const MORE_MEMORY: &str = "add a node, or give the nodes more memory (--memory-max)";
const MORE_DISK: &str = "add a node, or give the store more disk space (--disk-max)";

pub(super) fn memory_high(shared: &Shared) -> Option<Finding> {
    let usage = shared.memory().usage();
    (usage.budget > 0 && usage.pinned() >= usage.watermark(PASSIVATE)).then(|| {
        let (fixed, budget) = (Mib(usage.pinned()), Mib(usage.budget));
        let cause = format!("this node needs {fixed} of its {budget} without its active actors, and at {GROW} % no state can grow");
        memory_finding(shared, cause)
    })
}

pub(super) fn memory_full(shared: &Shared) -> Option<Finding> {
    let usage = shared.memory().usage();
    if let Some(limit) = shared.memory().limit().filter(|it| usage.resident > *it) {
        let (resident, limit) = (Mib(usage.resident), Mib(limit));
        return Some(Finding::new(
            format!(
                "this node takes {resident}, more than the {limit} of its container or machine, so it swaps or may be killed"
            ),
            "raise that limit, or add a node",
        ));
    }
    usage.is_full().then(|| {
        let budget = Mib(usage.budget);
        let beside = match shared.memory().cgroup_charges() {
            bytes if bytes < usage.watermark(CHARGES_NAMED_FROM) => String::new(),
            bytes => format!(", with {} of child processes, tmpfs and sockets", Mib(bytes)),
        };
        let cause = format!("the {budget} of this node are full{beside}: writes that create or grow a state are refused");
        memory_finding(shared, cause)
    })
}

pub(super) fn no_failover_headroom(shared: &Shared) -> Option<Finding> {
    let ledger = shared.memory().ledger();
    let usage = ledger.own();
    ledger.lacks_failover_headroom().then(|| {
        let (needed, budget) = (Mib(ledger.after_failover()), Mib(usage.budget));
        let effect = match ledger.reserves_for_failover() {
            true => "so no state can grow",
            false => "so some actors may then be read-only",
        };
        let cause = format!("after the loss of another node this one would need {needed}, and may use {GROW} % of its {budget}, {effect}");
        Finding::new(cause, MORE_MEMORY)
    })
}

pub(super) fn no_failover_space(shared: &Shared) -> Option<Finding> {
    let free = shared.disk.writer()?.values().capacity?;
    let needed = shared.memory().ledger().offloaded_after_failover();
    (needed > free).then(|| no_space_for("offload", needed, free))
}

/// Whether the log could not take this node's share of a lost node, which is about as large.
pub(super) fn no_failover_log_space(shared: &Shared, members: usize) -> Option<Finding> {
    let writer = shared.disk.writer().filter(|_| members > 2)?;
    let free = writer.capacity().saturating_sub(writer.bytes());
    let needed = shared.memory().usage().stored / (members as u64 - 1);
    (needed > free).then(|| no_space_for("store", needed, free))
}

pub(super) fn no_headroom_for_copies(shared: &Shared) -> Option<Finding> {
    let names = short_list(&as_strs(&shared.memory().refusing(&shared.me())));
    (!names.is_empty()).then(|| {
        Finding::new(
            format!("there is no memory for all copies on {names}, so actors without a replica are read-only"),
            "stop no node, and start the lost one again or add another",
        )
    })
}

pub(super) fn actors_near_limit(shared: &Shared) -> Option<Finding> {
    let holdings = shared.shards.iter().map(|shard| *lock(&shard.holdings));
    let counts: Vec<usize> = holdings.map(|it| it.total()).collect();
    // Each shard has its share of the limit.
    let (fullest, max) = (counts.iter().max()? * SHARDS, shared.config.actors_max);
    is_near(fullest as u64, max as u64).then(|| {
        let count: usize = counts.iter().sum();
        Finding::new(
            format!("this node has {count} actors and backups, and near {max} it refuses new ones"),
            "add a node, or raise the limit (Config::actors_max, --actors-max)",
        )
    })
}

pub(super) fn disk_near_limit(shared: &Shared) -> Option<Finding> {
    let writer = shared.disk.writer()?;
    let (status, usage) = (writer.values(), shared.memory().usage());
    let no_capacity = || {
        format!(
            "its store takes {} of at most {}, and keeps a reserve",
            Mib(writer.bytes()),
            Mib(writer.bytes_max())
        )
    };
    let cause = status
        .error
        .or_else(|| (status.capacity == Some(0)).then(no_capacity));
    let has_candidates = shared.offload_counts().offloadable_bytes > 0;
    let is_needed = usage.offloaded > 0 || usage.is_under_pressure() && has_candidates;
    if let Some(cause) = cause.filter(|_| is_needed) {
        let cause = format!(
            "this node cannot move passivated actors to its disk, so its memory will fill: {cause}"
        );
        return Some(Finding::new(cause, MORE_DISK));
    }
    is_near(writer.bytes(), writer.bytes_max()).then(|| {
        let (bytes, max) = (Mib(writer.bytes()), Mib(writer.bytes_max()));
        let cause =
            format!("the store of this node takes {bytes}, and at {max} it accepts no writes");
        Finding::new(cause, MORE_DISK)
    })
}

pub(super) fn state_near_limit(shared: &Shared) -> Option<Finding> {
    let states = shared.largest_states().into_iter();
    let largest = states
        .max_by_key(|it| it.bytes)
        .filter(|it| it.bytes > STATE_NEAR as u64)?;
    let cause = format!(
        "a state of the type '{}' has {} bytes, and a call that takes it beyond {VALUE_BYTES_MAX} fails",
        largest.server_type, largest.bytes
    );
    Some(Finding::new(cause, "spread it over several actors"))
}

pub(super) fn tables_near_limit(shared: &Shared, audience: Audience) -> Option<Finding> {
    let (actor, bytes, bytes_max) = shared.memory().tables.largest()?;
    (bytes > bytes_max / 4 * 3).then(|| {
        let cause = format!(
            "the tables of {} have {bytes} bytes, and an insertion that takes them beyond {bytes_max} fails",
            shared.label_for(audience, &actor)
        );
        Finding::new(cause, "spread the rows over several actors")
    })
}

/// Pages that wait take memory too, and that ends with their cause.
fn memory_finding(shared: &Shared, cause: String) -> Finding {
    match pages_overload(shared) {
        Some(_) => Finding::new(
            cause,
            "pages wait to be archived, so follow the alarm overloaded",
        ),
        None => Finding::new(cause, MORE_MEMORY),
    }
}

fn no_space_for(verb: &str, needed: u64, free: u64) -> Finding {
    let (needed, free) = (Mib(needed), Mib(free));
    let cause = format!(
        "after the loss of another node this one would {verb} {needed} more, and its disk has space for {free}"
    );
    Finding::new(cause, MORE_DISK)
}

fn is_near(count: u64, max: u64) -> bool {
    count > 0 && u128::from(count) * 100 >= u128::from(max) * u128::from(NEAR)
}
