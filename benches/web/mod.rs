//! The headline benchmark: the program that users run, beside what they would write instead. Both
//! have the same routes and the same JSON.
//!
//! ```text
//!   wrk ──▶ three nodes of `node.rs`, with disks and the default settings
//!       ──▶ three axum servers of `postgres/` ──▶ a primary ──▶ a synchronous standby
//! ```
//!
//! | case | request |
//! | --- | --- |
//! | write | changes one of 10,000 states of 2 KB, and waits for an fsync on two servers |
//! | read | returns such a state; PostgreSQL reads it from the primary |
//! | page | returns 50 of 100,000 rows of 100 bytes, by an index, from a random start |
//!
//! Clients on all three servers choose their keys at random, and each write has a new idempotency
//! key. The warm-up has five minutes in all, of writes with the most connections, since the stored
//! keys grow until then. The rounds of writes follow without a pause, and then those of reads.
//!
//! The systems take turns, since the speed of a machine drifts. Their order alternates, since the
//! background work of one can fall into a round of the other. Each figure is the median of its
//! rounds, and so is each ratio. CPU time is that of all servers, with their background work. `wrk`
//! shares their cores, and corrects its latencies for coordinated omission. Flushes, TCP segments
//! and context switches are those of the whole machine, so nothing else should run.
//!
//! PostgreSQL records a key and its reply in the transaction of the write, and deletes them after
//! five minutes. A write is measured as one statement, which is the fastest way, and with a handler
//! in Rust between a read and a write, as an actor has it. Three choices favour PostgreSQL: the
//! number has a column of its own, the other fields are JSON that a read passes on unchanged, and
//! no checkpoint falls into a run. Each of its servers has a pool of 16 connections.
//!
//! The guarantees still differ:
//!
//! - PostgreSQL keeps each reply for five minutes. An actor keeps each id, but only its latest 120
//!   to 300 replies.
//! - Only statekeeper fails over by itself, and encrypts the links between its servers.
//!
//! With `--cloud`, each flush takes at least 2 ms, and each round trip between servers at least
//! 0.5 ms (`site.rs`). That includes the way from axum to the primary, but not that of the clients.
//! The proxies that delay the links share the cores, and double those segments. With many
//! connections, they and the pools limit PostgreSQL. This mode needs `cc`.
//!
//! With `--write-behind`, the nodes have that option, and PostgreSQL has `remote_write`. Its
//! primary then still fsyncs before the reply: no setting waits for the standby and for no disk.
//!
//! An error status or a failed connection fails the benchmark. So does a standby that is not
//! synchronous, a sum that does not fit the acknowledged writes, and a key that is applied twice.
//!
//! The benchmark needs `wrk`, and skips PostgreSQL unless Debian's is installed. A run takes 10
//! minutes. The numbers of connections must be multiples of three. `TMPDIR` must be on a block
//! device.
//!
//! ```text
//!   cargo bench -- web [--cloud] [--write-behind] [--only statekeeper|postgres]
//!       [--warm-up SECONDS] [--seconds N] [--repeat N] [--connections N,N]
//! ```

mod counts;
mod data;
mod database;
mod servers;
mod site;
mod wrk;

use std::collections::BTreeMap;

use statekeeper_harness::bench::load::PLAYERS;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, print_table};
use statekeeper_harness::bench::{Res, is_installed};

use data::{LISTINGS, PAGE_ROWS};
use servers::{Mode, Servers, System};
use wrk::{Load, Round};

/// The length of a turn in the warm-up.
const WARM_UP_TURN_SECONDS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    Write,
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

