//! The rooms in a browser, over a WebSocket.

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{Html, Response};
use axum::routing::get;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::json;
use statekeeper::{BoxError, HistoryError, Node, Position};

use super::rooms::{Line, Room, RoomClient};
use super::services::{Analytics, Reporting};

/// The prefix of a node name that ends with the node's HTTP port.
pub(crate) const NAME: &str = "chat";

/// How many lines a browser gets at first, and in each page of the history.
const LINES: usize = 200;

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

type Problem = (StatusCode, String);

fn problem(error: impl Into<HistoryError>) -> Problem {
    let error = error.into();
    let status = match &error {
        HistoryError::Call(error) => StatusCode::from_u16(error.http_status()).ok(),
        _ => None,
    };
    (status.unwrap_or(StatusCode::GONE), format!("{error}\n"))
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
    line: Line,
}

#[derive(Deserialize)]
struct At {
    at: Option<Position>,
}

async fn talk(
    State(node): State<Node>,
    Path(room): Path<String>,
    Query(At { at }): Query<At>,
    socket: WebSocketUpgrade,
) -> Response {
    // After an error the browser reconnects, perhaps to another node, and resends its unconfirmed
    // lines.
    socket.on_upgrade(async move |socket| _ = converse(node.actor::<Room>(&room), at, socket).await)
}

/// Forwards the browser's lines to the room, and the room's lines after `seen` to the browser.
async fn converse(
    room: RoomClient,
    seen: Option<Position>,
    mut socket: WebSocket,
) -> Result<(), BoxError> {
    let mut lines = room.events().stream(match seen {
        Some(position) => position,
        None => room.events().last(LINES).await?.start,
    });
    loop {
        let reply = tokio::select! {
            message = socket.recv() => {
                let Message::Text(text) = message.ok_or("the browser has left")?? else {
                    continue;
                };
                // A line that is resent has the same id, and so is posted once.
                let Said { id, line } = serde_json::from_str(&text)?;
                let posted = room.say(line).with_id(id).await?;
                json!({ "done": id, "refused": posted.err() })
            }
            event = lines.next() => match event.ok_or("the node is leaving")? {
                Ok(event) => json!({ "at": event.position, "line": event.value }),
                Err(HistoryError::Call(error)) => return Err(error.into()),
                // The browser's lines no longer join the history.
                Err(_) => json!({ "reset": true }),
            },
        };
        socket.send(reply.to_string().into()).await?;
    }
}

/// A page of a room's history.
async fn history(
    State(node): State<Node>,
    Path(room): Path<String>,
    Query(At { at }): Query<At>,
) -> Result<Html<String>, Problem> {
    let events = node.actor::<Room>(&room).events();
    let lines = match at {
        Some(position) => events.until(position, LINES).await.map_err(problem)?,
        None => events.last(LINES).await.map_err(problem)?,
    };
    let mut list = format!("<p><a href=?at={}>earlier lines</a><ul>", lines.start);
    for Line { name, text } in lines.events.into_iter().map(|it| it.value) {
        list += &item(&name, &text);
    }
    Ok(Html(page(&(list + "</ul>"))))
}

fn item(name: &str, text: &str) -> String {
    format!(
        "<li><b>{}</b> <span>{}</span>",
        escaped(name),
        escaped(text)
    )
}

/// The page that shows who talks when, and the anomalies.
async fn reports(State(node): State<Node>) -> Result<Html<String>, Problem> {
    let anomalies = node.actor::<Reporting>("all").anomalies().await;
    let names = node.actor::<Analytics>("all").hours().await;
    let mut content = "<h2>Unusual</h2><ul>".to_owned();
    for anomaly in anomalies.map_err(problem)? {
        content += &format!("<li>{}", escaped(&anomaly));
    }
    content += "</ul><h2>Who talks when</h2><ul>";
    for (name, hours) in names.map_err(problem)? {
        let hours = Vec::from_iter(hours.iter().map(|(at, lines)| format!("{at}:00 {lines}")));
        content += &item(&name, &hours.join(", "));
    }
    Ok(Html(page(&(content + "</ul>"))))
}
