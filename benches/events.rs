//! Measures events on three nodes, with retention off. The targets:
//!
//! - The millionth event of an actor costs at most 1.2 times the first. One actor gets a million
//!   events, one per call. Then it and a new actor get more in turns, and the processor time of all
//!   nodes is compared.
//! - An event of 100 bytes takes at most 150 bytes in each copy.
//! - 10,000 readers on two nodes follow one actor through the kill of its node, without a gap or a
//!   repetition.
//!
//! ```text
//!   cargo bench -- events [--events N] [--readers N] [--pairs N] [--disk]
//! ```
//!
//! With `--disk --pairs 9` on two cores, one actor emits 43,000 events a second. The millionth
//! takes 0.99 times the processor time of the first, and each copy of an event takes 118 bytes.

use std::thread::sleep;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use statekeeper::{
    Answer, BoxError, Context, GenServer, History, Node, Position, ReplyTo, Retention, Server,
};
use statekeeper_harness::bench::fleet::{Fleet, NODES, Role};
use statekeeper_harness::bench::load::call_each;
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, verdict};
use statekeeper_harness::bench::{Res, json};
use tokio::task::JoinSet;

/// The length of an event's text. With its header, it is serialized to 100 bytes.
const TEXT_BYTES: usize = 98;
const COPIES: u64 = 2;
const IN_FLIGHT: usize = 64;
/// How many events each actor gets in one turn.
const TURN: u64 = 30_000;
/// How many events the readers follow, and the pause between two of them.
const FOLLOWED: u64 = 1_000;
const PAUSE: Duration = Duration::from_millis(10);

/// Its state is the number of its events, and each event is its own number.
struct Log;

impl History for Log {
    type Event = String;
    const RETENTION: Retention = Retention::UNLIMITED;
}

impl GenServer for Log {
    const NAME: &'static str = "log";
    type State = u64;
    type Call = ReplyTo<()>;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        to: ReplyTo<()>,
        count: &mut u64,
    ) -> Result<Answer, BoxError> {
        *count += 1;
        cx.emit(&format!("{count:<TEXT_BYTES$}"))?;
        to.reply(&())
    }
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--events --readers --pairs", "--disk")?;
    let mut fleet = Fleet::start(Role::new("events", options.has("--disk")), NODES)?;
    fleet.settle()?;
    let events = options.value("--events", 1_000_000)?;
    measure_size(&mut fleet, events)?;
    measure_cost(&mut fleet, options.value("--pairs", 9)?)?;
    follow_through_a_kill(&mut fleet, options.value("--readers", 10_000)?)
}

/// Emits events on the first node. Returns the processor time of all nodes for each, in µs.
fn emit(fleet: &mut Fleet, key: &str, events: u64) -> Res<f64> {
    let before = fleet.cpu_us()?;
    fleet[0].order(&format!("emit {key} {events}"), "emitted")?;
    Ok((fleet.cpu_us()? - before) as f64 / events as f64)
}

fn measure_size(fleet: &mut Fleet, events: u64) -> Res<()> {
    let used = |fleet: &mut Fleet| -> Res<[u64; 3]> {
        let all = fleet.vitals()?;
        Ok([
            all.iter()
                .map(|it| it.memory_stored + it.memory_active)
                .sum(),
            fleet.resident()?,
            all.iter().flat_map(|it| it.disk_bytes).sum(),
        ])
    };
    // The nodes first grow by their buffers, and by the pages that are not passivated yet.
    emit(fleet, "warm", 10 * TURN)?;
    sleep(Duration::from_secs(10));
    let (before, began) = (used(fleet)?, Instant::now());
    for _ in 0..events.div_ceil(TURN) {
        emit(fleet, "long", TURN)?;
    }
    let events = events.next_multiple_of(TURN);
    println!(
        "{:.0} events/s",
        events as f64 / began.elapsed().as_secs_f64()
    );
    // The pages are passivated meanwhile.
    sleep(Duration::from_secs(15));
    let after = used(fleet)?;
    let [counted, resident, on_disk] =
        [0, 1, 2].map(|it| after[it].saturating_sub(before[it]) / events / COPIES);
    println!(
        "bytes per event and copy: {counted} in the budget, {resident} resident, {on_disk} on disk"
    );
    // A store also has the old versions of the actor, until its next compaction.
    let most = counted.max(resident);
    verdict(
        most <= 150,
        &format!("an event of 100 bytes takes at most 150 in each copy: {most}"),
    );
    Ok(())
}

