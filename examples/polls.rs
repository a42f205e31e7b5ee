//! Polls over HTTP: errors as status codes, idempotent retries and live results. See
//! `docs/integrate/routes.md`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response, Result};
use axum::routing::{get, post};
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use statekeeper::app::{self, App};
use statekeeper::http::IdempotencyKey;
use statekeeper::{Context, Node, Reply};

/// A poll ends a day after its last vote.
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// How long a request waits for the cluster.
const TIMEOUT: Duration = Duration::from_secs(10);

type Votes = BTreeMap<String, u64>;

#[derive(Default, Serialize, Deserialize)]
struct Poll(Votes);

#[derive(Serialize, Deserialize)]
enum PollError {
    NoSuchPoll,
    NoSuchChoice,
}

impl statekeeper::Refusal for PollError {}

#[statekeeper::actor(name = "poll")]
impl Poll {
    fn vote(&mut self, cx: &Context<Self>, choice: String) -> Reply<u64, PollError> {
        if choice != "yes" && choice != "no" {
            return Err(PollError::NoSuchChoice.into());
        }
        if cx.timer("end").is_due() {
            self.0.clear(); // this call has overtaken the timer
        }
        cx.timer("end").after(DAY, cx.me().end())?;
        let count = self.0.entry(choice).or_default();
        *count += 1;
        Ok(*count)
    }

    fn votes(&self, cx: &Context<Self>) -> Result<&Votes, PollError> {
        let is_open = !self.0.is_empty() && !cx.timer("end").is_due();
        is_open.then_some(&self.0).ok_or(PollError::NoSuchPoll)
    }

    fn end(&mut self, cx: &Context<Self>) {
        cx.delete();
    }
}

impl IntoResponse for PollError {
    fn into_response(self) -> Response {
        let reason = match self {
            Self::NoSuchPoll => (StatusCode::NOT_FOUND, "nobody has voted here\n"),
            Self::NoSuchChoice => (StatusCode::UNPROCESSABLE_ENTITY, "vote yes or no\n"),
        };
        reason.into_response()
    }
}

async fn vote(
    State(node): State<Node>,
    Path((name, choice)): Path<(String, String)>,
    key: IdempotencyKey,
) -> Result<String> {
    let poll = node.actor::<Poll>(&name).retry_for(TIMEOUT);
    let count = poll.vote(choice).with_id(key.id("vote")).await??;
    Ok(format!("{count}\n"))
}

async fn show(State(node): State<Node>, Path(name): Path<String>) -> Result<String> {
    let votes = node.actor::<Poll>(&name).votes().await??;
    Ok(format!("{votes:?}\n"))
}

async fn live(State(node): State<Node>, Path(name): Path<String>) -> impl IntoResponse {
    let answers = node.actor::<Poll>(&name).votes().follow();
    let texts = answers.map_ok(|votes| format!("{:?}", votes.unwrap_or_default()));
    let events = Sse::new(texts.map_ok(|text| Event::default().data(text)));
    let unbuffered = [("x-accel-buffering", "no")]; // or nginx would hold the events back
    (unbuffered, events.keep_alive(KeepAlive::new()))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Wanted {
    prefix: String,
    after: String,
}

async fn list(State(node): State<Node>, Query(wanted): Query<Wanted>) -> Result<String> {
    let names = node.keys_with_prefix::<Poll>(&wanted.prefix);
    let page = names.page(&wanted.after, 100).await?;
    Ok(page.into_iter().map(|name| name + "\n").collect())
}

fn routes(node: Node) -> Router {
    Router::new()
        .route("/", get(list))
        .route("/polls/{name}", get(show))
        .route("/polls/{name}/live", get(live))
        .route("/polls/{name}/votes/{choice}", post(vote))
        .with_state(node)
}

fn main() -> ExitCode {
    app::main(async |options| Ok(App::new(options).register(Poll::actor()).routes(routes)))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use statekeeper::app::HttpServer;
    use statekeeper::{BoxError, Stopped, testing};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinHandle;

    use super::*;

    type Res<T = ()> = Result<T, BoxError>;

    async fn start() -> Res<(Node, SocketAddr, JoinHandle<Stopped>)> {
        let node = testing::solo().register(Poll::actor()).start().await?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        Ok((
            node.clone(),
            listener.local_addr()?,
            tokio::spawn(HttpServer::new(listener).serve(routes(node.clone()), node.stopped())),
        ))
    }

    async fn send(to: SocketAddr, request: &str, id: u8) -> Res<BufReader<TcpStream>> {
        let mut socket = TcpStream::connect(to).await?;
        let request =
            format!("{request} HTTP/1.1\r\nconnection: close\r\nidempotency-key: {id}\r\n\r\n");
        socket.write_all(request.as_bytes()).await?;
        Ok(BufReader::new(socket))
    }

    #[tokio::test]
    async fn a_vote_counts_once_and_each_problem_has_its_status() -> Res {
        let (_node, addr, _) = start().await?;
        for (request, id, status, body) in [
            ("POST /polls/tea/votes/yes", 1, "200", "1"),
            ("POST /polls/tea/votes/yes", 1, "200", "1"),
            ("POST /polls/tea/votes/yes", 2, "200", "2"),
            ("POST /polls/tax/votes/perhaps", 3, "422", "vote yes or no"),
            ("GET /polls/tax", 0, "404", "nobody has voted here"),
            (
                "GET /polls/%0A",
                0,
                "400",
                r#"{"title":"Bad Request","status":400,"code":"bad_request","detail":"bad name: it has control characters; leave them out","outcome":"not_done"}"#,
            ),
            ("GET /?prefix=t", 0, "200", "tea"),
        ] {
            let mut answer = String::new();
            let mut socket = send(addr, request, id).await?;
            tokio::time::timeout(12 * TIMEOUT, socket.read_to_string(&mut answer)).await??;
            let (head, remainder) = answer.split_once("\r\n\r\n").ok_or("no head")?;
            assert_eq!(
                (&head[9..12], remainder.trim()),
                (status, body),
                "{request}"
            );
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_live_list_tells_of_a_vote_and_does_not_hold_up_the_stop() -> Res {
        tokio::time::timeout(12 * TIMEOUT, follow_a_vote_and_stop()).await?
    }

    async fn follow_a_vote_and_stop() -> Res {
        let (node, addr, served) = start().await?;
        let mut live = send(addr, "GET /polls/tea/live", 0).await?.lines();
        while live.next_line().await?.ok_or("no list")? != "data: {}" {}
        let _voter = send(addr, "POST /polls/tea/votes/no", 1).await?;
        while live.next_line().await?.ok_or("no vote")? != r#"data: {"no": 1}"# {}
        node.leave().await?;
        // The last chunk.
        while live.next_line().await?.ok_or("it was cut off")? != "0" {}
        assert_eq!(served.await?, Stopped::Left(Ok(())));
        Ok(())
    }
}
