//! Measures memory per player: resident sets of real processes, with keys of 16 bytes and 8 bytes
//! of state.
//!
//! - Active: players on one node, each with its actor, the owner's slot, and ractor's overhead.
//!   Their records are on two other nodes, half each. Measured with a ractor actor per player, and
//!   with shared ones.
//! - Passivated: idle players that were created evenly on three nodes, with two records each. Then
//!   some of them are activated again.
//! - Bare: ractor actors of the same shape, without statekeeper.
//! - Components: the pieces of a ractor actor, one at a time.
//!
//! # Where ractor spends the memory
//!
//! Most of a ractor actor is two channels that it keeps for its whole lifetime. An unbounded tokio
//! channel allocates a block of 32 slots when it is created, and always keeps one. A message slot
//! is large, since a message carries inline the serialized form that only remote actors use. The
//! channel for supervision events exists although most actors never supervise.
//!
//! Two boxes in ractor would halve the size of an actor: `Option<Box<SerializedMessage>>` in
//! `BoxedMessage`, and `Box<SupervisionEvent>` in the channel. A remote message and a supervision
//! event would cost one more allocation. The rows with `boxed` measure such channels.
//!
//! # What the allocator retains
//!
//! By default, mimalloc retains much of the actors' memory after passivation. It abandons a page
//! when it is full. If its former thread frees a block in it, that thread reclaims the page. Blocks
//! that other threads free then wait for that thread, which allocates no more blocks of that size.
//! With `MIMALLOC_PAGE_RECLAIM_ON_FREE=-1`, which the binary and this bench set, a page stays
//! abandoned until all of it is free.
//!
//! # Usage
//!
//! `cargo bench --bench memory [-- --players N] [--rest N] [--awake N] [--json]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::any::Any;
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use harness::fleet::{Fleet, Mode};
use harness::options::Options;
use harness::player::Plain;
use harness::process::{Process, lines};
use harness::{Res, this};
use ractor::message::{BoxedMessage, SerializedMessage};
use ractor::{Actor, SupervisionEvent};
use tokio::sync::{Notify, mpsc, oneshot};

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// This many are created before the measurement, so that fixed costs are not counted.
const FIRST: usize = 2_000;
/// Points that take 8 bytes.
const POINTS: i64 = 1 << 54;
/// One node owns the players, and two are their keepers.
const NODES: usize = 3;
/// The idle timeout, after which players are passivated.
const IDLE_MS: u64 = 2_000;
/// How many players a node creates in one batch, so that few are active at a time, and the pause
/// after each batch.
const BATCH: usize = 2_500;
const BATCH_TIME: Duration = Duration::from_millis(500);
/// How long the allocator gets to release the memory of the actors.
const SETTLE: Duration = Duration::from_secs(5);
const COMPONENTS: [&str; 8] = [
    "a ractor actor",
    "its channel for messages",
    "its channel for supervision events",
    "a channel for messages, remote form boxed",
    "a channel for supervision events, boxed",
    "its two oneshot channels",
    "a Notify",
    "a task that waits",
];

fn main() -> ExitCode {
    harness::main(run_role, drive)
}

async fn run_role(role: String) -> Res<()> {
    match role.split(' ').collect::<Vec<_>>()[..] {
        ["part", number] => component(number.parse()?).await,
        _ => harness::node::run_role(role).await,
    }
}

/// For each number on the input, creates that many of one component, and keeps them.
async fn component(number: usize) -> Res<()> {
    println!("up");
    let mut lines = lines();
    let mut kept: Vec<Box<dyn Send>> = Vec::new();
    while let Some(line) = lines.recv().await {
        let count: usize = line.parse()?;
        kept.push(match COMPONENTS[number] {
            "a ractor actor" => {
                let mut actors = Vec::with_capacity(count);
                for _ in 0..count {
                    actors.push(Actor::spawn(None, Plain, ()).await?.0);
                }
                Box::new(actors)
            }
            "its channel for messages" => many(count, mpsc::unbounded_channel::<BoxedMessage>),
            "its channel for supervision events" => {
                many(count, mpsc::unbounded_channel::<SupervisionEvent>)
            }
            "a channel for messages, remote form boxed" => {
                many(count, mpsc::unbounded_channel::<LeanMessage>)
            }
            "a channel for supervision events, boxed" => {
                many(count, mpsc::unbounded_channel::<Box<SupervisionEvent>>)
            }
            "its two oneshot channels" => many(count, || {
                (
                    oneshot::channel::<ractor::Signal>(),
                    oneshot::channel::<Option<String>>(),
                )
            }),
            "a Notify" => many(count, || Mutex::new(Notify::new())),
            _ => many(count, || tokio::spawn(std::future::pending::<()>())),
        });
        println!("made");
    }
    Ok(())
}

