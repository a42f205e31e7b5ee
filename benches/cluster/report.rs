//! The result tables: medians of the rounds, and ratios between paths of the same run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statekeeper_harness::bench::plot::Line;
use statekeeper_harness::bench::report::{median, print_table};
use statekeeper_harness::bench::{Res, json};

use super::path::Path;
use super::system::Figures;

/// A row of a table.
#[derive(Debug, Serialize, Deserialize)]
struct Row {
    path: String,
    in_flight: usize,
    rewards_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    cpu_us: f64,
    wire_bytes: f64,
    allocations: Option<f64>,
    ratio_local: Option<f64>,
    ratio_redis: Option<f64>,
    ratio_floor: Option<f64>,
    ratio_naive: Option<f64>,
    ratio_erlang: Option<f64>,
    ratio_erlang_batched: Option<f64>,
}

/// All figures of a run.
#[derive(Default)]
pub(crate) struct Report {
    figures: BTreeMap<(Path, usize), Vec<Figures>>,
    /// The rows of another run, which has counted allocations.
    counted: Vec<Row>,
}

impl Report {
    pub(crate) fn add(&mut self, path: Path, in_flight: usize, figures: Figures) {
        let rounds = self.figures.entry((path, in_flight)).or_default();
        rounds.push(figures);
    }

    /// Takes the allocations from the output of a run with `--json`.
    pub(crate) fn add_allocations(&mut self, output: &str) -> Res<()> {
        for line in output.lines() {
            self.counted.push(serde_json::from_str(line)?);
        }
        Ok(())
    }

    pub(crate) fn print(&self, as_json: bool) -> Res<()> {
        for (title, is_other) in [("Rewards", false), ("Other ways to ask", true)] {
            let keys = self.figures.keys().filter(|it| it.0.is_other() == is_other);
            let rows = keys.map(|(path, in_flight)| self.row(*path, *in_flight));
            if as_json {
                for row in rows {
                    println!("{}", json(&row)?);
                }
            } else {
                print_table(rows.map(|row| cells(title, row)));
            }
        }
        Ok(())
    }

    /// The rates of each path, for the plot.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let mut lines: BTreeMap<Path, Vec<(f64, f64)>> = BTreeMap::new();
        for &(path, in_flight) in self.figures.keys() {
            let point = (in_flight as f64, self.row(path, in_flight).rewards_per_s);
            lines.entry(path).or_default().push(point);
        }
        let named = |(path, points): (Path, _)| (path.to_string(), points);
        lines.into_iter().map(named).collect()
    }

    fn row(&self, path: Path, in_flight: usize) -> Row {
        let median_of = |path: Path, value: fn(&Figures) -> f64| {
            let rounds = self.figures.get(&(path, in_flight))?;
            Some(median(&Vec::from_iter(rounds.iter().map(value))))
        };
        let of = |value: fn(&Figures) -> f64| median_of(path, value).unwrap_or(0.0);
        let per_s = of(|f| f.sample.per_second());
        let ratio = |to: Path| Some(per_s / median_of(to, |f| f.sample.per_second())?);
        Row {
            path: path.to_string(),
            in_flight,
            rewards_per_s: per_s,
            p50_us: of(|f| f.sample.p50 as f64),
            p99_us: of(|f| f.sample.p99 as f64),
            p999_us: of(|f| f.sample.p999 as f64),
            cpu_us: of(|f| f.cpu_us as f64 / f.sample.all() as f64),
            wire_bytes: of(|f| f.wire_bytes as f64 / f.sample.all() as f64),
            allocations: self.allocations(path, in_flight),
            ratio_local: ratio(Path::Local),
            ratio_redis: ratio(Path::Redis),
            ratio_floor: ratio(Path::Floor),
            ratio_naive: ratio(Path::Naive),
            ratio_erlang: ratio(Path::Erlang),
            ratio_erlang_batched: ratio(Path::ErlangBatched),
        }
    }

    fn allocations(&self, path: Path, in_flight: usize) -> Option<f64> {
        let first = self.figures.get(&(path, in_flight))?.first()?;
        let is_same = |row: &&Row| row.path == path.to_string() && row.in_flight == in_flight;
        match first.allocations {
            Some(count) => Some(count as f64 / first.sample.all() as f64),
            None => self.counted.iter().find(is_same)?.allocations,
        }
    }
}

fn cells(title: &'static str, row: Row) -> [(&'static str, String); 15] {
    let optional = |figure: Option<f64>, digits: usize| {
        figure.map_or("-".to_owned(), |it| format!("{it:.digits$}"))
    };
    [
        (title, row.path),
        ("in flight", row.in_flight.to_string()),
        ("per s", format!("{:.0}", row.rewards_per_s)),
        ("p50 us", format!("{:.0}", row.p50_us)),
        ("p99", format!("{:.0}", row.p99_us)),
        ("p99.9", format!("{:.0}", row.p999_us)),
        ("cpu us", format!("{:.2}", row.cpu_us)),
        ("wire", format!("{:.0}", row.wire_bytes)),
        ("alloc", optional(row.allocations, 1)),
        ("x local", optional(row.ratio_local, 2)),
        ("x Redis", optional(row.ratio_redis, 2)),
        ("x floor", optional(row.ratio_floor, 2)),
        ("x naive", optional(row.ratio_naive, 2)),
        ("x erl", optional(row.ratio_erlang, 2)),
        ("x batched", optional(row.ratio_erlang_batched, 2)),
    ]
}
