//! Measures writes over HTTP, beside nginx and Restate. All are measured in turn in one run.
//!
//! ```text
//!   wrk ──▶ nginx                                  a constant answer: the limit of HTTP here
//!       ──▶ three nodes of the binary, with disks  an increment, replicated before its reply
//!       ──▶ the same with --sure                   and fsynced
//!       ──▶ three Restate nodes ──▶ `counter/`     an increment, fsynced on two nodes
//! ```
//!
//! Each request goes to one of 10,000 keys. The clients either all connect to the first node, which
//! then owns the actors, or are spread over the three. Each round starts new processes, and each
//! figure is the median of the rounds. A response other than 2xx fails the bench.
//!
//! The bench needs `wrk`. It skips nginx if that is missing, and Restate unless `RESTATE_SERVER`
//! names its binary (npm: `@restatedev/restate-server`).
//!
//! `cargo bench -- web [--seconds N] [--repeat N] [--connections N,N] [--plot FILE.svg]`

mod servers;
mod wrk;

use std::collections::BTreeMap;

use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::plot::{self, Chart};
use statekeeper_harness::bench::report::median;
use statekeeper_harness::bench::{Res, is_installed};

use servers::System;

/// The rates of the rounds, by system, whether the clients are spread, and connections.
type Rates = BTreeMap<(System, bool), BTreeMap<usize, Vec<f64>>>;

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--seconds --repeat --connections --plot", "")?;
    let seconds = options.value("--seconds", 3)?;
    let connections = options.list("--connections", &[1, 64, 256])?;
    if !is_installed("wrk") {
        return Ok(());
    }
    let systems = Vec::from_iter(System::ALL.into_iter().filter(|it| it.is_available()));
    let mut rates = Rates::new();
    for round in 1..=options.value("--repeat", 3)? {
        for system in &systems {
            eprintln!("round {round}: {}", system.name());
            let dir = tempfile::tempdir()?;
            let servers = system.start(dir.path())?;
            for is_spread in [false, true] {
                if is_spread && servers.ports.len() == 1 {
                    continue;
                }
                let load = wrk::Load::new(dir.path(), &servers, is_spread)?;
                load.warm_up()?;
                for count in connections.iter().filter(|it| **it >= load.threads) {
                    let row = rates.entry((*system, is_spread)).or_default();
                    row.entry(*count)
                        .or_default()
                        .push(load.rate(*count, seconds)?);
                }
            }
        }
    }
    report(&rates, &connections);
    if let Some(file) = options.text("--plot") {
        let line = |(row, columns): (_, &BTreeMap<usize, Vec<f64>>)| {
            let points = columns
                .iter()
                .map(|(count, rates)| (*count as f64, median(rates)));
            (name_of(row), points.collect())
        };
        let chart = Chart {
            x: "connections",
            y: "writes over HTTP per second",
            lines: rates.iter().map(line).collect(),
        };
        plot::write(file, &[chart])?;
    }
    Ok(())
}

fn report(rates: &Rates, connections: &[usize]) {
    let rate = |row, count| Some(median(rates.get(&row)?.get(&count)?));
    let counts = connections.iter().map(|count| format!(" {count} |"));
    println!(
        "| requests/s with connections |{}",
        String::from_iter(counts)
    );
    for row in rates.keys() {
        let cell =
            |count: &usize| rate(*row, *count).map_or(" |".into(), |it| format!(" {it:.0} |"));
        println!(
            "| {} |{}",
            name_of(row),
            String::from_iter(connections.iter().map(cell))
        );
    }
    for (system, base) in [
        (System::Ordinary, System::Nginx),
        (System::Durable, System::Ordinary),
        (System::Durable, System::Restate),
    ] {
        for (is_spread, count) in [false, true]
            .into_iter()
            .flat_map(|it| connections.iter().map(move |n| (it, *n)))
        {
            let row = (system, is_spread);
            if let Some((rate, of_base)) = rate(row, count).zip(rate((base, is_spread), count)) {
                let (name, base, ratio) = (name_of(&row), base.name(), rate / of_base);
                println!("{name}, {count} connections: {ratio:.2} times {base}");
            }
        }
    }
}

fn name_of((system, is_spread): &(System, bool)) -> String {
    let clients = if *is_spread { ", any node" } else { "" };
    format!("{}{clients}", system.name())
}
