//! All benchmarks, as one program. The first argument names one, and without it they are listed.
//!
//! `cargo bench -- NAME [OPTIONS]`

mod allocations;
mod allocator;
mod backup;
mod balance;
mod capacity;
mod cluster;
mod disk;
mod events;
mod failover;
mod http;
mod jobs;
mod large;
mod leave;
mod live;
mod memory;
mod offload;
mod overload;
mod rest;
mod scale;
mod sends;
mod start;
mod tables;
mod traces;
mod typed;
mod web;
mod zones;

use std::process::ExitCode;

use statekeeper_harness::bench::{Res, options};

/// The name of a benchmark, its driver, and what it measures.
type Benchmark = (&'static str, fn() -> Res<()>, &'static str);

#[rustfmt::skip]
const BENCHMARKS: &[Benchmark] = &[
    ("zones", zones::run, "the round trips of a write over delayed links, beside Redis and etcd"),
    ("restart", zones::restart::run, "the traffic of a rolling restart over such links"),
    ("cluster", cluster::run, "throughput and latency, beside ractor, Redis and Erlang"),
    ("allocations", allocations::run, "the same systems, with a counting allocator"),
    ("web", web::run, "a typed API beside axum with PostgreSQL, also as in a cloud"),
    ("failover", failover::run, "the time of a failover, and a rolling restart under load"),
    ("leave", leave::run, "the CPU time of a graceful shutdown"),
    ("start", start::run, "the time of a start, and of a graceful shutdown under load"),
    ("scale", scale::run, "a join, a leave and a kill, with more nodes and actors"),
    ("balance", balance::run, "rebalancing"),
    ("memory", memory::run, "bytes per actor"),
    ("capacity", capacity::run, "a cluster whose memory is full"),
    ("offload", offload::run, "a cluster that holds ten times its memory"),
    ("backup", backup::run, "restore points of a million keys under transfers, and a restore"),
    ("overload", overload::run, "answered against offered calls, up to ten times the capacity"),
    ("disk", disk::run, "the overhead of disks, and a cold start"),
    ("large", large::run, "calls to an actor with a large state"),
    ("http", http::run, "the overhead of metrics and the dashboard"),
    ("typed", typed::run, "a typed route, beside the same call through the HTTP API"),
    ("live", live::run, "how fast a change reaches 1,000 pages of different users"),
    ("traces", traces::run, "the overhead of tracing spans"),
    ("sends", sends::run, "transfers between actors with reliable sends, beside plain writes"),
    ("jobs", jobs::run, "calls beside 10,000 jobs, through a kill and a rolling restart"),
    ("events", events::run, "the cost and the size of events; 10,000 readers through a kill"),
    ("tables", tables::run, "updates, pages and the failover of a table of up to 60 MB"),
    ("rest", rest::run, "the CPU time of idle nodes"),
];

fn main() -> ExitCode {
    statekeeper_harness::bench::main(run_role, drive)
}

fn drive() -> Res<()> {
    let Some(wanted) = options::arguments().next() else {
        println!("usage: cargo bench -- NAME [OPTIONS]\n");
        for (name, _, subject) in BENCHMARKS {
            println!("  {name:<13}{subject}");
        }
        return Ok(());
    };
    if cfg!(feature = "mimalloc") {
        return Err("the benchmarks choose their allocator; omit the feature mimalloc".into());
    }
    if allocator::IS_COUNTING && wanted != "allocations" {
        let switch = allocator::SWITCH;
        return Err(format!("counting allocations would slow {wanted}; unset {switch}").into());
    }
    match BENCHMARKS.iter().find(|(name, ..)| *name == wanted) {
        Some((_, run, _)) => run(),
        None => Err(format!("no benchmark is called {wanted}; `cargo bench` lists them").into()),
    }
}

/// Runs a process that a driver has started: see [`statekeeper_harness::bench::fleet::Role`].
async fn run_role(role: &[&str]) -> Res<()> {
    match *role {
        ["node", name, ref settings @ ..] => {
            statekeeper_harness::bench::player_node::run(name, settings).await
        }
        ["balance", name, settings] => balance::node::run(name, settings).await,
        ["offload", name, settings] => offload::node::run(name, settings).await,
        ["capacity", name, settings] => capacity::node::run(name, settings).await,
        ["cluster", name, backups] => cluster::node::run(name, backups.parse()?).await,
        ["naive", "keepers", port] => cluster::naive::keepers(port.parse()?).await,
        ["naive", "owner", port] => cluster::naive::owner(port.parse()?).await,
        ["redis", _, port] => cluster::redis::clients(port.parse()?).await,
        ["events", name, has_disk] => events::run_node(name, has_disk.parse()?).await,
        ["jobs", name] => jobs::run_node(name).await,
        ["large", name] => large::run_node(name).await,
        ["overload", name] => overload::run_node(name).await,
        ["component", _, number] => memory::run_component(number.parse()?).await,
        ["sends", name] => sends::run_node(name).await,
        ["tables", name, _] => tables::run_node(name).await,
        ["traces", name, subscriber] => traces::run_node(name, subscriber.parse()?).await,
        ["zones", name, idle_ms, ports] => zones::node::run(name, idle_ms.parse()?, ports).await,
        _ => Err(format!("no such role: {role:?}").into()),
    }
}
