//! A grant for reads changes no actor, whatever the read calls.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde_json::json;
use statekeeper::http::Action;

use super::*;
use crate::actors::counter::{Counter, Step, run};
use crate::actors::{cluster, steady};

#[derive(Serialize, Deserialize)]
struct Agent;

/// The ways in which an agent changes a wallet, and those in which it changes a counter.
const WALLET_WRITES: [&str; 7] = [
    "erase",
    "call",
    "unchanged",
    "node",
    "task",
    "cast",
    "delete",
];
const COUNTER_WRITES: [&str; 5] = ["add", "timer", "send", "nested", "end"];

#[statekeeper::actor(name = "agent", services = Arc<OnceLock<Node>>)]
impl Agent {
    async fn init(cx: &Context<Self>) -> Result<Self, BoxError> {
        cx.actor::<Wallet>("agents")
            .deposit(1, 0)
            .with_id(cx.key())
            .await?;
        Ok(Self)
    }

    /// Reaches the actor `to`, through so many other agents.
    #[public]
    async fn reach(
        &self,
        cx: &Context<Self>,
        node: &Arc<OnceLock<Node>>,
        way: String,
        to: String,
        depth: u8,
    ) -> Result<u64, BoxError> {
        if let Some(rest) = depth.checked_sub(1) {
            let next = cx.actor::<Self>(&depth.to_string());
            return Ok(next.reach(way, to, rest).await?);
        }
        let wallet = cx.actor::<Wallet>(&to);
        let node = node.get().ok_or("no node")?;
        let of_node = node.actor::<Wallet>(&to);
        let counter = cx.actor::<Counter>(&to);
        let add = vec![Step::Add(1)];
        Ok(match &*way {
            "call" => wallet.deposit(1, 0).await?,
            "unchanged" => wallet.withdraw(u64::MAX, None).await?.unwrap_or(0),
            "node" => of_node.deposit(1, 0).await?,
            "task" => tokio::spawn(wallet.deposit(1, 0).into_future()).await??,
            "cast" => of_node.mint().cast().map(|()| 0)?,
            "delete" => wallet.delete().await?.into(),
            "erase" => node.delete::<Wallet>(&to).await?.into(),
            "add" => run(&counter.with_id("bonus"), add).await?,
            "timer" => run(&counter, [Step::After(Duration::ZERO, add)]).await?,
            "send" => run(&counter, [Step::SendTo(to, add)]).await?,
            "nested" => run(&counter, [Step::CallTo("other".into(), add)]).await?,
            "end" => run(&counter, [Step::Delete]).await?,
            _ => wallet.balance(None, None).await? + run(&counter, []).await?,
        })
    }
}

/// The user `reader` may only read. Each decision is a write itself.
async fn by_role(access: Access) -> Result<Grant, Denial> {
    access.node().actor::<Wallet>("audit").mint().await?;
    match (&*user_of(&access)?, access.action()) {
        ("reader", Action::Write(_)) => Err(Denial::Forbidden),
        ("unsure", Action::Write(_)) => Err(Denial::Unavailable),
        (user, _) => Ok(Grant::to(user)),
    }
}

fn reach(user: &str, verb: &str, way: &str, to: &str, depth: u8) -> Request {
    let arguments = match verb {
        "GET" | "HEAD" => format!("?way={way}&to={to}&depth={depth}"),
        _ => format!(" {}", json!({ "way": way, "to": to, "depth": depth })),
    };
    request(Some(user), &format!("{verb} /agent/a/reach{arguments}"))
}

/// Runs a test on three nodes. The wallet and the counter `old` have 5, on another node.
fn with_site(test: impl FnOnce(&Site)) {
    let runtime = Runtime::new().expect("a runtime");
    let first = Arc::new(OnceLock::new());
    let services = Arc::clone(&first);
    let build = move |config| register(steady(config)).register(Agent::actor(services.clone()));
    let nodes = runtime.block_on(cluster(3, &Counter::default(), build));
    let nodes = nodes.expect("a cluster");
    runtime.block_on(async {
        let far = nodes.node(1);
        assert_eq!(far.actor::<Wallet>("old").deposit(5, 0).await, Ok(5));
        assert_eq!(
            run(&far.actor::<Counter>("old"), [Step::Add(5)]).await,
            Ok(5)
        );
    });
    let node = first.get_or_init(|| nodes.node(0)).clone();
    let api = TypedApi::new("/actors")
        .expose::<Agent>()
        .authorize(by_role);
    let addr = serve(
        &runtime,
        Router::new().nest_service("/actors", api.service(&node)),
    );
    test(&Site {
        addr,
        node,
        runtime,
    });
}

#[test]
fn a_nested_write_fails_at_any_depth_and_nested_reads_and_init_go_on() {
    with_site(|site| {
        for (user, verb, depth) in [
            ("reader", "GET", 0),
            ("reader", "POST", 2),
            ("ann", "GET", 1),
        ] {
            for way in WALLET_WRITES.into_iter().chain(COUNTER_WRITES) {
                for to in ["old", "new"] {
                    let answer = site.answer(&reach(user, verb, way, to, depth));
                    assert_eq!(answer.0, 500, "{user} {verb} {way} {to}");
                    problem(answer, (500, "failed", "not_done"));
                }
            }
        }
        assert_eq!(
            site.send(&reach("ann", "HEAD", "call", "old", 0)).status,
            500
        );
        let mut stream = open(site, reach("ann", "GET", "call", "old", 0));
        assert_eq!(next_event(&mut stream).0, "problem");
        assert_eq!(site.cents("new"), None);
        for (to, sum) in [("old", 10), ("new", 0), ("other", 0)] {
            let answer = site.answer(&reach("reader", "GET", "read", to, 2));
            assert_eq!(answer, (200, json!(sum)), "{to}");
        }
        assert_eq!(site.cents("agents"), Some(3));
    });
}

#[test]
fn a_read_may_write_for_a_post_with_a_write_grant_and_for_a_call_from_rust() {
    with_site(|site| {
        let post = |user, way| site.answer(&reach(user, "POST", way, "old", 1));
        problem(post("unsure", "call"), (503, "overloaded", "not_done"));
        // The TypeScript client retries a read without a key.
        let restricted = reach("ann", "POST", "call", "old", 1);
        let restricted = restricted.header("accept", "application/json; only=read");
        problem(site.answer(&restricted), (500, "failed", "not_done"));
        assert_eq!(post("ann", "call"), (200, json!(6)));
        let direct = site
            .node
            .actor::<Agent>("a")
            .reach("call".into(), "old".into(), 1);
        assert_eq!(site.runtime.block_on(direct.into_future()), Ok(7));
        for way in WALLET_WRITES.into_iter().chain(COUNTER_WRITES) {
            assert_eq!(post("reader", way).0, 500, "{way}");
            assert_eq!(post("ann", way).0, 200, "{way}");
        }
    });
}