/// A running system, and the writes that it has got.
struct Contender {
    system: System,
    servers: Servers,
    acknowledged: u64,
    /// At the end of a round, each connection may have a write whose reply nobody reads.
    abandoned: u64,
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse(
        "--only --warm-up --seconds --repeat --connections",
        "--cloud --write-behind",
    )?;
    let plan = Plan {
        warm_up_seconds: options.value("--warm-up", 300)?,
        round_seconds: options.value("--seconds", 3)?,
        repeat: options.value("--repeat", 3)?,
        connections: options.list("--connections", &[3, 24, 255])?,
    };
    let mode = Mode {
        is_cloud: options.has("--cloud"),
        is_write_behind: options.has("--write-behind"),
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
    if systems.is_empty() {
        return Ok(());
    }
    let programs = Vec::from_iter(systems.iter().map(|system| system.build()));
    let mut contenders = Vec::new();
    for (system, program) in systems.into_iter().zip(programs) {
        eprintln!("{}: filling", system.name());
        let servers = Servers::start(system, &program, mode)?;
        data::fill(&servers)?;
        contenders.push(Contender {
            system,
            servers,
            acknowledged: 0,
            abandoned: 0,
        });
    }
    let mut rounds = Rounds::new();
    let outcome = measure(&mut contenders, &plan, &mut rounds);
    // After a failure, the figures until then are still worth their minutes.
    report(&rounds);
    outcome?;
    contenders.iter().try_for_each(Contender::check)
}

fn measure(contenders: &mut [Contender], plan: &Plan, rounds: &mut Rounds) -> Res<()> {
    eprintln!("warming up");
    let most = *plan.connections.iter().max().ok_or("no connections")?;
    for turn in 0..plan.warm_up_seconds.div_ceil(WARM_UP_TURN_SECONDS) as usize {
        let contender = &mut contenders[turn % contenders.len()];
        let handler = contender.handlers(Case::Write)[0];
        contender.run(Case::Write, handler, most, WARM_UP_TURN_SECONDS)?;
    }
    eprintln!("measuring");
    for case in [Case::Write, Case::Read, Case::Page] {
        for _ in 0..plan.repeat {
            for &connections in &plan.connections {
                for contender in &mut *contenders {
                    contender.take_turn(case, connections, plan.round_seconds, rounds)?;
                }
            }
            contenders.reverse();
        }
    }
    Ok(())
}

impl Contender {
    fn handlers(&self, case: Case) -> &'static [Handler] {
        match (self.system, case) {
            (System::Statekeeper, _) => &[Handler::Actor],
            (System::Postgres, Case::Write) => &[Handler::Sql, Handler::Rust],
            (System::Postgres, Case::Read | Case::Page) => &[Handler::Sql],
        }
    }

    /// Runs and records one round with each handler.
    fn take_turn(
        &mut self,
        case: Case,
        connections: u64,
        seconds: u64,
        rounds: &mut Rounds,
    ) -> Res<()> {
        for &handler in self.handlers(case) {
            let round = self.run(case, handler, connections, seconds)?;
            let row = rounds.entry((case, connections, handler));
            row.or_default().push(round);
        }
        Ok(())
    }

    fn run(&mut self, case: Case, handler: Handler, connections: u64, seconds: u64) -> Res<Round> {
        let round = load(case, handler).run(&self.servers, connections, seconds)?;
        if case == Case::Write {
            self.acknowledged += round.responses;
            self.abandoned += connections;
        }
        Ok(round)
    }

    fn check(&self) -> Res<()> {
        let (servers, writes) = (&self.servers, self.acknowledged);
        data::check_points(servers, writes..=writes + self.abandoned)?;
        for &handler in self.handlers(Case::Write) {
            data::check_repeat(servers, &load(Case::Write, handler).path)?;
        }
        if let Some(database) = &servers.database {
            database.check()?;
        }
        let name = self.system.name();
        eprintln!("{name}: {writes} writes, and all checks pass");
        Ok(())
    }
}

fn load(case: Case, handler: Handler) -> Load {
    let (method, path, numbers) = match case {
        Case::Write => ("POST", "/actors/player/%d/reward", PLAYERS),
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
    print_table(rounds.iter().map(|(&(case, connections, handler), own)| {
        let figure = |decimals: usize, of: fn(&Round) -> f64| {
            format!("{:.decimals$}", median(&Vec::from_iter(own.iter().map(of))))
        };
        let ours = rounds.get(&(case, connections, Handler::Actor));
        let ratio = ours.filter(|_| handler != Handler::Actor).map(|ours| {
            let pairs = ours.iter().zip(own);
            let ratios = pairs.map(|(ours, own)| ours.per_second / own.per_second);
            format!("{:.2}", median(&Vec::from_iter(ratios)))
        });
        let case = match case {
            Case::Write => "write",
            Case::Read => "read",
            Case::Page => "page",
        };
        let system = match handler {
            Handler::Actor => "statekeeper",
            Handler::Sql => "PostgreSQL, one statement",
            Handler::Rust => "PostgreSQL, handler in Rust",
        };
        [
            ("case", case.to_owned()),
            ("connections", connections.to_string()),
            ("system", system.to_owned()),
            ("requests/s", figure(0, |round| round.per_second)),
            ("median, ms", figure(2, |round| round.median_ms)),
            ("p99, ms", figure(1, |round| round.p99_ms)),
            ("CPU, us", figure(0, |round| round.cpu_us)),
            ("flushes", figure(2, |round| round.flushes)),
            ("segments", figure(1, |round| round.segments)),
            ("switches", figure(1, |round| round.context_switches)),
            ("our rate against it", ratio.unwrap_or_default()),
        ]
    }));
}
