//! The result tables: medians of the rounds, and ratios between paths of the same run.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::harness::plot::Line;
use crate::path::Path;
use crate::system::Figures;

/// A row of a table.
#[derive(Debug, Serialize)]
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
    /// Allocations per reward, where they were counted in another run.
    counted: BTreeMap<(Path, usize), f64>,
}

impl Report {
    pub(crate) fn add(&mut self, path: Path, in_flight: usize, figures: Figures) {
        self.figures
            .entry((path, in_flight))
            .or_default()
            .push(figures);
    }

    pub(crate) fn count(&mut self, path: Path, in_flight: usize, allocations: f64) {
        self.counted.insert((path, in_flight), allocations);
    }

    pub(crate) fn print(&self, json: bool) {
        let rows = |spread: bool| {
            let paths = self
                .figures
                .keys()
                .filter(move |(path, _)| spread == path.is_other());
            paths.map(|(path, in_flight)| self.row(*path, *in_flight))
        };
        if json {
            for row in rows(false).chain(rows(true)) {
                // Serializing numbers and names cannot fail.
                println!("{}", serde_json::to_string(&row).unwrap_or_default());
            }
            return;
        }
        for (title, spread) in [("Rewards", false), ("Other ways to ask", true)] {
            println!(
                "\n{title:<38}{:>9}{:>11}{:>8}{:>8}{:>8}{:>8}{:>7}{:>7}{:>8}{:>8}{:>8}{:>8}{:>8}{:>10}",
                "in flight",
                "per s",
                "p50 us",
                "p99",
                "p99.9",
                "cpu us",
                "wire",
                "alloc",
                "x local",
                "x Redis",
                "x floor",
                "x naive",
                "x erl",
                "x batched"
            );
            for row in rows(spread) {
                let ratio =
                    |ratio: Option<f64>| ratio.map_or("-".to_owned(), |r| format!("{r:.2}"));
                let count = |n: Option<f64>| n.map_or("-".to_owned(), |n| format!("{n:.1}"));
                println!(
                    "{:<38}{:>9}{:>11.0}{:>8.0}{:>8.0}{:>8.0}{:>8.2}{:>7.0}{:>7}{:>8}{:>8}{:>8}{:>8}{:>8}{:>10}",
                    row.path,
                    row.in_flight,
                    row.rewards_per_s,
                    row.p50_us,
                    row.p99_us,
                    row.p999_us,
                    row.cpu_us,
                    row.wire_bytes,
                    count(row.allocations),
                    ratio(row.ratio_local),
                    ratio(row.ratio_redis),
                    ratio(row.ratio_floor),
                    ratio(row.ratio_naive),
                    ratio(row.ratio_erlang),
                    ratio(row.ratio_erlang_batched),
                );
            }
        }
    }

    /// The rates of each path, for the plot.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let mut lines: BTreeMap<Path, Vec<(f64, f64)>> = BTreeMap::new();
        for (path, in_flight) in self.figures.keys() {
            let per_s = self.median(*path, *in_flight, rate).unwrap_or(0.0);
            lines
                .entry(*path)
                .or_default()
                .push((*in_flight as f64, per_s));
        }
        let named = lines
            .into_iter()
            .map(|(path, points)| (path.to_string(), points));
        named.collect()
    }

    fn row(&self, path: Path, in_flight: usize) -> Row {
        let of = |value: fn(&Figures) -> f64| self.median(path, in_flight, value).unwrap_or(0.0);
        let per_s = of(rate);
        let ratio = |to: Path| Some(per_s / self.median(to, in_flight, rate)?);
        Row {
            path: path.to_string(),
            in_flight,
            rewards_per_s: per_s,
            p50_us: of(|f| f.sample.p50 as f64),
            p99_us: of(|f| f.sample.p99 as f64),
            p999_us: of(|f| f.sample.p999 as f64),
            cpu_us: of(|f| f.cpu_us as f64 / f.sample.all()),
            wire_bytes: of(|f| f.wire_bytes as f64 / f.sample.all()),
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
        let figures = self.figures.get(&(path, in_flight))?;
        let counted = figures.iter().find_map(|f| Some((f.allocations?, f)));
        let here = counted.map(|(allocations, f)| allocations as f64 / f.sample.all());
        here.or_else(|| self.counted.get(&(path, in_flight)).copied())
    }

    fn median(&self, path: Path, in_flight: usize, value: fn(&Figures) -> f64) -> Option<f64> {
        let figures = self.figures.get(&(path, in_flight))?;
        let mut values: Vec<f64> = figures.iter().map(value).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied()
    }
}

fn rate(figures: &Figures) -> f64 {
    figures.sample.count as f64 * 1e6 / figures.sample.elapsed_us as f64
}
