//! A statekeeper node in its own process, which executes these commands:
//!
//! ```text
//!   connect PEER          ->  connected
//!   await MEMBERS         ->  there            that many serve, and all copies are in place
//!   make FROM TO POINTS   ->  made             creates these players here
//!   wake FROM TO          ->  woken            activates these passivated players
//!   rest                  ->  resting          waits until no player is active here
//!   census NODE           ->  HERE KEPT        active players here; how many of them NODE keeps
//!   load IN_FLIGHT FROM TO ANY_PLAYER_ONE_IN ALL START_US  ->  loading
//!   window FROM_US TO_US  ->  ANSWERS WORST_US US
//!   latency               ->  P50 P99          in microseconds, since the last time
//!   stop                  ->  FAILED REASON    stops the clients
//!   views                 ->  US:MEMBERS:SERVING ...
//!   leave                 ->  left, or the error
//!   depart                ->  departed, or the error: leaves as a process does that then exits
//! ```

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures_util::StreamExt;
use futures_util::stream::{self, TryStreamExt};
use statekeeper::config::Config;
use statekeeper::http::{Http, Service, Token};
use statekeeper::{Node, ReplyTo, Status, Stopped, ViewInfo};
use tokio::task::JoinHandle;
use tower::ServiceExt;

use super::player::{Call, Player, name};
use super::process::lines;
use super::timeline::{Targets, Timeline, now_us};
use super::{GUARDIAN, Res};

/// How many players are created concurrently.
const MADE_AT_A_TIME: usize = 512;

/// This node's view changes: the time, the number of members, and whether it serves.
type Views = Arc<Mutex<Vec<(u64, usize, bool)>>>;

/// Runs the role of a node.
pub(crate) async fn run_role(role: String) -> Res<()> {
    match role.split(' ').collect::<Vec<_>>()[..] {
        ["node", name, idle_ms, shared, ref extras @ ..] => {
            let (has_disk, has_http) = (extras.contains(&"disk"), extras.contains(&"door"));
            run(name, idle_ms.parse()?, shared.parse()?, has_disk, has_http).await
        }
        _ => Err(format!("no such role: {role}").into()),
    }
}

/// Runs the node of that name until its input ends. If `shared`, its players share ractor actors.
async fn run(name: &str, idle_ms: u64, shared: bool, has_disk: bool, has_http: bool) -> Res<()> {
    let this = std::env::current_exe()?.into_os_string();
    let config = Config {
        call_timeout: Duration::from_secs(60),
        guardian: Some(vec![this, GUARDIAN.into()]),
        idle: Duration::from_millis(idle_ms),
        // Otherwise some of a million players would be passivated meanwhile.
        awake_max: usize::MAX,
        ..Config::new(name)
    };
    let builder = Node::builder(config);
    let builder = if has_disk { builder.disk() } else { builder };
    let builder = if shared {
        builder.register_shared(Player {})
    } else {
        builder.register(Player {})
    };
    let node = builder.start().await?;
    if has_http {
        let token =
            Token::read_or_create(node.data().ok_or("no data directory")?.join("http-token"))?;
        let service = Http::new(&node, token.clone()).service();
        tokio::spawn(poll_http(service, token, name == "n0"));
    }
    let views = Views::default();
    let watcher = tokio::spawn(watch(node.clone(), views.clone()));
    println!("up");
    let mut role = Role {
        node,
        views,
        load: None,
    };
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        println!("{}", role.answer(&line).await?);
    }
    watcher.abort();
    let _ = role.node.leave().await;
    Ok(())
}

async fn watch(node: Node, views: Views) {
    let mut last = node.view();
    loop {
        let view = node.wait_for(|view| *view != last).await;
        let seen = (now_us(), view.members.len(), view.status == Status::Serving);
        views.lock().expect("nobody panicked").push(seen);
        last = view;
    }
}

struct Role {
    node: Node,
    views: Views,
    load: Option<(Arc<Timeline>, Vec<JoinHandle<()>>)>,
}

impl Role {
    async fn answer(&mut self, line: &str) -> Res<String> {
        let words: Vec<&str> = line.split(' ').collect();
        Ok(match words[..] {
            ["connect", peer] => {
                self.node.connect(peer).await?;
                "connected".to_owned()
            }
            ["await", members] => {
                let members: usize = members.parse()?;
                let whole = |view: &ViewInfo| {
                    view.members.len() == members && view.status == Status::Serving
                };
                self.node.wait_for(whole).await;
                "there".to_owned()
            }
            ["make", from, to, points] => {
                let points = points.parse()?;
                self.ask_all(from.parse()?, to.parse()?, |to| Call::Reward(points, to))
                    .await?;
                "made".to_owned()
            }
            ["wake", from, to] => {
                self.ask_all(from.parse()?, to.parse()?, Call::Points)
                    .await?;
                "woken".to_owned()
            }
            ["rest"] => {
                while !self.node.local::<Player>().await?.is_empty() {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                "resting".to_owned()
            }
            ["census", keeper] => {
                let here = self.node.local::<Player>().await?;
                let kept = here
                    .iter()
                    .filter(|player| player.keepers.iter().any(|name| name.short() == keeper));
                format!("{} {}", here.len(), kept.count())
            }
            [
                "load",
                in_flight,
                from,
                to,
                any_player_one_in,
                all,
                start_us,
            ] => {
                let targets = Targets {
                    own: (from.parse()?, to.parse()?),
                    any_player_one_in: any_player_one_in.parse()?,
                    all: all.parse()?,
                };
                let (in_flight, start_us) = (in_flight.parse()?, start_us.parse()?);
                self.load = Some(Timeline::start(&self.node, in_flight, targets, start_us)?);
                "loading".to_owned()
            }
            ["window", from, to] => {
                let window = self.timeline()?.window(from.parse()?, to.parse()?);
                format!("{} {} {}", window.answers, window.worst_us, window.us)
            }
            ["latency"] => {
                let (p50, p99) = self.timeline()?.latency()?;
                format!("{p50} {p99}")
            }
            ["stop"] => {
                let (timeline, clients) = self.load.as_mut().ok_or("no load")?;
                timeline.stop();
                for client in clients.drain(..) {
                    client.await?;
                }
                let (failed, reason) = timeline.failed();
                format!("{failed} {reason}")
            }
            ["views"] => {
                let views = self.views.lock().expect("nobody panicked");
                let views: Vec<String> = views
                    .iter()
                    .map(|(us, members, serves)| format!("{us}:{members}:{}", u8::from(*serves)))
                    .collect();
                views.join(" ")
            }
            ["leave"] => match self.node.leave().await {
                Ok(()) => "left".to_owned(),
                Err(reason) => reason.to_string(),
            },
            ["depart"] => {
                let node = self.node.clone();
                tokio::spawn(async move { node.leave().await });
                match self.node.departed().await {
                    Stopped::Left(Ok(())) => "departed".to_owned(),
                    why => why.to_string(),
                }
            }
            _ => return Err(format!("not understood: {line}").into()),
        })
    }

    fn timeline(&self) -> Res<&Timeline> {
        Ok(&self.load.as_ref().ok_or("no load")?.0)
    }

    async fn ask_all(
        &self,
        from: usize,
        to: usize,
        call: impl Fn(ReplyTo<i64>) -> Call + Copy,
    ) -> Res<()> {
        let node = &self.node;
        stream::iter(from..to)
            .map(|player| {
                let server = node.server::<Player>(&name("player", player));
                async move { server.call(call).await }
            })
            .buffer_unordered(MADE_AT_A_TIME)
            .try_for_each(|_| async { Ok(()) })
            .await?;
        Ok(())
    }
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
