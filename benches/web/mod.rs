//! The headline benchmark: the program that users run, beside what they would write instead. Both
//! have the same routes and the same JSON, and run one after the other.
//!
//! ```text
//!   wrk ──▶ three nodes of `node.rs`, with disks and the default settings
//!       ──▶ three axum servers of `postgres/` ──▶ a primary ──▶ a synchronous standby
//! ```
//!
//! | case | request | statekeeper replies after | PostgreSQL |
//! | --- | --- | --- | --- |
//! | write-behind | changes one of 10,000 states of 2 KB | replication | `remote_write` |
//! | write | the same | an fsync on two nodes | `synchronous_commit = on` |
//! | read | returns such a state | | from the primary |
//! | page | returns 50 of 100,000 rows of 100 bytes, by an index, from a random start | | the same |
//!
//! Clients on all three servers choose their keys at random, and each write has a new idempotency
//! key. A system first takes five minutes of writes with the most connections, since its stored
//! keys grow until then. The rounds of writes follow without a pause, and then those of reads. Each
//! figure is the median of its rounds. CPU time is that of all servers, with their background work.
//! `wrk` shares their cores, and corrects its latencies for coordinated omission.
//!
//! PostgreSQL records a key and its reply in the transaction of the write, and deletes them after
//! five minutes. A write is measured as one statement, which is the fastest way, and with a handler
//! in Rust between a read and a write, as an actor has it. Three choices favour PostgreSQL: the
//! number has a column of its own, the other fields are JSON that a read passes on unchanged, and
//! no checkpoint falls into a run. Each of its servers has a pool of 16 connections.
//!
//! The guarantees still differ:
//!
//! - With `remote_write`, the primary fsyncs before the reply. Our nodes do so within a second.
//!   PostgreSQL has no setting that waits for the standby and for no disk.
//! - PostgreSQL keeps each reply for five minutes. An actor keeps each id, but only its latest 120
//!   to 300 replies.
//! - Only statekeeper fails over by itself, and encrypts the links between its servers.
//!
//! An error status or a failed connection fails the benchmark. So does a standby that is not
//! synchronous, a sum that does not fit the acknowledged writes, and a key that is applied twice.
//!
//! It needs `wrk`, and skips PostgreSQL unless Debian's is installed. A run takes 16 minutes. The
//! numbers of connections must be multiples of three. `TMPDIR` must be on a real disk.
//!
//! ```text
//!   cargo bench -- web [--only statekeeper|postgres] [--warm-up SECONDS] [--seconds N]
//!       [--repeat N] [--connections N,N]
//! ```

mod data;
mod database;
mod servers;
mod wrk;

use std::collections::BTreeMap;

use statekeeper_harness::bench::load::PLAYERS;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, print_table};
use statekeeper_harness::bench::{Res, is_installed};

use data::{LISTINGS, PAGE_ROWS};
use servers::{Servers, System};
use wrk::{Load, Round};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    Write,
    DurableWrite,
    Read,
    Page,
}

/// What executes a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Handler {
    Actor,
    Sql,
    Rust,
}

/// The rounds by case, connections and handler.
type Rounds = BTreeMap<(Case, u64, Handler), Vec<Round>>;

struct Plan {
    warm_up_seconds: u64,
    round_seconds: u64,
    repeat: usize,
    connections: Vec<u64>,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--only --warm-up --seconds --repeat --connections", "")?;
    let plan = Plan {
        warm_up_seconds: options.value("--warm-up", 300)?,
        round_seconds: options.value("--seconds", 3)?,
        repeat: options.value("--repeat", 3)?,
        connections: options.list("--connections", &[3, 66, 255])?,
    };
    if !plan.connections.iter().all(|count| count.is_multiple_of(3)) {
        return Err("--connections takes multiples of three".into());
    }
    let mut systems = vec![System::Statekeeper, System::Postgres];
    if let Some(only) = options.text("--only") {
        systems.retain(|system| system.name() == only);
        if systems.is_empty() {
            return Err("--only takes statekeeper or postgres".into());
        }
    }
    if !is_installed("wrk") {
        return Ok(());
    }
    if systems.contains(&System::Postgres) && database::programs().is_none() {
        eprintln!("SKIPPED: PostgreSQL, which is not in /usr/lib/postgresql");
        systems.pop();
    }
    let programs = Vec::from_iter(systems.iter().map(|system| system.build()));
    let mut rounds = Rounds::new();
    let mut measured = systems.into_iter().zip(programs);
    let outcome = measured.try_for_each(|(system, program)| {
        measure(
            system,
            &Servers::start(system, program)?,
            &plan,
            &mut rounds,
        )
    });
    // After a failure, the figures until then are still worth their minutes.
    report(&rounds);
    outcome
}

