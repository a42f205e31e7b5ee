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
//! `cargo bench -- memory [--players N] [--rest N] [--awake N] [--json]`

use std::any::Any;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use ractor::message::{BoxedMessage, SerializedMessage};
use ractor::{Actor, SupervisionEvent};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::node::answer_lines;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player::Plain;
use statekeeper_harness::bench::player_node::Settings;
use tokio::sync::{Notify, mpsc, oneshot};

/// This many are created before the measurement, so that fixed costs are not counted.
const FIRST: usize = 2_000;
/// Points that take 8 bytes.
const POINTS: i64 = 1 << 54;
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

/// For each number on the input, creates that many of one component, and keeps them.
pub(crate) async fn run_component(number: usize) -> Res<()> {
    let mut kept: Vec<Box<dyn Send>> = Vec::new();
    answer_lines(async |words| {
        let count: usize = words[0].parse()?;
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
        Ok("made".into())
    })
    .await
}

/// A ractor message, if the serialized form for remote actors were boxed.
type LeanMessage = (Option<Box<dyn Any + Send>>, Option<Box<SerializedMessage>>);

fn many<T: Send + 'static>(count: usize, one: impl Fn() -> T) -> Box<dyn Send> {
    let mut all = Vec::with_capacity(count);
    all.extend(std::iter::repeat_with(one).take(count));
    Box::new(all)
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--players --rest --awake", "--json")?;
    let players: usize = options.value("--players", 200_000)?;
    let mut rows = measure_active(players, false)?;
    rows.extend(measure_active(players, true)?);
    let passivated = options.value("--rest", 1_000_000)?;
    let active = options.value("--awake", 50_000)?;
    rows.extend(measure_passivated(passivated, active, false)?);
    rows.extend(measure_passivated(passivated, active, true)?);
    for (number, component) in COMPONENTS.iter().enumerate() {
        eprintln!("{component}");
        let mut fleet = Fleet::start(Role::new("component", number), 1)?;
        let process = &mut fleet[0];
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

/// Measures the active players of one node, and their records on the two others.
fn measure_active(players: usize, shared: bool) -> Res<Vec<Row>> {
    let settings = Settings::new(shared);
    let way = settings.hosting();
    eprintln!("{players} players in play, {way}");
    let mut fleet = Fleet::serving(settings.role(), NODES)?;
    let mut make = |from: usize, to: usize| {
        fleet[0].order(&format!("make {from} {to} {POINTS}"), "made")?;
        let keepers = fleet[1].resident()? + fleet[2].resident()?;
        Res::Ok([fleet[0].resident()? as f64, keepers as f64])
    };
    let (before, after) = (make(0, FIRST)?, make(FIRST, FIRST + players)?);
    let [owned, kept] = [0, 1].map(|at| (after[at] - before[at]) / players as f64);
    Ok(vec![
        (format!("a player in play, {way}"), owned),
        ("its record, at its keeper".into(), kept),
        ("both together".into(), owned + kept),
    ])
}

/// Measures passivated players on three nodes, and then with some of them active. The figures are
/// sums over all processes.
fn measure_passivated(players: usize, active: usize, shared: bool) -> Res<Vec<Row>> {
    let mut settings = Settings::new(shared);
    settings.idle_ms = IDLE_MS;
    let mut fleet = Fleet::serving(settings.role(), NODES)?;
    let before = fleet.resident()? as f64;
    let mut made = 0;
    while made < players {
        // One batch is passivated while the next one is created.
        for node in 0..NODES {
            let to = (made + BATCH).min(players);
            fleet[node].order(&format!("make {made} {to} {POINTS}"), "made")?;
            made = to;
        }
        thread::sleep(BATCH_TIME);
        eprintln!("{made} of {players} players made");
    }
    fleet.order_all(|_| "rest".into(), "resting")?;
    // The allocator releases unused memory within moments.
    thread::sleep(SETTLE);
    let with_passivated = fleet.resident()? as f64;
    let share = active / NODES;
    for node in 0..NODES {
        let from = node * share;
        fleet[node].order(&format!("wake {from} {}", from + share), "woken")?;
    }
    let with_active = fleet.resident()? as f64;
    let way = settings.hosting();
    let per_record = (with_passivated - before) / (2 * players) as f64;
    Ok(vec![
        (format!("three nodes, empty, {way}"), before),
        ("with the players at rest".into(), with_passivated),
        ("of that, per record".into(), per_record),
        ("with some awake".into(), with_active),
    ])
}
