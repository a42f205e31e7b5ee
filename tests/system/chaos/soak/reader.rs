//! Clients that follow actors over server-sent events, and reconnect to any node as a browser does.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::http::{Request, Response};

use super::client::Client;

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// One connection.
pub(super) struct Reader {
    /// The user whose subscriptions share the connection. None if it has one plain stream.
    user: Option<&'static str>,
    pub(super) streams: Vec<Stream>,
}

/// A live read, or the events of an account. Its paths are below that of an API.
pub(super) struct Stream {
    pub(super) path: String,
    /// A read whose reply has the `count` that the stream must reach.
    pub(super) read: String,
    /// The latest `count` in the stream.
    pub(super) count: AtomicU64,
}

/// The position of a reader in one stream. It outlasts a connection.
#[derive(Clone, Default)]
struct Progress {
    last_event_id: Option<String>,
    /// The number of the previous event.
    number: Option<u64>,
}

impl Reader {
    pub(super) fn plain(stream: Stream) -> Self {
        let (user, streams) = (None, vec![stream]);
        Self { user, streams }
    }

    pub(super) fn shared(user: &'static str, streams: Vec<Stream>) -> Self {
        let user = Some(user);
        Self { user, streams }
    }

    /// Reads until the clients stop. No fault may take a stream back.
    pub(super) fn run(&self, clients: &ClientLoop, client: &Client) {
        let mut progress = vec![Progress::default(); self.streams.len()];
        let mut response = None;
        clients.repeat(|| {
            response = response
                .take()
                .or_else(|| self.open(client, &progress))
                .and_then(|mut open| self.read(&mut open, &mut progress).map(|()| open));
            match response {
                Some(_) => Duration::ZERO,
                None => RECONNECT_PAUSE,
            }
        });
    }

    fn open(&self, client: &Client, progress: &[Progress]) -> Option<Response> {
        let request = match self.user {
            Some(user) => {
                let streams = self.streams.iter().zip(progress);
                let wanted = streams.map(|(stream, at)| json!({"path": stream.resumed_path(at)}));
                Request::new("POST /users/-/subscriptions")
                    .header("x-user", user)
                    .json(&Value::from_iter(wanted).to_string())
            }
            None => {
                let request = Request::new(&format!("GET /actors{}", self.streams[0].path));
                let request = request.header("accept", "text/event-stream");
                match &progress[0].last_event_id {
                    Some(id) => request.header("last-event-id", id),
                    None => request,
                }
            }
        };
        let response = request.send(client.any_node()).ok()?;
        (response.status == 200).then_some(response)
    }

    /// Reads the next frames. None if one of the streams has ended.
    fn read(&self, response: &mut Response, progress: &mut [Progress]) -> Option<()> {
        let frames = response.piece().ok().filter(|it| it.ends_with("\n\n"))?;
        for frame in frames.split("\n\n") {
            let name = field(frame, "event: ").unwrap_or("message");
            let (index, name) = name.split_once('/').unwrap_or(("0", name));
            if name == "end" {
                return None;
            }
            let index: usize = index.parse().expect("an index");
            self.streams[index].take(name, frame, &mut progress[index]);
        }
        Some(())
    }
}

impl Stream {
    pub(super) fn of_read(read: String) -> Self {
        Self {
            path: read.clone(),
            read,
            count: AtomicU64::new(0),
        }
    }

    pub(super) fn of_events(account: usize) -> Self {
        Self {
            path: format!("/account/{account}/-/events?last=1"),
            ..Self::of_read(format!("/account/{account}/statement"))
        }
    }

    /// The path of a subscription, which has no header for its position.
    fn resumed_path(&self, progress: &Progress) -> String {
        match &progress.last_event_id {
            Some(id) => self.path.replace("last=1", &format!("after={id}")),
            None => self.path.clone(),
        }
    }

    fn take(&self, name: &str, frame: &str, progress: &mut Progress) {
        if let Some(id) = field(frame, "id: ") {
            progress.last_event_id = Some(id.to_owned());
        }
        let Some(data) = field(frame, "data: ") else {
            return;
        };
        let data: Value = serde_json::from_str(data).unwrap_or_default();
        let path = &self.path;
        match name {
            "start" | "problem" | "unchanged" => {}
            "reply" => {
                let count = data["count"].as_u64().expect("a count");
                let before = self.count.swap(count, Relaxed);
                assert!(count >= before, "{path} has lost changes: {frame}");
            }
            "message" => {
                let number = data["number"].as_u64().expect("a number");
                let is_next = progress
                    .number
                    .replace(number)
                    .is_none_or(|last| number == last + 1);
                assert!(
                    is_next && data["event"]["count"] == number,
                    "{path} has lost an event, or has one twice: {frame}"
                );
                self.count.store(number, Relaxed);
            }
            _ => panic!("{path} has lost changes: {frame}"),
        }
    }
}

fn field<'a>(frame: &'a str, name: &str) -> Option<&'a str> {
    frame.lines().find_map(|line| line.strip_prefix(name))
}
