//! Clients that follow an actor over server-sent events, and reconnect to any node as a browser
//! does.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::Value;
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::http::{Request, Response};

use super::client::Client;

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Reader {
    /// A live read, or the events of an account.
    pub(super) stream: String,
    /// A read whose reply has the `count` that the stream must reach.
    pub(super) read: String,
    /// The latest `count` in the stream.
    pub(super) count: AtomicU64,
}

/// What a reader remembers between two frames.
#[derive(Default)]
struct Progress {
    last_event_id: Option<String>,
    /// The number of the previous event, unless the stream has begun anew since.
    number: Option<u64>,
    has_gone_back: bool,
}

impl Reader {
    pub(super) fn of_read(read: String) -> Self {
        Self {
            stream: read.clone(),
            read,
            count: AtomicU64::new(0),
        }
    }

    pub(super) fn of_events(account: usize) -> Self {
        Self {
            stream: format!("/actors/account/{account}/-/events?last=1"),
            ..Self::of_read(format!("/actors/account/{account}/statement"))
        }
    }

    /// Reads until the clients stop. No fault may take the stream back.
    pub(super) fn run(&self, clients: &ClientLoop, client: &Client) {
        let mut progress = Progress::default();
        let mut response = None;
        clients.repeat(|| {
            let stream = response.take().or_else(|| self.open(client, &progress));
            let frames = stream.and_then(|mut stream| {
                let frames = stream
                    .piece()
                    .ok()
                    .filter(|frames| frames.ends_with("\n\n"))?;
                response = Some(stream);
                Some(frames)
            });
            let Some(frames) = frames else {
                return RECONNECT_PAUSE;
            };
            for frame in frames.split("\n\n") {
                self.take(frame, &mut progress);
            }
            assert!(
                !progress.has_gone_back,
                "{} has lost changes: {frames}",
                self.stream
            );
            Duration::ZERO
        });
    }

    fn open(&self, client: &Client, progress: &Progress) -> Option<Response> {
        let mut request = Request::new(&format!("GET {}", self.stream));
        request = request.header("accept", "text/event-stream");
        if let Some(id) = &progress.last_event_id {
            request = request.header("last-event-id", id);
        }
        let response = request.send(client.any_node()).ok()?;
        (response.status == 200).then_some(response)
    }

    fn take(&self, frame: &str, progress: &mut Progress) {
        let field = |name| frame.lines().find_map(|line| line.strip_prefix(name));
        if let Some(id) = field("id: ") {
            progress.last_event_id = Some(id.to_owned());
        }
        let Some(data) = field("data: ") else {
            return;
        };
        let data: Value = serde_json::from_str(data).unwrap_or_default();
        match field("event: ").unwrap_or("message") {
            "start" | "problem" => {}
            "reset" => {
                progress.number = None;
                progress.has_gone_back = true;
            }
            "reply" => {
                let count = data["count"].as_u64().expect("a count");
                progress.has_gone_back |= count < self.count.swap(count, Relaxed);
            }
            "message" => {
                let number = data["number"].as_u64().expect("a number");
                let is_next = progress
                    .number
                    .replace(number)
                    .is_none_or(|last| number == last + 1);
                assert!(
                    is_next && data["event"]["count"] == number,
                    "{} has lost an event, or has one twice: {frame}",
                    self.stream
                );
                self.count.store(number, Relaxed);
            }
            _ => panic!("{}: {frame}", self.stream),
        }
    }
}
