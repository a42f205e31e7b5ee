//! Measures the table of one actor on three nodes with disks. A row has 100 bytes with its key, and
//! 16 callers on the owner's node update random rows. Each size gets a new cluster, whose journal
//! is first overwritten until cleaning has passed all rows. The targets:
//!
//! - An update costs at most three small writes, in processor time of all nodes.
//! - It writes at most 2 KB to all disks together. Fewer pairs may miss the compactions of the log.
//! - A copy of the journal takes at most 2.5 times the rows.
//! - The first use after the kill of the owner takes at most 0.1 s for each MB, with the failover.
//! - A page of 50 rows by an index costs at most 1.5 times as much at 100,000 rows as at 1,000.
//!
//! Most of an update's time is spent outside the handler, on the sends and the fsyncs that store
//! and delete pages.
//!
//! ```text
//!   cargo bench -- tables [--megabytes N,N] [--pairs N]
//! ```
//!
//! On two cores, with 16 callers and rows of 100 bytes, an update costs this much. The first use
//! after `kill -9` includes the failover, and builds no index.
//!
//! | rows | CPU | in small writes | written to disks | each copy, against the rows | first use |
//! | --- | --- | --- | --- | --- | --- |
//! | 1 MB | 49 µs | 3.6 | 1,120 B | 2.4 | 0.05 s |
//! | 4 MB | 57 µs | 3.8 | 1,150 B | 2.1 | 0.13 s |
//! | 16 MB | 67 µs | 3.8 | 1,490 B | 2.1 | 0.52 s |
//! | 60 MB | 66 µs | 4.2 | 1,870 B | 2.1 | 1.9 s |

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{CallError, Context, Node, Table, TableIndex};
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::load::call_each;
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::pairs::CATCH_UP;
use statekeeper_harness::bench::report::{median, verdict};
use statekeeper_harness::bench::{Res, json};

const ROW_BYTES: u64 = 100;
const COPIES: u64 = 2;
const CALLERS: usize = 16;
/// How many calls make one turn.
const TURN: u64 = 30_000;
/// How many rows a call of the preparation writes.
const BATCH: u32 = 1_000;
const PAGE_ROWS: usize = 50;

/// With these, all keys and all ranks are serialized to the same length.
const FIRST_KEY: u32 = 1 << 16;
const FIRST_RANK: u16 = 1 << 8;
const TEXT_BYTES: usize = 88;

type Row = (u16, String);

const ROWS: Table<u32, Row> = Table::new("rows");
const BY_RANK: TableIndex<Row, u16> = TableIndex::new("by_rank", |row| row.0);

/// Its state counts its writes.
#[derive(Default, Serialize, Deserialize)]
struct Sheet(u64);

#[statekeeper::actor(name = "sheet", tables(ROWS))]
impl Sheet {
    fn count(&mut self) {
        self.0 += 1;
    }

    async fn put(&mut self, cx: &Context<Self>, numbers: Vec<u32>) -> Result<(), CallError> {
        self.0 += 1;
        let mut rows = cx.table(ROWS).await?;
        for number in numbers {
            let row = (random_rank(), format!("{:<TEXT_BYTES$}", self.0));
            rows.insert(FIRST_KEY + number, &row)?;
        }
        Ok(())
    }

    async fn rows(&self, cx: &Context<Self>) -> Result<usize, CallError> {
        Ok(cx.table(ROWS).await?.len())
    }

    async fn page(&self, cx: &Context<Self>, from: u16) -> Result<Vec<(u32, Row)>, CallError> {
        let by_rank = cx.table(ROWS).await?.index(BY_RANK).await?;
        Ok(by_rank.range(from..).take(PAGE_ROWS).collect())
    }
}

fn random_rank() -> u16 {
    rand::random_range(FIRST_RANK..u16::MAX)
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--megabytes --pairs", "")?;
    let pairs = options.value("--pairs", 15)?;
    for megabytes in options.list("--megabytes", &[1, 4, 16, 60])? {
        println!("{megabytes} MB");
        let mut fleet = Fleet::serving(Role::new("tables", "-"), NODES)?;
        let rows = megabytes * 1_000_000 / ROW_BYTES;
        fleet[0].order(&format!("fill large {rows}"), "done")?;
        fleet[0].order(&format!("overwrite {rows} {}", 2 * rows), "done")?;
        measure_updates(&mut fleet, rows, pairs)?;
        measure_failover(&mut fleet, rows, megabytes)?;
    }
    measure_pages(pairs)
}

/// Runs a turn on the first node. Returns the processor time of all nodes for each call, in µs.
fn cost(fleet: &mut Fleet, line: &str) -> Res<f64> {
    let before = fleet.cpu_us()?;
    fleet[0].order(line, "done")?;
    // The last pages are archived meanwhile.
    std::thread::sleep(CATCH_UP);
    Ok((fleet.cpu_us()? - before) as f64 / TURN as f64)
}

