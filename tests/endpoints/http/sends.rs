//! What operators see of sends: their metrics, and the list of those that wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde::{Deserialize, Serialize};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::{wait_for, wait_until};
use tokio::runtime::Runtime;

use super::{Account, Api, Call, metric, start_solo};
use crate::actors::{Res, steady};

struct Till;

#[derive(Serialize, Deserialize)]
enum Order {
    /// Makes two sends to an account.
    Pay(ReplyTo<()>),
    /// Makes two sends that are refused. Only one has an `or_else` call.
    Fail(ReplyTo<()>),
    Refuse,
    Accept,
}

impl GenServer for Till {
    const NAME: &'static str = "till";
    type State = ();
    type Call = Order;

    async fn init(&self, _: &Context<Self>) -> Res {
        Ok(())
    }

    async fn handle_call(&self, cx: &Context<Self>, order: Order, (): &mut ()) -> Res<Answer> {
        match order {
            Order::Pay(to) => {
                cx.send::<Account>("ann", Call::Note(2000, 1))?;
                cx.send::<Account>("ann", Call::Note(2001, 1))?;
                to.reply(&())
            }
            Order::Fail(to) => {
                cx.send::<Self>("other", Order::Refuse)?;
                cx.send::<Self>("other", Order::Refuse)?
                    .or_else(Order::Accept)?;
                to.reply(&())
            }
            Order::Refuse => Err("no".into()),
            Order::Accept => Ok(Answer::NONE),
        }
    }
}

fn of_sends(api: &Api, name: &str) -> f64 {
    metric(api, &format!("statekeeper_sends_{name}")).expect("a metric")
}

#[test]
fn sends_to_an_unhosted_type_are_listed_until_a_node_hosts_it() {
    let runtime = Runtime::new().expect("a runtime");
    let is_deployed = Arc::new(AtomicBool::new(false));
    let hosts_accounts = Arc::clone(&is_deployed);
    let cluster = Cluster::start(3, move |config| {
        let builder = steady(config).register(Till);
        match hosts_accounts.load(Relaxed) {
            true => builder.register(Account),
            false => builder,
        }
    });
    let cluster = runtime.block_on(cluster).expect("a cluster");
    let till = cluster.node(0).actor::<Till>("shop");
    runtime.block_on(till.call(Order::Pay)).expect("it sends");
    let (owner, listed) = wait_for("the first try has failed", || {
        let mut oldest =
            (0..3).filter_map(|it| Some((it, cluster.node(it).waiting_sends().pop()?)));
        oldest.find(|(_, sends)| sends.reason.is_some())
    });
    let (node, line) = (cluster.node(owner), listed.to_string());
    assert!(
        line.starts_with("till 'shop' to account 'ann': 2 since 2"),
        "{line}"
    );
    assert!(line.ends_with("no member hosts its type"), "{line}");
    let api = Api::open(&runtime, &node, |it| it);
    assert_eq!(of_sends(&api, "waiting"), 2.0);
    wait_until("they age", || of_sends(&api, "oldest_seconds") > 0.0);

    is_deployed.store(true, Relaxed);
    let other = (owner + 1) % 3;
    runtime.block_on(cluster.kill(other));
    runtime.block_on(cluster.restart(other)).expect("it starts");
    let account = node.actor::<Account>("ann");
    wait_until("both have arrived", || {
        let state = runtime.block_on(account.state());
        state.ok().flatten().is_some_and(|it| it.by_year.len() == 2)
    });
    wait_until("none waits", || node.waiting_sends().is_empty());
    assert_eq!(of_sends(&api, "waiting"), 0.0);
    assert_eq!(of_sends(&api, "oldest_seconds"), 0.0);
}

#[test]
fn each_send_is_counted_by_its_outcome() {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Till));
    let (api, till) = (
        Api::open(&runtime, &node, |it| it),
        node.actor::<Till>("shop"),
    );
    runtime.block_on(till.call(Order::Pay)).expect("it sends");
    runtime.block_on(till.call(Order::Fail)).expect("it sends");
    // The `or_else` call is a send too.
    wait_until("all have ended", || {
        let names = ["delivered", "refused", "dropped", "in_doubt"];
        names.map(|it| of_sends(&api, &format!("{it}_total"))) == [3.0, 2.0, 1.0, 0.0]
    });
    let (_, overview) = api.ask("GET /cluster");
    assert_eq!(overview["nodes"][0]["vitals"]["sends_dropped"], 1);
}
