//! The HTTP client of the soak test. Like a load balancer, it repeats a request on the next node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{mem, thread};

use serde_json::Value;
use statekeeper_harness::http::Request;
use statekeeper_harness::lock;

/// After a kill, the send behind a later reply can wait minutes for the repair. Each retry renews
/// its id.
const RETRY_TIME: Duration = Duration::from_secs(900);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Client {
    nodes: [SocketAddr; 3],
    counter: AtomicU64,
    /// How many tries have failed, by their error.
    failures: Mutex<BTreeMap<String, u64>>,
}

impl Client {
    pub(super) fn new(nodes: [SocketAddr; 3]) -> Self {
        Self {
            nodes,
            counter: AtomicU64::new(0),
            failures: Mutex::default(),
        }
    }

    pub(super) fn new_id(&self) -> u64 {
        self.counter.fetch_add(1, Relaxed)
    }

    pub(super) fn any_node(&self) -> SocketAddr {
        self.nodes[rand::random_range(0..self.nodes.len())]
    }

    /// Makes a call that takes effect once. The reply is null if it is no longer stored.
    pub(super) fn post(&self, path: &str, arguments: &Value) -> Value {
        let request = Request::new(&format!("POST {path}")).json(&arguments.to_string());
        self.send(&request.header("idempotency-key", &self.new_id().to_string()))
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.send(&Request::new(&format!("GET {path}")))
    }

    /// Repeats a request until it succeeds. An error that is not temporary fails the test.
    pub(super) fn send(&self, request: &Request) -> Value {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            let response = request.send(self.any_node());
            let response = response.and_then(|mut head| Ok((head.status, head.json()?)));
            let error = match &response {
                Ok((200 | 204, reply)) => return reply.clone(),
                Ok((_, problem)) if problem["code"] == "answer_lost" => return Value::Null,
                Ok((429 | 503 | 504, problem)) => problem["code"].as_str().unwrap_or("no code"),
                Ok((status, problem)) => panic!("{}: {status} {problem}", request.target),
                Err(_) => "no connection",
            };
            *lock(&self.failures).entry(error.to_owned()).or_default() += 1;
            assert!(
                Instant::now() < deadline,
                "{}: {response:?}",
                request.target
            );
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// The failed tries since the previous call of this function.
    pub(super) fn take_failures(&self) -> BTreeMap<String, u64> {
        mem::take(&mut lock(&self.failures))
    }
}

/// Does some work for each number below `count`, on several threads.
pub(super) fn for_each(count: usize, work: impl Fn(usize) + Sync) {
    const THREADS: usize = 12;
    thread::scope(|scope| {
        for first in 0..THREADS {
            let work = &work;
            scope.spawn(move || (first..count).step_by(THREADS).for_each(work));
        }
    });
}
