//! The node of the benchmarks on delayed links. Of N nodes, node I creates the actors whose number
//! is I modulo N. It has these further commands:
//!
//! ```text
//!   create I N, visit I N            ->  done: creates its counters, or calls all once
//!   measure KIND VIA I N RATE SECS   ->  the latencies of an open loop
//!   deliveries                       ->  the latencies of the sends that have arrived since
//!   fill I N COUNT, check I N COUNT  ->  done: writes or checks its share of large states
//!   start, stop                      ->  done, and the latencies: clients in the background
//!   wait-safe                        ->  done
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Server};
use statekeeper_harness::bench::load::{Clients, call_each};
use statekeeper_harness::bench::node::{config, serve, unknown};
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::{Res, json, now_us};

use super::open_loop::{KEYS, OpenLoop};

/// The size of a large state.
pub(super) const STATE_BYTES: usize = 16_000;

/// How many actors are created or read concurrently.
const AT_A_TIME: usize = 64;
/// The pause between two calls of a client in the background.
const THINK_TIME: Duration = Duration::from_millis(10);
const BACKGROUND_CLIENTS: usize = 4;

/// The latencies, in milliseconds, that no command has fetched yet.
static LATENCIES: Mutex<Vec<f64>> = Mutex::new(Vec::new());

struct Text;

#[derive(Serialize, Deserialize)]
enum Call {
    Add(ReplyTo<u64>),
    /// Makes the state large, and lets it begin with this text.
    Fill(String, ReplyTo<u64>),
    Has(String, ReplyTo<bool>),
    /// Sends a `Receive` with that time to that actor.
    Send(String, u64, ReplyTo<u64>),
    Receive(u64),
}

impl GenServer for Text {
    const NAME: &'static str = "text";
    type State = (u64, String);
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Self::State, BoxError> {
        Ok(Self::State::default())
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        (count, text): &mut Self::State,
    ) -> Result<Answer, BoxError> {
        *count += u64::from(!matches!(call, Call::Has(..)));
        match call {
            Call::Add(to) => to.reply(count),
            Call::Fill(start, to) => {
                *text = start + &"x".repeat(STATE_BYTES);
                to.reply(count)
            }
            Call::Has(start, to) => to.reply(&(text.starts_with(&start) && *count == 1)),
            Call::Send(receiver, sent_us, to) => {
                cx.send::<Self>(&receiver, Call::Receive(sent_us))?;
                to.reply(count)
            }
            Call::Receive(sent_us) => {
                latencies().push(now_us().saturating_sub(sent_us) as f64 / 1e3);
                Ok(Answer::NONE)
            }
        }
    }
}

fn latencies() -> std::sync::MutexGuard<'static, Vec<f64>> {
    LATENCIES.lock().expect("no thread has panicked")
}

/// Runs the node `nI`. `ports` has the port of each node, and that of its proxy.
pub(crate) async fn run(own_name: &str, idle_ms: u64, ports: &str) -> Res<()> {
    let ports: Vec<(u16, u16)> = serde_json::from_str(ports)?;
    let (port, proxy) = ports[own_name[1..].parse::<usize>()?];
    let seed = |(at, (_, proxy)): (usize, &(u16, u16))| format!("n{at}@127.0.0.1:{proxy}");
    let mut config = config(&format!("{own_name}@127.0.0.1"))?;
    config.listen = Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    config.connect = ports.iter().enumerate().map(seed).collect();
    config.idle = Duration::from_millis(idle_ms);
    let builder = Node::builder(config).write_behind();
    let builder = builder.advertise(format!("127.0.0.1:{proxy}"));
    let builder = builder.disk().never_rebalance().register_shared(Text);
    let (node, mut clients) = (&builder.start().await?, Clients::default());
    serve(node, async |words| {
        match *words {
            [step @ ("create" | "visit"), me, nodes] => {
                let (first, step) = match step {
                    "create" => (me.parse()?, nodes.parse()?),
                    _ => (0, 1),
                };
                let add = async |number| counter(node, number).call(Call::Add).await;
                call_each((first..KEYS).step_by(step), AT_A_TIME, add).await?;
            }
            ["measure", kind, via, me, nodes, rate, seconds] => {
                let (rate, seconds) = (rate.parse()?, seconds.parse()?);
                let place = (me.parse()?, nodes.parse()?);
                let call = || write(node, kind, via == "owner", place);
                return json(&OpenLoop { rate, seconds }.run(call).await?);
            }
            ["deliveries"] => return json(&std::mem::take(&mut *latencies())),
            [step @ ("fill" | "check"), me, nodes, count] => {
                let numbers = (me.parse()?..count.parse()?).step_by(nodes.parse()?);
                let call = async |number| {
                    let key = name("large", number);
                    let actor = node.actor::<Text>(&key);
                    match step {
                        "fill" => Ok(actor.call(|to| Call::Fill(key, to)).await? == 1),
                        _ => actor.call(|to| Call::Has(key, to)).await,
                    }
                };
                if call_each(numbers, AT_A_TIME, call).await?.contains(&false) {
                    return Err(format!("{step}: some states are wrong").into());
                }
            }
            ["start"] => clients = background(node),
            ["stop"] => {
                clients.stop().await?;
                return json(&std::mem::take(&mut *latencies()));
            }
            ["wait-safe"] => node.wait_safe(Duration::from_secs(600)).await?,
            _ => return Err(unknown(words)),
        }
        Ok("done".into())
    })
    .await
}

fn counter(node: &Node, number: usize) -> Server<Text> {
    node.actor::<Text>(&name("counter", number))
}

/// One write of that kind, to an actor of this node or of another one.
fn write(
    node: &Node,
    kind: &str,
    is_local: bool,
    (me, nodes): (usize, usize),
) -> impl Future<Output = Res<()>> + use<> {
    let pick = |is_local: bool| loop {
        let number = rand::random_range(0..KEYS);
        if (number % nodes == me) == is_local {
            return number;
        }
    };
    let actor = match kind {
        "durable" => counter(node, pick(is_local)).durable(),
        _ => counter(node, pick(is_local)),
    };
    let receiver = (kind == "send").then(|| name("counter", pick(false)));
    async move {
        let call = |to| match receiver {
            Some(receiver) => Call::Send(receiver, now_us(), to),
            None => Call::Add(to),
        };
        Ok(actor.call(call).await.map(drop)?)
    }
}

/// Starts clients that write to the counters, and end at their first error.
fn background(node: &Node) -> Clients {
    Clients::start(BACKGROUND_CLIENTS, |_, stop| {
        let node = node.clone();
        async move {
            while !stop.is_set() {
                let (actor, began) = (counter(&node, rand::random_range(0..KEYS)), Instant::now());
                actor.call(Call::Add).await?;
                latencies().push(began.elapsed().as_secs_f64() * 1e3);
                tokio::time::sleep(THINK_TIME).await;
            }
            Ok(())
        }
    })
}
