//! Tests of the HTTP API as an application mounts it. Each response is checked against the OpenAPI
//! document.

mod actors;
mod bounded;
mod clients;
mod connections;
mod described;
mod events;
mod exposure;
mod guard;
mod sends;
mod sessions;
mod typed;
mod watching;

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::net::SocketAddr;

use axum::Router;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::config::Config;
use statekeeper::http::{Http, Token};
use statekeeper::testing::Cluster;
use statekeeper::{Answer, Context, GenServer, Node, NodeBuilder, ReplyTo};
use statekeeper_harness::http::{Request, Response, sample, write_token};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::actors::{Res, cluster};

/// Where the application has mounted the HTTP API.
const MOUNT: &str = "/admin/keeper";

#[derive(Clone)]
struct Account;

#[derive(Default, Serialize, Deserialize)]
struct State {
    total: i64,
    by_year: BTreeMap<u16, i64>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Add(i64, ReplyTo<i64>),
    Take {
        amount: i64,
        to: ReplyTo<Result<i64, String>>,
    },
    Note(u16, i64),
    Fail(ReplyTo<()>),
    Crash(ReplyTo<()>),
    Hang(ReplyTo<()>),
}

impl GenServer for Account {
    const NAME: &'static str = "account";
    const PUBLIC_CALLS: statekeeper::CallFilter<Self::Call> = statekeeper::CallFilter::ALL;
    type State = State;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Res<State> {
        Ok(State::default())
    }

    async fn handle_call(&self, _: &Context<Self>, call: Call, state: &mut State) -> Res<Answer> {
        match call {
            Call::Add(amount, to) => {
                state.total += amount;
                to.reply(&state.total)
            }
            Call::Take { amount, to } if amount > state.total => to.refuse("too little".to_owned()),
            Call::Take { amount, to } => {
                state.total -= amount;
                to.reply(&Ok(state.total))
            }
            Call::Note(year, amount) => {
                state.by_year.insert(year, amount);
                Ok(Answer::NONE)
            }
            Call::Fail(_) => Err("no luck".into()),
            Call::Crash(_) => panic!("on purpose"),
            Call::Hang(_) => std::future::pending().await,
        }
    }
}

/// A web server with a route of its own, and the HTTP API of one node.
struct Api(SocketAddr);

impl Api {
    fn open(runtime: &Runtime, node: &Node, options: impl FnOnce(Http) -> Http) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        write_token(&dir.path().join("token"));
        let token = Token::read_or_create(dir.path().join("token")).expect("a token");
        Self::with_token(runtime, node, token, options)
    }

    fn with_token(
        runtime: &Runtime,
        node: &Node,
        token: Token,
        options: impl FnOnce(Http) -> Http,
    ) -> Self {
        let api = options(Http::new(node, token).expose::<Account>());
        let app = Router::new().route("/own", get(async || "own"));
        let app = app.nest_service(MOUNT, api.service());
        let listener = runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("a port");
        let addr = listener.local_addr().expect("a port");
        runtime.spawn(axum::serve(listener, app).into_future());
        Self(addr)
    }

    fn send(&self, request: &Request) -> Response {
        let mut request = request.clone();
        request.target.insert_str(0, MOUNT);
        request.send(self.0).expect("an answer")
    }

    /// The status and the JSON of the response, after checking both against the OpenAPI document.
    #[track_caller]
    fn answer(&self, request: &Request) -> (u16, Value) {
        let mut response = self.send(request);
        let body = response.json().expect("a body");
        described::check(request, &response, &body);
        (response.status, body)
    }

    /// Sends a request without a body, and checks its response in the same way.
    #[track_caller]
    fn ask(&self, line: &str) -> (u16, Value) {
        self.answer(&Request::new(line))
    }

    #[track_caller]
    fn call(&self, key: &str, call: &str) -> (u16, Value) {
        self.answer(&Request::new(&format!("POST /servers/account/{key}")).json(call))
    }

    fn text(&self, line: &str) -> String {
        let (request, none) = (Request::new(line), Value::Null);
        let mut response = self.send(&request);
        described::check(&request, &response, &none);
        response.text().expect("a body")
    }
}

/// The value of a sample of `/metrics`.
fn metric(api: &Api, name: &str) -> Option<f64> {
    sample(&api.text("GET /metrics"), name)
}

/// Checks the status, the code and the outcome of a problem, and returns its detail.
#[track_caller]
fn problem((status, body): (u16, Value), wanted: (u16, &str, &str)) -> String {
    let text = |field: &str| body[field].as_str().unwrap_or_default();
    assert_eq!((status, text("code"), text("outcome")), wanted, "{body}");
    text("detail").to_owned()
}

/// Starts a solo node that hosts accounts, without an HTTP API.
fn start_solo(builder: NodeBuilder) -> (Runtime, Node) {
    let runtime = Runtime::new().expect("a runtime");
    let node = runtime.block_on(builder.register(Account).solo().start());
    (runtime, node.expect("a node"))
}

fn solo(options: impl FnOnce(Http) -> Http) -> (Runtime, Node, Api) {
    let (runtime, node) = start_solo(Node::builder("solo").no_disk());
    let api = Api::open(&runtime, &node, options);
    (runtime, node, api)
}

/// Three nodes, each with an HTTP API.
struct Three {
    apis: [Api; 3],
    cluster: Cluster,
    runtime: Runtime,
}

impl Three {
    fn start(builder: fn(Config) -> NodeBuilder) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let cluster = runtime.block_on(cluster(3, &Account, builder));
        let cluster = cluster.expect("a cluster");
        let apis = [0, 1, 2].map(|node| Api::open(&runtime, &cluster.node(node), |it| it));
        Self {
            apis,
            cluster,
            runtime,
        }
    }
}