fn measure(system: System, servers: &Servers, plan: &Plan, rounds: &mut Rounds) -> Res<()> {
    let handlers: &[Handler] = match system {
        System::Statekeeper => &[Handler::Actor],
        System::Postgres => &[Handler::Sql, Handler::Rust],
    };
    let with_handlers = |case| handlers.iter().map(move |handler| (case, *handler));
    let writes = [Case::Write, Case::DurableWrite].into_iter();
    let writes = Vec::from_iter(writes.flat_map(with_handlers));
    let reads = [Case::Read, Case::Page].map(|case| (case, handlers[0]));

    let announce = |step| eprintln!("{}: {step}", system.name());
    announce("filling");
    data::fill(servers)?;
    announce("warming up");
    let most = *plan.connections.iter().max().ok_or("no connections")?;
    let warm_up = load(Case::Write, handlers[0]).run(servers, most, plan.warm_up_seconds)?;
    announce(&format!(
        "{:.0} writes a second; measuring",
        warm_up.per_second
    ));
    let mut acknowledged = warm_up.responses;
    // At the end of a round, each connection may have a write whose reply nobody reads.
    let mut abandoned = most;
    for group in [&writes[..], &reads] {
        for &(case, handler) in std::iter::repeat_n(group, plan.repeat).flatten() {
            for &connections in &plan.connections {
                let round = load(case, handler).run(servers, connections, plan.round_seconds)?;
                if writes.contains(&(case, handler)) {
                    acknowledged += round.responses;
                    abandoned += connections;
                }
                let row = rounds.entry((case, connections, handler));
                row.or_default().push(round);
            }
        }
    }

    data::check_points(servers, acknowledged..=acknowledged + abandoned)?;
    for (case, handler) in writes {
        data::check_repeat(servers, &load(case, handler).path)?;
    }
    if let Some(database) = &servers.database {
        database.check()?;
    }
    eprintln!(
        "{}: {acknowledged} writes, and all checks pass",
        system.name()
    );
    Ok(())
}

fn load(case: Case, handler: Handler) -> Load {
    let (method, path, numbers) = match case {
        Case::Write => ("POST", "/actors/player/%d/reward", PLAYERS),
        Case::DurableWrite => ("POST", "/durable/player/%d/reward", PLAYERS),
        Case::Read => ("GET", "/actors/player/%d", PLAYERS),
        Case::Page => (
            "GET",
            "/actors/market/all/page?from=%d",
            LISTINGS - PAGE_ROWS,
        ),
    };
    let path = match handler {
        Handler::Actor | Handler::Sql => path.to_owned(),
        Handler::Rust => format!("{path}_in_rust"),
    };
    Load {
        method,
        path,
        numbers,
    }
}

fn report(rounds: &Rounds) {
    let median_of = |rounds: &[Round], figure: fn(&Round) -> f64| {
        median(&Vec::from_iter(rounds.iter().map(figure)))
    };
    let rate = |rounds: &[Round]| median_of(rounds, |round| round.per_second);
    print_table(rounds.iter().map(|(&(case, connections, handler), own)| {
        let ours = rounds.get(&(case, connections, Handler::Actor));
        let ours = ours.filter(|_| handler != Handler::Actor);
        let ratio = ours.map(|ours| format!("{:.2}", rate(ours) / rate(own)));
        let case = match case {
            Case::Write => "write-behind",
            Case::DurableWrite => "write",
            Case::Read => "read",
            Case::Page => "page",
        };
        let system = match handler {
            Handler::Actor => "statekeeper",
            Handler::Sql => "PostgreSQL, one statement",
            Handler::Rust => "PostgreSQL, handler in Rust",
        };
        let median_ms = median_of(own, |round| round.median_ms);
        let p99_ms = median_of(own, |round| round.p99_ms);
        let cpu_us = median_of(own, |round| round.cpu_us);
        [
            ("case", case.to_owned()),
            ("connections", connections.to_string()),
            ("system", system.to_owned()),
            ("requests/s", format!("{:.0}", rate(own))),
            ("median, ms", format!("{median_ms:.2}")),
            ("p99, ms", format!("{p99_ms:.1}")),
            ("CPU, us", format!("{cpu_us:.0}")),
            ("our rate against it", ratio.unwrap_or_default()),
        ]
    }));
}
