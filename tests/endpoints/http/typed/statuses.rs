//! The statuses of both APIs during a deploy, and at the size limits.

use std::time::Duration;

use axum::routing::post;
use serde_json::json;
use statekeeper::http::{Http, Token};
use statekeeper::testing::Cluster;
use statekeeper::{JobFailure, StoredValue};
use statekeeper_harness::http::write_token;

use super::*;
use crate::actors::{Res, steady};

#[derive(Default, Serialize, Deserialize)]
struct Attic(String);

#[statekeeper::actor(name = "attic", event = String)]
impl Attic {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    #[public]
    fn fill(
        &mut self,
        cx: &Context<Self>,
        place: String,
        kib: usize,
        times: u8,
    ) -> Result<String, BoxError> {
        for number in 0..times {
            let text = "x".repeat(kib << 10);
            let timer = cx.timer(number.to_string());
            match &*place {
                "state" => self.0 = text,
                "event" => _ = cx.emit(&text)?,
                "send" => _ = cx.actor::<Self>("other").keep(text).send(cx)?,
                "timer" => timer.after(Duration::from_secs(60), cx.me().keep(text))?,
                "job" => _ = cx.job("haul").start(HaulJob { text })?,
                "reply" => return Ok(text),
                _ => return Err(place.into()),
            }
        }
        Ok(String::new())
    }

    #[public]
    fn sum(&self, numbers: Vec<f64>) -> f64 {
        numbers.iter().sum()
    }

    fn keep(&mut self, text: String) {
        self.0 = text;
    }

    #[job(result = hauled)]
    async fn haul(text: String) -> Result<String, BoxError> {
        Ok(text)
    }

    fn hauled(&mut self, result: Result<String, JobFailure>) {
        self.0 = result.unwrap_or_default();
    }
}

/// The next release has a new method, and a migration whose result is too large.
#[derive(Default, Serialize, Deserialize)]
struct NextAttic(String);

#[statekeeper::actor(name = "attic")]
impl NextAttic {
    const VERSION: u32 = 1;

    fn migrate(_: u32, _: StoredValue<'_>) -> Result<Self, BoxError> {
        Ok(Self("x".repeat(5 << 20)))
    }

    #[public]
    fn sweep(&mut self) {
        self.0.clear();
    }
}

/// Serves the typed API, the operator's API, and an own route that overfills an attic.
fn serve_attics(runtime: &Runtime, node: Node) -> impl Fn(Request) -> (u16, Value) + use<> {
    let typed = TypedApi::new("/actors").expose::<Attic>().allow_all();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    write_token(&file);
    let operator = Http::new(&node, Token::read(file).expect("a token")).expose::<Attic>();
    let router = Router::new()
        .nest_service("/actors", typed.service(&node))
        .fallback_service(operator.service());
    let own = async move || {
        node.actor::<Attic>("a")
            .fill("state".into(), 4_096, 1)
            .await
    };
    let addr = serve(runtime, router.route("/own", post(own)));
    move |request| {
        let _token_dir = &dir;
        let mut response = request.send(addr).expect("a response");
        (response.status, response.json().expect("a body"))
    }
}

fn post_to(path: &str, body: &Value) -> Request {
    Request::new(&format!("POST {path}")).json(&body.to_string())
}

#[test]
fn too_much_data_gets_413_on_both_apis_and_in_an_own_route() {
    const TOO_LARGE: (u16, &str, &str) = (413, "too_large", "not_done");
    let (runtime, node) = start_solo(Node::builder("solo").no_disk().register(Attic::actor()));
    let ask = serve_attics(&runtime, node);
    let fill = |place, kib, times| json!({ "place": place, "kib": kib, "times": times });
    for (method, arguments) in [
        ("fill", fill("state", 4_096, 1)),
        ("fill", fill("reply", 4_096, 1)),
        ("fill", fill("event", 256, 1)),
        ("fill", fill("event", 250, 5)),
        ("fill", fill("send", 512, 1)),
        ("fill", fill("send", 500, 5)),
        ("fill", fill("timer", 4_096, 1)),
        ("fill", fill("timer", 4_000, 4)),
        ("fill", fill("job", 1_024, 1)),
    ] {
        let call = json!({ method: arguments });
        problem(ask(post_to("/servers/attic/secret", &call)), TOO_LARGE);
        let typed = post_to(&format!("/actors/attic/secret/{method}"), &arguments);
        let detail = problem(ask(typed), TOO_LARGE);
        assert!(!detail.contains("secret"), "{detail}");
    }
    problem(ask(Request::new("POST /own")), TOO_LARGE);
    // As floats, these would not fit into a call.
    let zeros = json!({ "numbers": vec![0; 500_000] });
    assert_eq!(
        ask(post_to("/actors/attic/a/sum", &zeros)),
        (200, json!(0.0))
    );
    let own_error = fill("9 bytes, and the limit is 8", 0, 1);
    problem(
        ask(post_to("/actors/attic/a/fill", &own_error)),
        (500, "failed", "not_done"),
    );
}

#[test]
#[ignore = "slow"]
fn during_a_deploy_an_old_node_answers_503_for_a_new_method_or_type() -> Res {
    let runtime = Runtime::new()?;
    let old = |config| {
        steady(config)
            .register(Attic::actor())
            .register(Door::actor())
    };
    let cluster = runtime.block_on(Cluster::start(3, old))?;
    let ask = serve_attics(&runtime, cluster.node(0));
    let to = |path| post_to(path, &json!({}));
    let paths = [
        "/actors/attic/a/sweep",
        "/actors/wallet/a/deposit",
        "/servers/wallet/a",
    ];
    assert_eq!(paths.map(|path| ask(to(path)).0), [404; 3]);

    let new = |config| register(steady(config)).register(NextAttic::actor());
    runtime.block_on(cluster.upgrade(1, new))?;
    for path in paths {
        problem(ask(to(path)), (503, "not_hosted", "not_done"));
        let retry = to(path).header("idempotency-key", "7");
        problem(ask(retry), (503, "not_hosted", "unknown"));
    }
    let private = ask(to("/actors/attic/a/keep"));
    assert_eq!(private, ask(to("/actors/attic/a/nothing")));
    for path in [
        "/actors/door/a/build",
        "/actors/nothing/a/sweep",
        "/servers/door/a",
    ] {
        assert_eq!(ask(to(path)).0, 404, "{path}");
    }

    // A member with another role is no sign of a deploy.
    runtime.block_on(cluster.upgrade(1, |config| steady(config).register(Wallet::actor())))?;
    assert_eq!(paths.map(|path| ask(to(path)).0), [404; 3]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_state_whose_migration_is_too_large_stays_a_server_error() -> Res {
    let cluster = Cluster::start(3, |config| steady(config).register(Attic::actor())).await?;
    cluster.node(0).actor::<Attic>("a").keep("x".into()).await?;
    for node in 0..3 {
        let new = |config| steady(config).register(NextAttic::actor());
        cluster.upgrade(node, new).await?;
    }
    let error = cluster
        .node(0)
        .actor::<NextAttic>("a")
        .sweep()
        .await
        .unwrap_err();
    assert_eq!(error.http_status(), 500, "{error}");
    Ok(())
}
