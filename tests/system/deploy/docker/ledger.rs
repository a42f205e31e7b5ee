//! Clients that call through a load balancer. Each rewards its own player, one point at a time, and
//! retries with the same idempotency key until it has the reply. So every reply must equal the
//! number of its rewards.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::http::Request;
use statekeeper_harness::{lock, wait_for, wait_until};

/// How many clients there are. With so many, each node owns some of their players.
const CLIENTS: usize = 12;
/// The pause between two requests of one client, since all tests share the machine.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct HttpLedger {
    balancer: SocketAddr,
    token: Mutex<String>,
    /// The acknowledged rewards of each client.
    rewards: [AtomicU64; CLIENTS],
    /// The requests that have had another response than 200, or none.
    failures: Mutex<Vec<String>>,
}

impl HttpLedger {
    pub(super) fn new(balancer: SocketAddr, token: &str) -> Self {
        Self {
            balancer,
            token: Mutex::new(token.to_owned()),
            rewards: Default::default(),
            failures: Mutex::default(),
        }
    }

    /// Gives the clients another token.
    pub(super) fn use_token(&self, token: &str) {
        token.clone_into(&mut lock(&self.token));
    }

    /// Runs the clients before, during and after `step`, and checks all totals. Returns the
    /// requests that have failed.
    pub(super) fn through(&self, step: impl FnOnce()) -> Vec<String> {
        let calling = &ClientLoop::default();
        let await_progress = || {
            let before = self.acknowledged();
            calling.wait_until("each client makes progress", || {
                let mut both = self.acknowledged().into_iter().zip(before);
                both.all(|(now, before)| now >= before + 5)
            });
        };
        let clients = (0..CLIENTS).map(|client| move || calling.repeat(|| self.reward(client)));
        calling.run(clients, || {
            await_progress();
            self.failures.lock().expect("no panic").clear();
            step();
            await_progress();
        });
        assert_eq!(self.totals(), self.acknowledged());
        self.failures.lock().expect("no panic").clone()
    }

    pub(super) fn acknowledged(&self) -> [u64; CLIENTS] {
        self.rewards.each_ref().map(|it| it.load(Relaxed))
    }

    /// The points that the cluster has for each client.
    pub(super) fn totals(&self) -> [u64; CLIENTS] {
        std::array::from_fn(|client| {
            let read = Request::new(&format!("GET /servers/player/client{client}"));
            wait_for("a total", || self.ask(&read)?["points"].as_u64())
        })
    }

    /// Takes the rewards after these totals back, as a restore does.
    pub(super) fn roll_back(&self, totals: [u64; CLIENTS]) {
        let rewards = self.rewards.iter().zip(totals);
        rewards.for_each(|(rewards, total)| rewards.store(total, Relaxed));
    }

    fn reward(&self, client: usize) -> Duration {
        let total = self.rewards[client].load(Relaxed) + 1;
        let reward = Request::new(&format!("POST /servers/player/client{client}"))
            .header("idempotency-key", &total.to_string())
            .json(r#"{"Reward": 1}"#);
        wait_until("a client is answered", || {
            let Some(reply) = self.ask(&reward) else {
                return false;
            };
            assert_eq!(reply["Ok"], total, "client{client}: lost, or given twice");
            true
        });
        self.rewards[client].store(total, Relaxed);
        PAUSE
    }

    /// The body of the response. None if the client should retry.
    fn ask(&self, request: &Request) -> Option<serde_json::Value> {
        let bearer = format!("Bearer {}", lock(&self.token));
        let request = request.clone().header("authorization", &bearer);
        let began = Instant::now();
        let response = request.send(self.balancer);
        let failure = match response.and_then(|mut it| Ok((it.status, it.text()?))) {
            Ok((200, body)) => return Some(serde_json::from_str(&body).expect("JSON")),
            failure @ (Ok((502..=504, _)) | Err(_)) => failure,
            Ok(other) => panic!("{} has got {other:?}", request.target),
        };
        let (now, took) = (jiff::Timestamp::now(), began.elapsed());
        let failure = format!("{now} {}, after {took:?}: {failure:?}", request.target);
        self.failures.lock().expect("no panic").push(failure);
        None
    }
}
