//! The typed API, as an application nests it in its router.

mod access;
mod document;
mod later_replies;
mod methods;
mod presence;
mod queries;
mod read_only;
mod round_trips;
mod shares;
mod statuses;
mod streams;
mod strict;
mod subscriptions;
mod table;
mod typescript;
mod values;

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::net::SocketAddr;
use std::sync::Mutex;

use axum::Router;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::config::Config;
use statekeeper::http::{Access, Denial, Grant, HasInterface, Interface, PublicMethod, TypedApi};
use statekeeper::testing::Cluster;
use statekeeper::{BoxError, Context, Node, NodeBuilder, Refusal, Reply};
use statekeeper_harness::http::{Request, Response};
use statekeeper_harness::wait_for;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::{Account, problem, start_solo};
use crate::actors::own_process::{Log, alone};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Wallet {
    /// The balance.
    cents: u64,
    by_year: BTreeMap<u16, u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Deposited {
    by: Option<String>,
    cents: u64,
}

/// Why a wallet refuses.
#[derive(Serialize, Deserialize, JsonSchema)]
enum WalletError {
    TooPoor { missing: u64 },
    Status(u16),
}

impl Refusal for WalletError {
    fn http_status(&self) -> u16 {
        match self {
            Self::TooPoor { .. } => 402,
            Self::Status(status) => *status,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Unit {
    Cents,
    Euros,
}

/// Holds money.
#[statekeeper::actor(name = "wallet", event = Deposited, openapi)]
impl Wallet {
    const RETENTION: statekeeper::Retention = statekeeper::Retention::DEFAULT;

    /// Adds money.
    ///
    /// It returns the balance.
    #[public]
    fn deposit(
        &mut self,
        cx: &Context<Self>,
        /// The amount.
        cents: u64,
        #[serde(default, rename = "in_year")]
        #[schemars(range(max = 3000))]
        year: u16,
    ) -> Result<u64, BoxError> {
        let by = cx.caller().map(str::to_owned);
        cx.emit(&Deposited { by, cents })?;
        *self.by_year.entry(year).or_default() += cents;
        self.cents += cents;
        Ok(self.cents)
    }

    /// Changes the state before it refuses.
    #[public]
    #[serde(rename_all = "camelCase")]
    fn withdraw(&mut self, cents: u64, with_status: Option<u16>) -> Reply<u64, WalletError> {
        let before = std::mem::take(&mut self.cents);
        let missing = cents.saturating_sub(before);
        match with_status {
            Some(status) => return Err(WalletError::Status(status).into()),
            None if missing > 0 => return Err(WalletError::TooPoor { missing }.into()),
            None => self.cents = before - cents,
        }
        Ok(self.cents)
    }

    #[public]
    fn balance(&self, unit: Option<Unit>, years: Option<Vec<u16>>) -> u64 {
        let sum = |years: Vec<u16>| years.iter().filter_map(|it| self.by_year.get(it)).sum();
        years.map_or(self.cents, sum) / if let Some(Unit::Euros) = unit { 100 } else { 1 }
    }

    #[public]
    fn echo(&self, texts: BTreeMap<String, String>) -> BTreeMap<String, String> {
        texts
    }

    /// Has the name of a built-in route.
    #[public]
    fn events(&self) -> &BTreeMap<u16, u64> {
        &self.by_year
    }

    #[public]
    fn caller(&self, cx: &Context<Self>) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    #[public]
    fn fail(&mut self, panics: bool) -> Result<(), BoxError> {
        assert!(!panics, "a secret");
        Err("a secret".into())
    }

    fn mint(&mut self) {
        self.cents += 1_000;
    }
}

/// Has no schemas, and a refusal that does not implement `Refusal`.
#[derive(Serialize, Deserialize)]
struct Door(u8);

#[derive(Serialize, Deserialize)]
enum DoorError {
    Missing,
    Exists,
    Jammed,
}

type DoorResult<T> = Result<T, DoorError>;

mod aliased {
    pub(super) type Result<T> = super::DoorResult<T>;
}

#[statekeeper::actor(name = "door", missing = DoorError::Missing)]
impl Door {
    #[public]
    #[create(exists = DoorError::Exists)]
    fn build(key: u8) -> Self {
        Self(key)
    }

    #[public]
    fn fits(&self, key: u8) -> aliased::Result<bool> {
        (key > 0).then_some(key == self.0).ok_or(DoorError::Jammed)
    }
}

/// The arguments of the variant `Take`.
#[derive(JsonSchema)]
#[allow(dead_code, reason = "only its schema is used")]
struct Take {
    amount: i64,
}

impl HasInterface for Account {
    fn interface() -> Interface {
        let take = PublicMethod::<i64>::write("take").refusal(String::http_status);
        Interface::new("An account.").method(take.about("Takes money.").schemas::<Take>())
    }
}

/// Every route of the wallet, and the methods of the other types.
fn everything() -> TypedApi {
    TypedApi::new("/actors/")
        .expose::<Wallet>()
        .expose_state::<Wallet>()
        .expose_events::<Wallet>()
        .expose_keys::<Wallet>()
        .expose_deletion::<Wallet>()
        .expose::<Door>()
        .expose::<Account>()
        .expose_subscriptions()
}

/// The user that the header `x-user` names.
fn user_of(access: &Access) -> Result<String, Denial> {
    let name = access.request().headers.get("x-user");
    let name = name.and_then(|it| it.to_str().ok());
    name.map(str::to_owned).ok_or(Denial::Unauthenticated)
}

/// Lets each user do everything.
async fn any_user(access: Access) -> Result<Grant, Denial> {
    Ok(Grant::to(user_of(&access)?))
}

fn register(builder: NodeBuilder) -> NodeBuilder {
    builder.register(Wallet::actor()).register(Door::actor())
}

/// A node, and a web server with its typed API.
struct Site {
    addr: SocketAddr,
    node: Node,
    runtime: Runtime,
}

impl Site {
    fn start(api: TypedApi) -> Self {
        Self::with(Node::builder("solo").no_disk(), api, |_, router| router)
    }

    fn with(builder: NodeBuilder, api: TypedApi, own: impl FnOnce(Node, Router) -> Router) -> Self {
        let (runtime, node) = start_solo(register(builder));
        let router = Router::new().nest_service("/actors", api.service(&node));
        let addr = serve(&runtime, own(node.clone(), router));
        Self {
            addr,
            node,
            runtime,
        }
    }

    fn send(&self, request: &Request) -> Response {
        request.send(self.addr).expect("a response")
    }

    /// The status and the JSON of the response.
    fn answer(&self, request: &Request) -> (u16, Value) {
        let mut response = self.send(request);
        (response.status, response.json().expect("a body"))
    }

    /// The response to a [`request`] of Ann.
    fn ask(&self, line: &str) -> (u16, Value) {
        self.answer(&request(Some("ann"), line))
    }

    /// The keys of the wallets that exist.
    fn wallets(&self) -> Vec<String> {
        let keys = self.node.keys_with_prefix::<Wallet>("");
        self.runtime.block_on(keys.page("", 10)).expect("the keys")
    }

    /// The balance, without a request that could create the wallet.
    fn cents(&self, key: &str) -> Option<u64> {
        let state = self
            .runtime
            .block_on(self.node.actor::<Wallet>(key).state());
        state.expect("a state").map(|it| it.cents)
    }
}

/// Three nodes, each with a typed API that allows everything.
struct ThreeSites {
    addrs: [SocketAddr; 3],
    cluster: Cluster,
    runtime: Runtime,
}

impl ThreeSites {
    /// `api` gets the number of its node.
    fn start(builder: fn(Config) -> NodeBuilder, api: fn(usize) -> TypedApi) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let cluster = runtime.block_on(Cluster::start(3, builder));
        let cluster = cluster.expect("a cluster");
        let addrs = [0, 1, 2].map(|node| {
            let service = api(node).allow_all().service(&cluster.node(node));
            serve(&runtime, Router::new().nest_service("/actors", service))
        });
        Self {
            addrs,
            cluster,
            runtime,
        }
    }

    fn ask(&self, node: usize, line: &str) -> (u16, Value) {
        let mut response = request(None, line)
            .send(self.addrs[node])
            .expect("a response");
        (response.status, response.json().expect("a body"))
    }

    /// Kills a node, and waits until the others have taken over.
    fn lose(&self, node: usize) {
        self.runtime.block_on(self.cluster.kill(node));
        self.runtime
            .block_on(self.cluster.ready())
            .expect("a failover");
    }
}

/// Runs a test in a process of its own, and gives it the warnings and errors of that process.
fn with_warnings(test: fn(&Log)) {
    alone(async {
        let log = Log::default();
        let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(log.clone()));
        subscriber
            .with_max_level(tracing::Level::WARN)
            .with_ansi(false)
            .init();
        // A site has a runtime of its own.
        std::thread::spawn(move || test(&log))
            .join()
            .expect("it passes");
    });
}

fn serve(runtime: &Runtime, router: Router) -> SocketAddr {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("a port");
    let addr = listener.local_addr().expect("a port");
    runtime.spawn(axum::serve(listener, router).into_future());
    addr
}

/// A request of a user, from its method, its path below `/actors`, and perhaps its body.
fn request(user: Option<&str>, line: &str) -> Request {
    let words = Vec::from_iter(line.splitn(3, ' '));
    let mut request = Request::new(&format!("{} /actors{}", words[0], words[1]));
    request = request.without("authorization");
    if let Some(body) = words.get(2) {
        request = request.json(body);
    }
    user.into_iter()
        .fold(request, |it, name| it.header("x-user", name))
}

/// Sends a request as a browser's `EventSource` does.
fn open(site: &Site, request: Request) -> Response {
    site.send(&request.header("accept", "text/event-stream"))
}

/// The name and the data of the next named event of a stream.
fn next_event(stream: &mut Response) -> (String, Value) {
    let (name, data) = next_event_text(stream);
    (name, serde_json::from_str(&data).expect("JSON"))
}

/// Like [`next_event`], with the data as it was sent.
fn next_event_text(stream: &mut Response) -> (String, String) {
    wait_for("the stream has an event", || {
        let frame = stream.piece().expect("a frame");
        assert!(!frame.is_empty(), "the stream has ended");
        let field = |name| frame.lines().find_map(|line| line.strip_prefix(name));
        let data = field("data: ")?.to_owned();
        Some((field("event: ")?.to_owned(), data))
    })
}
