//! The rooms in a browser, over a WebSocket.

use std::fmt::Write;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use serde::Deserialize;
use statekeeper::{BoxError, CallError, Node, Version};

use super::rooms::{Call, Room};
use super::services::{Analytics, Database, Reporting, Stored, Talk};

/// The prefix of a node name that ends with the node's HTTP port.
pub(crate) const NAME: &str = "chat";

const HEAD: &str = include_str!("../head.html");
const ROOM: &str = include_str!("room.html");

pub(crate) fn routes(node: Node) -> Router {
    Router::new()
        .route("/", get(|| async { Html(page("<form action=/room method=get><label>Which room? <input name=name required autofocus></label><button>Enter</button></form>")) }))
        .route("/room", get(room))
        .route("/talk/{room}", get(talk))
        .route("/history/{room}", get(history))
        .route("/reports", get(reports))
        .with_state(node)
}

fn page(content: &str) -> String {
    let head = HEAD.replace("TITLE", "Chat");
    format!("{head}<main><h1><a href=/>Chat</a></h1>{content}</main>")
}

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

struct Problem(CallError);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status =
            axum::http::StatusCode::from_u16(self.0.http_status()).expect("it is a status");
        let retry = (status == 503).then_some([("retry-after", "1")]);
        (status, retry, format!("{}\n", self.0)).into_response()
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        Self(error)
    }
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// The page of a room. It has the ports of all nodes, and reconnects to another node if its own is
/// lost.
async fn room(State(node): State<Node>, Query(Named { name }): Query<Named>) -> Html<String> {
    let members = node.view().members;
    let ports = members
        .iter()
        .filter_map(|name| name.short().strip_prefix(NAME)?.parse().ok());
    let ports: Vec<u16> = ports.collect();
    let room = ROOM.replace("PORTS", &format!("{ports:?}"));
    Html(page(&room.replace("ROOM", &escaped(&name))))
}

/// A line, as a browser sends it.
#[derive(Deserialize)]
struct Said {
    id: u64,
    name: String,
    text: String,
}

#[derive(Deserialize)]
struct Seen {
    after: u64,
}

async fn talk(
    State(node): State<Node>,
    Path(room): Path<String>,
    Query(Seen { after }): Query<Seen>,
    socket: WebSocketUpgrade,
) -> Response {
    socket.on_upgrade(async move |mut socket| {
        // After an error the browser reconnects, perhaps to another node, and resends its
        // unconfirmed lines.
        let _ = converse(&node, &room, after, &mut socket).await;
    })
}

/// Forwards the browser's lines to the room, and the room's new lines to the browser.
async fn converse(
    node: &Node,
    room: &str,
    mut last: u64,
    socket: &mut WebSocket,
) -> Result<(), BoxError> {
    let (room, mut seen) = (node.server::<Room>(room), Version::default());
    loop {
        tokio::select! {
            message = socket.recv() => {
                let Some(message) = message else {
                    return Ok(());
                };
                let Message::Text(text) = message? else {
                    continue;
                };
                let Said { id, name, text } = serde_json::from_str(&text)?;
                // A refused line is confirmed too: the browser must not resend it.
                let refused = room.call(|to| Call::Say { id, name, text, to }).await?.err();
                socket.send(serde_json::json!({ "done": id, "refused": refused }).to_string().into()).await?;
            }
            changed = room.changed(&mut seen) => {
                changed?;
                for line in room.call(|to| Call::After(last, to)).await? {
                    last = line.number;
                    socket.send(serde_json::to_string(&line)?.into()).await?;
                }
            }
        }
    }
}

/// The history of a room.
async fn history(
    State(node): State<Node>,
    Path(room): Path<String>,
) -> Result<Html<String>, Problem> {
    let lines = node.server::<Database>(&room).call(Stored::All).await?;
    let mut list = "<ol>".to_owned();
    for line in lines {
        let _ = write!(
            list,
            "<li><b>{}</b> <span>{}</span></li>",
            escaped(&line.name),
            escaped(&line.text)
        );
    }
    Ok(Html(page(&(list + "</ol>"))))
}

/// The page that shows who talks when, and the anomalies.
async fn reports(State(node): State<Node>) -> Result<Html<String>, Problem> {
    let mut content = "<h2>Unusual</h2><ul>".to_owned();
    for anomaly in node.server::<Reporting>("all").call(Talk::Show).await? {
        let _ = write!(content, "<li>{}</li>", escaped(&anomaly));
    }
    content.push_str("</ul><h2>Who talks when</h2><ul>");
    for (name, hours) in node.server::<Analytics>("all").call(Talk::Show).await? {
        let hours = hours
            .iter()
            .map(|(hour, lines)| format!("{hour}:00 {lines}"));
        let hours: Vec<String> = hours.collect();
        let _ = write!(
            content,
            "<li><b>{}</b> <span>{}</span></li>",
            escaped(&name),
            hours.join(", ")
        );
    }
    Ok(Html(page(&(content + "</ul>"))))
}
