//! A node with clients in a closed loop. Its actors reply with the node on which they run.
//!
//! ```text
//!   sum FROM TO   ->  POINTS     of these actors, which are created here if they are new
//!   load FROM TO  ->  null       the clients call these actors from now on
//!   stop          ->  null       the clients have stopped
//!   tally         ->  Tally
//!   depart        ->  departed
//! ```

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, CallError, Context, GenServer, Node, Outcome, ReplyTo, Stopped,
};
use tokio::task::JoinSet;

use crate::harness::player::name;
use crate::harness::process::lines;
use crate::harness::{Res, vitals};

/// A client's backoff after a failure.
const PAUSE: Duration = Duration::from_millis(5);
const SUMMED_AT_A_TIME: usize = 256;
/// Each call adds a random number of points, up to this limit. So a lost call and a duplicated one
/// are unlikely to cancel out.
const POINTS_MAX: u64 = 1_000;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) in_flight: usize,
    pub(crate) shared: bool,
    pub(crate) never_rebalances: bool,
    pub(crate) rebalance_after: Option<Duration>,
}

/// The results of the calls of one node since it started.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) answers: u64,
    /// The answers of actors on the clients' own node.
    pub(crate) local: u64,
    pub(crate) points: u64,
    /// The points of failed calls that may have been executed.
    pub(crate) points_in_doubt: u64,
    pub(crate) failed: u64,
    pub(crate) reason: Option<String>,
    /// The longest latency since the last `tally` command.
    pub(crate) longest: Duration,
}

/// The actor type. It holds the number of its node.
struct Counter(usize);

#[derive(Serialize, Deserialize)]
enum Call {
    /// Answers with the number of the node.
    Add(u64, ReplyTo<usize>),
    Points(ReplyTo<u64>),
}

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = u64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<u64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        points: &mut u64,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Add(more, to) => {
                *points += more;
                to.reply(&self.0)
            }
            Call::Points(to) => to.reply(points),
        }
    }
}

/// Runs the role `NUMBER SETTINGS`.
pub(crate) async fn run_role(role: String) -> Res<()> {
    let (number, settings) = role.split_once(' ').ok_or("no settings")?;
    let (number, settings): (usize, Settings) = (number.parse()?, serde_json::from_str(settings)?);
    let clients = Arc::new(Clients {
        node: start(number, settings).await?,
        number,
        stops: AtomicBool::new(false),
        tally: Mutex::default(),
    });
    println!("up");
    let (mut lines, mut tasks) = (lines(), JoinSet::new());
    while let Some(line) = lines.recv().await {
        let answer = match line.split(' ').collect::<Vec<_>>()[..] {
            ["sum", from, to] => clients.sum(from.parse()?..to.parse()?).await?.to_string(),
            ["load", from, to] => {
                clients.stop(&mut tasks).await;
                for _ in 0..settings.in_flight {
                    tasks.spawn(clients.clone().run(from.parse()?..to.parse()?));
                }
                "null".to_owned()
            }
            ["stop"] => {
                clients.stop(&mut tasks).await;
                "null".to_owned()
            }
            ["tally"] => {
                let mut tally = clients.tally();
                let answer = serde_json::to_string(&*tally)?;
                tally.longest = Duration::ZERO;
                answer
            }
            ["depart"] => {
                let node = clients.node.clone();
                tokio::spawn(async move { node.leave().await });
                match clients.node.departed().await {
                    Stopped::Left(Ok(())) => "departed".to_owned(),
                    why => format!("{why:?}"),
                }
            }
            ref words => vitals::answer(&clients.node, words).await?,
        };
        println!("{answer}");
    }
    // Exiting ends the actors at once.
    std::process::exit(0)
}

async fn start(number: usize, settings: Settings) -> Res<Node> {
    let mut builder = Node::builder(vitals::config(&format!("n{number}"))?);
    if let Some(time) = settings.rebalance_after {
        builder = builder.rebalance_after(time);
    }
    if settings.never_rebalances {
        builder = builder.never_rebalance();
    }
    builder = if settings.shared {
        builder.register_shared(Counter(number))
    } else {
        builder.register(Counter(number))
    };
    Ok(builder.start().await?)
}

struct Clients {
    node: Node,
    number: usize,
    stops: AtomicBool,
    tally: Mutex<Tally>,
}

impl Clients {
    /// One client: calls these actors at random.
    async fn run(self: Arc<Self>, actors: Range<usize>) {
        let mut rng: SmallRng = rand::make_rng();
        while !self.stops.load(Relaxed) {
            let actor = name("counter", rng.random_range(actors.clone()));
            let (points, asked) = (rng.random_range(1..=POINTS_MAX), Instant::now());
            let server = self.node.server::<Counter>(&actor);
            let outcome = server.call(|to| Call::Add(points, to)).await;
            self.record(points, asked.elapsed(), &outcome);
            if outcome.is_err() {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    fn record(&self, points: u64, time: Duration, outcome: &Result<usize, CallError>) {
        let mut tally = self.tally();
        tally.longest = tally.longest.max(time);
        match outcome {
            Ok(node) => {
                tally.answers += 1;
                tally.local += u64::from(*node == self.number);
                tally.points += points;
            }
            Err(error) => {
                tally.failed += 1;
                tally.reason = Some(error.to_string());
                if error.outcome() != Outcome::NotDone {
                    tally.points_in_doubt += points;
                }
            }
        }
    }

    /// Stops each client after its next answer.
    async fn stop(&self, tasks: &mut JoinSet<()>) {
        self.stops.store(true, Relaxed);
        std::mem::take(tasks).join_all().await;
        self.stops.store(false, Relaxed);
    }

    async fn sum(&self, actors: Range<usize>) -> Result<u64, CallError> {
        stream::iter(actors)
            .map(|actor| self.node.server::<Counter>(&name("counter", actor)))
            .map(|server| async move { server.call(Call::Points).await })
            .buffer_unordered(SUMMED_AT_A_TIME)
            .try_fold(0, |sum, points| async move { Ok(sum + points) })
            .await
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no client panicked")
    }
}