fn measure_updates(fleet: &mut Fleet, rows: u64, pairs: usize) -> Res<()> {
    let (mut small, mut updates) = (Vec::new(), Vec::new());
    let (mut written, mut stored) = (0, 0);
    // The pages of the preparation are passivated meanwhile.
    std::thread::sleep(Duration::from_secs(15));
    for _ in 0..pairs {
        small.push(cost(fleet, "count")?);
        let before = fleet.total("written")?;
        updates.push(cost(fleet, &format!("update {rows}"))?);
        written += fleet.total("written")? - before;
        stored = stored.max(fleet[0].ask("journal")?.parse()?);
    }
    let ratios = updates
        .iter()
        .zip(&small)
        .map(|(update, small)| update / small);
    let ratio = median(&Vec::from_iter(ratios));
    let (update, small) = (median(&updates), median(&small));
    let target = format!("an update costs {ratio:.2} small writes: {update:.1} and {small:.1} µs");
    verdict(ratio <= 3.0, &target);
    let written = written / (pairs as u64 * TURN);
    verdict(written <= 2_000, &format!("it writes {written} bytes"));
    let of_rows = |bytes: u64| bytes as f64 / (rows * ROW_BYTES) as f64;
    std::thread::sleep(Duration::from_secs(15));
    let vitals = fleet.vitals()?;
    let in_memory = of_rows(vitals.iter().map(|node| node.memory_stored).sum::<u64>() / COPIES);
    let target = format!(
        "the journal takes up to {:.2} times the rows; all records of a copy take {in_memory:.2}",
        of_rows(stored)
    );
    verdict(of_rows(stored).max(in_memory) <= 2.5, &target);
    Ok(())
}

fn measure_failover(fleet: &mut Fleet, rows: u64, megabytes: u64) -> Res<()> {
    fleet.settle()?;
    let began = Instant::now();
    fleet.kill9(0)?;
    fleet[0].order("rows", &rows.to_string())?;
    let seconds = began.elapsed().as_secs_f64();
    let target = format!("the first use after a kill takes {seconds:.2} s");
    let seconds_max = match megabytes {
        ..=4 => 0.4,
        16 => 1.5,
        _ => megabytes as f64 / 10.0,
    };
    verdict(seconds <= seconds_max, &target);
    Ok(())
}

fn measure_pages(pairs: usize) -> Res<()> {
    let mut fleet = Fleet::serving(Role::new("tables", "-"), NODES)?;
    fleet[0].order("fill small 1000", "done")?;
    fleet[0].order("fill large 100000", "done")?;
    let mut ratios = Vec::new();
    for _ in 0..pairs {
        let small = cost(&mut fleet, "page small")?;
        let large = cost(&mut fleet, "page large")?;
        println!("a page takes {small:.1} µs at 1,000 rows, and {large:.1} µs at 100,000");
        ratios.push(large / small);
    }
    let ratio = median(&ratios);
    verdict(
        ratio <= 1.5,
        &format!("a page costs {ratio:.2} times as much"),
    );
    Ok(())
}

/// Runs a node. It has these further commands, which use the actor `large` unless they name one:
///
/// ```text
///   fill KEY ROWS          ->  done
///   overwrite ROWS N       ->  done, after N random rows in batches
///   count | update ROWS    ->  done, after a turn of small writes or of updates
///   page KEY               ->  done, after a turn of pages
///   rows | journal         ->  the number of rows, or the bytes of the journal
///   written                ->  the bytes that this process has written to its disk
/// ```
pub(crate) async fn run_node(name: &str) -> Res<()> {
    let builder = Node::builder(config(name)?)
        .no_disk()
        .register(Sheet::actor());
    let node = builder.disk().start().await?;
    let patient = |key: &str| node.actor::<Sheet>(key).retry_for(Duration::from_secs(60));
    let turn = || 0..TURN as usize;
    serve(&node, async |words| {
        match *words {
            ["fill", key, rows] => {
                for start in (0..rows.parse()?).step_by(BATCH as usize) {
                    patient(key).put((start..start + BATCH).collect()).await?;
                }
            }
            ["overwrite", rows, count] => {
                let rows = rows.parse()?;
                for _ in 0..count.parse::<u32>()? / BATCH {
                    let numbers = (0..BATCH).map(|_| rand::random_range(0..rows));
                    patient("large").put(numbers.collect()).await?;
                }
            }
            ["count"] => {
                let sheet = node.actor::<Sheet>("plain");
                call_each(turn(), CALLERS, |_| sheet.count().into_future()).await?;
            }
            ["update", rows] => {
                let (sheet, rows) = (node.actor::<Sheet>("large"), rows.parse()?);
                let update = |_| sheet.put(vec![rand::random_range(0..rows)]).into_future();
                call_each(turn(), CALLERS, update).await?;
            }
            ["page", key] => {
                let sheet = &node.actor::<Sheet>(key);
                let page = |_| async {
                    // Even the small table has enough rows after this rank.
                    let rows = sheet.page(random_rank() / 4 * 3).await?;
                    assert_eq!(rows.len(), PAGE_ROWS);
                    Ok(())
                };
                call_each(turn(), CALLERS, page).await?;
            }
            ["rows"] => return json(&patient("large").rows().await?),
            ["journal"] => return json(&journal_bytes(&node).await?),
            ["written"] => {
                let io = std::fs::read_to_string("/proc/self/io")?;
                let bytes = io
                    .lines()
                    .find_map(|line| line.strip_prefix("write_bytes: "));
                return Ok(bytes.ok_or("no write_bytes")?.to_owned());
            }
            _ => return Err(unknown(words)),
        }
        Ok("done".into())
    })
    .await
}

async fn journal_bytes(node: &Node) -> Res<u64> {
    let details = node.inspect().actor("sheet", "large").await?;
    Ok(details.tables.first().ok_or("no table")?.journal_bytes)
}