/// A ractor message, if the serialized form for remote actors were boxed.
type LeanMessage = (Option<Box<dyn Any + Send>>, Option<Box<SerializedMessage>>);

fn many<T: Send + 'static>(count: usize, one: impl Fn() -> T) -> Box<dyn Send> {
    let mut all = Vec::with_capacity(count);
    all.extend(std::iter::repeat_with(one).take(count));
    Box::new(all)
}

fn drive() -> Res<()> {
    let options = Options::parse(&["--players", "--rest", "--awake"], &["--json"])?;
    let players: usize = options.value("--players", 200_000)?;
    let mut rows = measure_active(players, false)?;
    rows.extend(measure_active(players, true)?);
    let (passivated, active) = (
        options.value("--rest", 1_000_000)?,
        options.value("--awake", 50_000)?,
    );
    rows.extend(measure_passivated(passivated, active, false)?);
    rows.extend(measure_passivated(passivated, active, true)?);
    for (number, component) in COMPONENTS.iter().enumerate() {
        eprintln!("{component}");
        let mut process = Process::start(this(&format!("part {number}"))?)?;
        process.order(&FIRST.to_string(), "made")?;
        let before = process.resident()?;
        process.order(&players.to_string(), "made")?;
        let grown = process.resident()? - before;
        rows.push(((*component).to_owned(), grown as f64 / players as f64));
    }
    for (what, bytes) in &rows {
        if options.has("--json") {
            println!("{}", serde_json::json!({"what": what, "bytes": bytes}));
        } else {
            println!("{what:<48}{bytes:>9.0} bytes");
        }
    }
    if !options.has("--json") {
        println!(
            "\na slot of a channel for messages has {} bytes, one for supervision events {}",
            size_of::<BoxedMessage>(),
            size_of::<SupervisionEvent>()
        );
    }
    Ok(())
}

/// What was measured, and its bytes.
type Row = (String, f64);

fn way(shared: bool) -> &'static str {
    if shared {
        "in shared actors"
    } else {
        "an actor each"
    }
}

/// Measures the active players of one node, and their records on the two others.
fn measure_active(players: usize, shared: bool) -> Res<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    eprintln!("{players} players in play, {}", way(shared));
    let mode = Mode {
        shared,
        ..Mode::default()
    };
    let mut fleet = Fleet::start(dir.path().to_owned(), NODES, mode)?;
    let mut make = |from: usize, to: usize| {
        fleet.nodes[0]
            .process
            .order(&format!("make {from} {to} {POINTS}"), "made")?;
        fleet.resident()
    };
    let before = make(0, FIRST)?;
    let after = make(FIRST, FIRST + players)?;
    let each: Vec<f64> = before
        .iter()
        .zip(&after)
        .map(|(before, after)| (*after as f64 - *before as f64) / players as f64)
        .collect();
    let kept = each[1] + each[2];
    let way = way(shared);
    Ok(vec![
        (format!("a player in play, {way}"), each[0]),
        ("its record, at its keeper".to_owned(), kept),
        ("both together".to_owned(), each[0] + kept),
    ])
}

/// Measures passivated players on three nodes, and then with some of them active. The figures are
/// sums over all processes.
fn measure_passivated(players: usize, active: usize, shared: bool) -> Res<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let mode = Mode {
        idle_ms: IDLE_MS,
        shared,
        ..Mode::default()
    };
    let mut fleet = Fleet::start(dir.path().to_owned(), NODES, mode)?;
    let before: u64 = fleet.resident()?.iter().sum();
    let mut made = 0;
    while made < players {
        // One batch is passivated while the next one is created.
        for node in 0..NODES {
            let to = (made + BATCH).min(players);
            fleet.nodes[node]
                .process
                .order(&format!("make {made} {to} {POINTS}"), "made")?;
            made = to;
        }
        thread::sleep(BATCH_TIME);
        eprintln!("{made} of {players} players made");
    }
    for node in &mut fleet.nodes {
        node.process.order("rest", "resting")?;
    }
    // The allocator releases unused memory within moments.
    thread::sleep(SETTLE);
    let with_passivated: u64 = fleet.resident()?.iter().sum();
    let share = active / NODES;
    for node in 0..NODES {
        let from = node * share;
        fleet.nodes[node]
            .process
            .order(&format!("wake {from} {}", from + share), "woken")?;
    }
    let with_active: u64 = fleet.resident()?.iter().sum();
    let way = way(shared);
    let per_record = (with_passivated - before) as f64 / (2 * players) as f64;
    Ok(vec![
        (format!("three nodes, empty, {way}"), before as f64),
        (
            "with the players at rest".to_owned(),
            with_passivated as f64,
        ),
        ("of that, per record".to_owned(), per_record),
        ("with some awake".to_owned(), with_active as f64),
    ])
}
