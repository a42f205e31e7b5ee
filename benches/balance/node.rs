//! A node with clients in a closed loop. Its actors reply with the node on which they run.
//!
//! ```text
//!   sum FROM TO   ->  POINTS    of these actors, which are created here if they are new
//!   load FROM TO  ->  loading   the clients call these actors from now on
//!   stop          ->  Tally     after the clients have stopped
//!   tally         ->  Tally
//! ```

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, BoxError, CallError, Context, GenServer, Node, Outcome, ReplyTo, Server,
};
use statekeeper_harness::bench::load::{BACKOFF, Clients, Stop, call_each};
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::{Res, json};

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
    /// The longest latency since the last report.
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

/// Runs a node whose name is `n` and its number.
pub(crate) async fn run(name: &str, settings: &str) -> Res<()> {
    let (number, settings): (usize, Settings) =
        (name[1..].parse()?, serde_json::from_str(settings)?);
    let caller = Arc::new(Caller {
        node: start(name, number, settings).await?,
        number,
        tally: Mutex::default(),
    });
    let mut clients = Clients::default();
    serve(&caller.node, async |words| match *words {
        ["sum", from, to] => {
            let read = async |actor| caller.actor(actor).call(Call::Points).await;
            let points = call_each(from.parse()?..to.parse()?, SUMMED_AT_A_TIME, read).await?;
            json(&points.iter().sum::<u64>())
        }
        ["load", from, to] => {
            clients.stop().await?;
            let actors: Range<usize> = from.parse()?..to.parse()?;
            let client = |_, stop| caller.clone().client(actors.clone(), stop);
            clients = Clients::start(settings.in_flight, client);
            Ok("loading".into())
        }
        ["stop"] => clients.stop().await.and_then(|()| caller.report()),
        ["tally"] => caller.report(),
        _ => Err(unknown(words)),
    })
    .await
}

async fn start(name: &str, number: usize, settings: Settings) -> Res<Node> {
    let mut builder = Node::builder(config(name)?).no_disk();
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

/// The data that the clients of a node share.
struct Caller {
    node: Node,
    number: usize,
    tally: Mutex<Tally>,
}

impl Caller {
    /// One client: calls these actors at random.
    async fn client(self: Arc<Self>, actors: Range<usize>, stop: Stop) -> Res<()> {
        let mut rng: SmallRng = rand::make_rng();
        while !stop.is_set() {
            let actor = self.actor(rng.random_range(actors.clone()));
            let (points, asked) = (rng.random_range(1..=POINTS_MAX), Instant::now());
            let outcome = actor.call(|to| Call::Add(points, to)).await;
            self.record(points, asked.elapsed(), &outcome);
            if outcome.is_err() {
                tokio::time::sleep(BACKOFF).await;
            }
        }
        Ok(())
    }

    fn record(&self, points: u64, time: Duration, outcome: &Result<usize, CallError>) {
        let mut tally = self.tally.lock().expect("no client panicked");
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

    /// Returns the tally in JSON, and resets its longest latency.
    fn report(&self) -> Res<String> {
        let mut tally = self.tally.lock().expect("no client panicked");
        let report = json(&*tally);
        tally.longest = Duration::ZERO;
        report
    }

    fn actor(&self, actor: usize) -> Server<Counter> {
        self.node.actor::<Counter>(&name("counter", actor))
    }
}
