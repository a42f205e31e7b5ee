//! The role `node`: a node with players, and with the clients of `timeline.rs`.
//!
//! ```text
//!   make FROM TO POINTS   ->  made             creates these players here
//!   wake FROM TO          ->  woken            activates these passivated players
//!   rest                  ->  resting          waits until no player is active here
//!   count NODE            ->  [HERE, KEPT]     active players here; how many of them NODE keeps
//!   load IN_FLIGHT FROM TO ANY_PLAYER_ONE_IN ALL START_US  ->  loading
//!   window FROM_US TO_US  ->  ANSWERS WORST_US US
//!   p99                   ->  MICROSECONDS     since the last time
//!   stop                  ->  FAILED REASON    stops the clients
//!   views                 ->  [[US, MEMBERS, IS_SERVING], ...]
//! ```
//!
//! `disk --old` runs this role in the executable of another commit. So these must not change: the
//! words of the role, its variables, and `connect`, `await`, `make`, `load`, `window` and `stop`.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use statekeeper::admin::requests::backup::{BackupRequest, SHARDS};
use statekeeper::admin::requests::transfer::TransferRequest;
use statekeeper::http::{Http, Service, Token};
use statekeeper::{Node, ReplyTo, Status};
use tower::ServiceExt;

use super::fleet::Role;
use super::load::{Clients, call_each};
use super::node::{config, serve, unknown};
use super::player::{Call, Player, name};
use super::timeline::{Targets, Timeline};
use super::{Res, json, now_us};

/// How many players are created concurrently.
const MADE_AT_A_TIME: usize = 512;

/// This node's view changes: the time, the number of members, and whether it serves.
type Views = Arc<Mutex<Vec<(u64, usize, bool)>>>;

#[derive(Clone, Copy, Default)]
pub struct Settings {
    /// The idle timeout for passivation, in milliseconds. 0 means never.
    pub idle_ms: u64,
    /// Whether the players share ractor actors.
    pub shared: bool,
    /// Whether the nodes write their records to disk.
    pub has_disk: bool,
    /// Whether each node has the HTTP API, and is monitored through it.
    pub has_http: bool,
    /// Whether the nodes track their changes, as for a backup.
    pub tracks_changes: bool,
}

impl Settings {
    /// The defaults, with or without shared ractor actors.
    pub fn new(shared: bool) -> Self {
        Self {
            shared,
            ..Self::default()
        }
    }

    pub fn role(self) -> Role {
        // The executables of earlier releases know the role only without the extras.
        let mut words = format!("{} {}", self.idle_ms, self.shared);
        words.extend(self.has_disk.then_some(" disk"));
        words.extend(self.has_http.then_some(" http"));
        words.extend(self.tracks_changes.then_some(" tracked"));
        Role::new("node", words)
    }

    /// How the players are hosted, for a report.
    pub fn hosting(self) -> &'static str {
        match self.shared {
            true => "in shared actors",
            false => "an actor each",
        }
    }
}