fn measure_cost(fleet: &mut Fleet, pairs: usize) -> Res<()> {
    let mut ratios = Vec::new();
    for pair in 0..pairs.max(1) {
        // The order alternates, so that periodic work falls on both actors alike.
        let mut keys = [format!("new{pair}"), "long".to_owned()];
        keys.rotate_left(pair % 2);
        let mut costs = [emit(fleet, &keys[0], TURN)?, emit(fleet, &keys[1], TURN)?];
        costs.rotate_left(pair % 2);
        let [first, millionth] = costs;
        println!("processor time per event: {first:.1} µs at first, {millionth:.1} µs at the end");
        ratios.push(millionth / first);
    }
    let ratio = median(&ratios);
    verdict(
        ratio <= 1.2,
        &format!("the millionth event costs at most 1.2 times the first: {ratio:.2}"),
    );
    Ok(())
}

fn follow_through_a_kill(fleet: &mut Fleet, readers: u64) -> Res<()> {
    emit(fleet, "followed", 1)?;
    for node in 1..NODES {
        fleet[node].order(&format!("follow {}", readers / 2), "following")?;
    }
    fleet[1].order("talk", "talking")?;
    sleep(PAUSE * FOLLOWED as u32 / 3);
    fleet.kill9(0)?;
    let complete = fleet.total("result")?;
    let target =
        format!("{complete} readers got {FOLLOWED} events once and in order, through a kill");
    verdict(complete == readers / 2 * 2, &target);
    Ok(())
}

/// Runs a node. It has these further commands:
///
/// ```text
///   emit KEY N  ->  emitted
///   follow N    ->  following, when that many readers have the first event
///   talk        ->  talking; the followed actor gets its further events meanwhile
///   result      ->  how many readers have got all events, when all have ended
/// ```
pub(crate) async fn run_node(name: &str, has_disk: bool) -> Res<()> {
    let builder = Node::builder(config(name)?).no_disk().register(Log);
    let builder = if has_disk { builder.disk() } else { builder };
    let node = builder.start().await?;
    let followed: Server<Log> = node
        .actor::<Log>("followed")
        .retry_for(Duration::from_secs(60));
    let mut readers = JoinSet::new();
    serve(&node, async |words| match *words {
        ["emit", key, events] => {
            let log = node.actor::<Log>(key);
            call_each(0..events.parse()?, IN_FLIGHT, |_| log.call(|to| to)).await?;
            Ok("emitted".into())
        }
        ["follow", count] => {
            for _ in 0..count.parse::<usize>()? {
                let mut events = followed.events().stream(Position::START);
                events.try_next().await?;
                let events = events.take(FOLLOWED as usize - 1).zip(stream::iter(2..));
                let in_order = events.filter(|(event, number)| {
                    let is_next = event.as_ref().is_ok_and(|it| {
                        it.position.number() == *number
                            && it.value.trim_end().parse() == Ok(*number)
                    });
                    std::future::ready(is_next)
                });
                readers.spawn(in_order.count());
            }
            Ok("following".into())
        }
        ["talk"] => {
            tokio::spawn(talk(followed.clone()));
            Ok("talking".into())
        }
        ["result"] => {
            let counts = std::mem::take(&mut readers).join_all().await;
            let complete = counts.iter().filter(|it| **it as u64 == FOLLOWED - 1);
            json(&complete.count())
        }
        _ => Err(unknown(words)),
    })
    .await
}

async fn talk(log: Server<Log>) {
    for _ in 1..FOLLOWED {
        log.call(|to| to).await.expect("it is retried");
        tokio::time::sleep(PAUSE).await;
    }
}
