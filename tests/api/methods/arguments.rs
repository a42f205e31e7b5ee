//! A new argument during a rolling upgrade, and the reads of absent actors.

use serde::{Deserialize, Serialize};
use statekeeper::http::{Http, Token};
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{CallError, Context, Node, SendResult};
use statekeeper_harness::http::{Request, write_token};
use tokio::net::TcpListener;

use crate::actors::{Res, retried, steady};

#[derive(Default, Serialize, Deserialize)]
struct OldTill(u64);

#[statekeeper::actor(name = "till")]
impl OldTill {
    const DROPPED: &[&str] = &["note"];

    #[public]
    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct NewTill(u64);

#[statekeeper::actor(name = "till")]
impl NewTill {
    #[public]
    fn add(&mut self, amount: u64, #[serde(default)] dry_run: bool) -> u64 {
        self.0 += u64::from(!dry_run) * amount;
        self.0
    }
}

/// The status of a call to the till `ann` through this API.
async fn post(api: Http, arguments: &str) -> Res<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let addr = listener.local_addr()?;
    let router = axum::Router::new().fallback_service(api.service());
    let server = tokio::spawn(axum::serve(listener, router).into_future());
    let request = Request::new("POST /servers/till/ann").json(&format!(r#"{{"add":{arguments}}}"#));
    let response = tokio::task::spawn_blocking(move || request.send(addr)).await??;
    server.abort();
    Ok(response.status)
}

fn api<A: statekeeper::ActorType>(node: &Node) -> Res<Http> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("token");
    write_token(&file);
    Ok(Http::new(node, Token::read(file)?).expose::<A>())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_ignores_an_argument_that_another_release_knows() -> Res {
    const DRY_RUN: &str = r#"{"amount":5,"dry_run":true}"#;
    let cluster = Cluster::start(3, |config| steady(config).register(OldTill::actor())).await?;
    let old = cluster.node(0);
    assert_eq!(post(api::<OldTill>(&old)?, DRY_RUN).await?, 422);
    assert_eq!(
        post(api::<OldTill>(&old)?, r#"{"amount":1,"note":"a"}"#).await?,
        200
    );

    cluster
        .upgrade(2, |config| steady(config).register(NewTill::actor()))
        .await?;
    let new = cluster.node(2);
    let till = new.actor::<NewTill>("ann");
    assert_eq!(retried(async || till.add(1, false).await).await, 2);
    assert_eq!(till.add(5, true).await, Err(CallError::OtherRelease));
    assert_eq!(post(api::<OldTill>(&old)?, DRY_RUN).await?, 503);
    assert_eq!(post(api::<NewTill>(&new)?, DRY_RUN).await?, 503);
    assert_eq!(
        post(api::<NewTill>(&new)?.lenient(), r#"{"amount":1,"typo":1}"#).await?,
        200
    );
    assert_eq!(till.add(0, false).await, Ok(3));
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Plain(Option<u64>);

#[statekeeper::actor(name = "plain")]
impl Plain {
    fn get(&self) -> u64 {
        self.0.unwrap_or(7)
    }

    async fn of_seeded(&self, cx: &Context<Self>) -> Result<u64, CallError> {
        cx.actor::<Seeded>(cx.key()).get().await
    }

    fn ask(&mut self, cx: &Context<Self>, other: String) -> Result<(), CallError> {
        cx.actor::<Self>(&other)
            .get()
            .send_with_result(cx, |result| cx.me().got(result))
    }

    fn got(&mut self, result: SendResult<u64>) {
        self.0 = result.into_result().ok();
    }
}

#[derive(Serialize, Deserialize)]
struct Seeded(u64);

#[statekeeper::actor(name = "seeded")]
impl Seeded {
    fn init(cx: &Context<Self>) -> Self {
        Self(cx.key().len() as u64)
    }

    fn get(&self) -> u64 {
        self.0
    }
}

#[test]
fn a_read_stores_only_an_actor_whose_type_has_init() {
    let simulation = Simulation::new()
        .register(Plain::actor())
        .register(Seeded::actor());
    simulation.run(0..1, async |sim| {
        sim.settle().await;
        let [ann, bob] = ["ann", "bob"].map(|key| sim.actor::<Plain>(key));
        assert_eq!((ann.get().await?, ann.of_seeded().await?), (7, 3));
        assert!(sim.actor::<Seeded>("ann").state().await?.is_some());
        bob.ask("ann".into()).await?;
        sim.settle().await;
        assert_eq!(bob.state().await?.and_then(|state| state.0), Some(7));
        assert!(ann.state().await?.is_none());
        Ok(())
    });
}