/// Runs the node of that name, with the words of [`Settings::role`].
pub async fn run(name: &str, settings: &[&str]) -> Res<()> {
    let node = &start(name, settings).await?;
    let views = Views::default();
    tokio::spawn(watch(node.clone(), views.clone()));
    let (mut clients, mut timeline) = (Clients::default(), None::<Arc<Timeline>>);
    serve(node, async |words| match *words {
        ["make", from, to, points] => {
            let (players, points) = (from.parse()?..to.parse()?, points.parse()?);
            call_all(node, players, |to| Call::Reward(points, to)).await?;
            Ok("made".into())
        }
        ["wake", from, to] => {
            call_all(node, from.parse()?..to.parse()?, Call::Points).await?;
            Ok("woken".into())
        }
        ["rest"] => {
            while !node.local::<Player>().await?.is_empty() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Ok("resting".into())
        }
        ["count", keeper] => {
            let here = node.local::<Player>().await?;
            let kept = here
                .iter()
                .filter(|player| player.keepers.iter().any(|name| name.short() == keeper));
            json(&(here.len(), kept.count()))
        }
        ["load", in_flight, from, to, one_in, all, start_us] => {
            let targets = Targets {
                own: from.parse()?..to.parse()?,
                any_player_one_in: one_in.parse()?,
                all: all.parse()?,
            };
            let new = timeline.insert(Arc::new(Timeline::new(targets, start_us.parse()?)));
            let client = |number, stop| new.clone().client(node.clone(), number, stop);
            clients = Clients::start(in_flight.parse()?, client);
            Ok("loading".into())
        }
        ["window", from, to] => {
            let (from, to) = (from.parse()?, to.parse()?);
            // A node that has joined during the load has no clients.
            let it = timeline.as_ref().map(|it| it.window(from, to));
            let it = it.unwrap_or_default();
            Ok(format!("{} {} {}", it.answers, it.worst_us, it.us))
        }
        ["p99"] => {
            let latencies = timeline.as_ref().ok_or("no load")?.latencies.take()?;
            json(&latencies.value_at_quantile(0.99))
        }
        ["stop"] => {
            clients.stop().await?;
            let failures = timeline.as_ref().ok_or("no load")?.failures.lock();
            let (failed, reason) = &*failures.expect("no panic");
            Ok(format!("{failed} {reason}"))
        }
        ["views"] => json(&*views.lock().expect("no panic")),
        _ => Err(unknown(words)),
    })
    .await
}

async fn start(name: &str, settings: &[&str]) -> Res<Node> {
    let [idle_ms, shared, extras @ ..] = settings else {
        return Err(unknown(settings));
    };
    let mut config = config(name)?;
    config.call_timeout = Duration::from_secs(60);
    config.idle = Duration::from_millis(idle_ms.parse()?);
    // Otherwise some of a million players would be passivated meanwhile.
    config.awake_max = usize::MAX;
    let mut builder = Node::builder(config).no_disk();
    if extras.contains(&"disk") {
        builder = builder.disk();
    }
    let node = match shared.parse()? {
        true => builder.register_shared(Player {}).start().await?,
        false => builder.register(Player {}).start().await?,
    };
    if extras.contains(&"http") {
        let token =
            Token::read_or_create(node.data().ok_or("no data directory")?.join("http-token"))?;
        let service = Http::new(&node, token.clone()).service();
        tokio::spawn(poll_http(service, token, name == "n0"));
    }
    if extras.contains(&"tracked") && name == "n0" {
        tokio::spawn(poll_changes(node.clone()));
    }
    Ok(node)
}

async fn watch(node: Node, views: Views) {
    let mut last = node.view();
    loop {
        let view = node.wait_for(|view| *view != last).await;
        let seen = (now_us(), view.members.len(), view.status == Status::Serving);
        views.lock().expect("no panic").push(seen);
        last = view;
    }
}

async fn call_all(
    node: &Node,
    players: Range<usize>,
    call: impl Fn(ReplyTo<i64>) -> Call + Copy,
) -> Res<()> {
    let call = |number| {
        let player = node.actor::<Player>(&name("player", number));
        // A list of the replies would add to the measured memory.
        async move { player.call(call).await.map(drop) }
    };
    call_each(players, MADE_AT_A_TIME, call).await?;
    Ok(())
}

/// Polls the HTTP API as Prometheus does, and as the dashboard does if it is open on this node.
async fn poll_http(service: Service, token: Token, has_dashboard: bool) {
    loop {
        for path in ["metrics"]
            .into_iter()
            .chain(has_dashboard.then_some("cluster"))
        {
            let request = Request::get(format!("http://localhost/{path}?token={}", token.as_str()));
            let request = request.body(Body::empty()).expect("it is a request");
            let Ok(response) = service.clone().oneshot(request).await;
            assert!(response.status().is_success(), "{response:?}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Keeps the change tracking of all members on, also across new views.
async fn poll_changes(node: Node) {
    node.wait_for(|view| view.status == Status::Serving).await;
    loop {
        for shard in 0..SHARDS as u32 {
            let request = TransferRequest::Backup(BackupRequest::Changes {
                shard,
                from: 0,
                since: None,
            });
            let reply = node.transfer(request).await;
            reply.expect("the request is valid");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
