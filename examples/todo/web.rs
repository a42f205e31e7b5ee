//! The lists over HTTP: an API, and an HTML page.

use std::fmt::Write;
use std::time::Duration;

use axum::Router;
use axum::extract::{Form, Query, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use jiff::civil::Date;
use serde::Deserialize;
use statekeeper::{CallError, Node};

use crate::list::{Entry, List, ListClient, Refusal};

/// How long a change is retried.
const RETRY_FOR: Duration = Duration::from_secs(10);

pub(crate) fn routes(node: Node) -> Router {
    Router::new()
        .route("/", get(page).post(submitted))
        .route("/add_entry", post(add))
        .route("/entries", get(entries))
        .route("/change_entry", post(change))
        .route("/delete_entry", post(delete))
        .with_state(node)
}

/// The parameters of a request. All are strings, so that an error can say what is wrong with one.
#[derive(Deserialize, Default)]
struct Asked {
    #[serde(default)]
    list: String,
    #[serde(default)]
    id: String,
    #[serde(default)]
    date: String,
    #[serde(default)]
    title: String,
}

/// An error response.
struct Problem(StatusCode, String);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Self(status, reason) = self;
        (status, format!("{reason}\n")).into_response()
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let status = StatusCode::from_u16(error.http_status()).expect("it is a status");
        Self(status, error.to_string())
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::BadTitle => Asked::bad("an entry needs a title, of 1,000 bytes at most"),
            Refusal::Full => Asked::bad("the list is full; delete something"),
            Refusal::NoSuchEntry => Self(StatusCode::NOT_FOUND, "there is no such entry".into()),
        }
    }
}

impl Asked {
    fn bad(reason: &str) -> Problem {
        Problem(StatusCode::BAD_REQUEST, reason.to_owned())
    }

    fn list(&self, node: &Node) -> Result<ListClient, Problem> {
        match self.list.trim() {
            "" => Err(Self::bad("which list? For example list=bob")),
            list => Ok(node.actor::<List>(list)),
        }
    }

    fn id(&self) -> Result<u64, Problem> {
        let id = self.id.parse();
        id.map_err(|_| Self::bad("which entry? For example id=1"))
    }

    fn date(&self) -> Result<Date, Problem> {
        let date = self.date.parse();
        date.map_err(|_| Self::bad("the date is year-month-day, for example date=2026-12-19"))
    }

    fn entry(&self) -> Result<Entry, Problem> {
        Ok(Entry {
            date: self.date()?,
            title: self.title.clone(),
        })
    }
}

async fn add(State(node): State<Node>, Query(asked): Query<Asked>) -> Result<String, Problem> {
    let (entry, list) = (asked.entry()?, asked.list(&node)?.retry_for(RETRY_FOR));
    let id = list.add(entry).await??;
    Ok(format!("{id}\n"))
}

async fn entries(State(node): State<Node>, Query(asked): Query<Asked>) -> Result<String, Problem> {
    let date = match asked.date.is_empty() {
        true => None,
        false => Some(asked.date()?),
    };
    let entries = asked.list(&node)?.entries(date).await?;
    let mut text = String::new();
    for (id, Entry { date, title }) in entries {
        let _ = writeln!(text, "{id} {date} {title}");
    }
    Ok(text)
}

async fn change(State(node): State<Node>, Query(asked): Query<Asked>) -> Result<String, Problem> {
    let (id, entry) = (asked.id()?, asked.entry()?);
    let list = asked.list(&node)?.retry_for(RETRY_FOR);
    list.change(id, entry).await??;
    Ok("changed\n".to_owned())
}

async fn delete(State(node): State<Node>, Query(asked): Query<Asked>) -> Result<String, Problem> {
    let (id, list) = (asked.id()?, asked.list(&node)?.retry_for(RETRY_FOR));
    list.remove(id).await??;
    Ok("deleted\n".to_owned())
}

/// Handles a submitted form: a new entry, or the number of one that is done.
async fn submitted(
    State(node): State<Node>,
    Form(asked): Form<Asked>,
) -> Result<Redirect, Problem> {
    let list = asked.list.clone();
    match asked.id.is_empty() {
        true => add(State(node), Query(asked)).await?,
        false => delete(State(node), Query(asked)).await?,
    };
    let list: String = form_urlencoded(&list);
    Ok(Redirect::to(&format!("/?list={list}")))
}

fn form_urlencoded(text: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    text.replace('>', "&gt;").replace('"', "&quot;")
}

const HEAD: &str = include_str!("../head.html");

/// The HTML page. It needs no script.
async fn page(
    State(node): State<Node>,
    Query(asked): Query<Asked>,
) -> Result<Html<String>, Problem> {
    let list = escaped(asked.list.trim());
    let mut page = HEAD.replace("TITLE", "To do") + "<main><h1>To do</h1>";
    if list.is_empty() {
        page.push_str(
            "<form><label>Whose list? <input name=list required autofocus></label><button>Open</button></form></main>",
        );
        return Ok(Html(page));
    }
    let entries = asked.list(&node)?.entries(None).await?;
    let today = jiff::ZonedDateTime::now().date();
    let _ = write!(
        page,
        "<p><b>{list}</b> · <a href=/>another list</a></p>\
         <form method=post><input type=hidden name=list value=\"{list}\">\
         <label>Date <input type=date name=date value={today} required></label>\
         <label class=wide>What <input name=title required autofocus maxlength=200></label><button>Add</button></form>"
    );
    if entries.is_empty() {
        page.push_str("<p>Nothing to do.</p>");
    }
    page.push_str("<ul>");
    for (id, Entry { date, title }) in entries {
        let title = escaped(&title);
        let _ = write!(
            page,
            "<li><time>{date}</time> <span>{title}</span><form method=post>\
             <input type=hidden name=list value=\"{list}\"><input type=hidden name=id value={id}>\
             <button aria-label=\"Done: {title}\">Done</button></form></li>"
        );
    }
    page.push_str("</ul></main>");
    Ok(Html(page))
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt;

    use super::*;

    /// Sends a request to the routes of a solo node.
    async fn ask(node: &Node, method: &str, uri: &str) -> (StatusCode, String) {
        let request = Request::builder().method(method).uri(uri);
        let request = request.body(Body::empty()).expect("a request");
        let response = routes(node.clone())
            .oneshot(request)
            .await
            .expect("an answer");
        let status = response.status();
        let body = to_bytes(response.into_body(), 100_000)
            .await
            .expect("a body");
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    async fn start() -> Node {
        let builder = statekeeper::testing::solo().register(List::actor());
        builder.start().await.expect("a node")
    }

    #[tokio::test]
    async fn what_was_added_is_found_changed_and_deleted() {
        let node = start().await;
        let post = async |uri: &str| ask(&node, "POST", uri).await;
        let entries = async |uri: &str| ask(&node, "GET", uri).await.1;
        for (title, id) in [("Dentist", "1\n"), ("Milk%20%3C3", "2\n")] {
            let added = post(&format!(
                "/add_entry?list=bob&date=2026-12-19&title={title}"
            ))
            .await;
            assert_eq!(added, (StatusCode::OK, id.to_owned()));
        }
        let all = "1 2026-12-19 Dentist\n2 2026-12-19 Milk <3\n";
        assert_eq!(entries("/entries?list=bob&date=2026-12-19").await, all);
        assert_eq!(entries("/entries?list=bob&date=2026-12-20").await, "");
        let changed = post("/change_entry?list=bob&id=1&date=2026-12-20&title=Doctor").await;
        assert_eq!(changed.1, "changed\n");
        assert_eq!(post("/delete_entry?list=bob&id=2").await.1, "deleted\n");
        assert_eq!(
            post("/delete_entry?list=bob&id=2").await.0,
            StatusCode::NOT_FOUND
        );
        assert_eq!(entries("/entries?list=bob").await, "1 2026-12-20 Doctor\n");
        assert!(entries("/?list=bob").await.contains("<span>Doctor</span>"));
    }

    #[tokio::test]
    async fn a_bad_request_hears_what_is_wrong() {
        let node = start().await;
        for (uri, reason) in [
            (
                "/add_entry?list=bob&date=19.12.2026&title=x",
                "year-month-day",
            ),
            (
                "/add_entry?list=bob&date=2026-02-30&title=x",
                "year-month-day",
            ),
            ("/add_entry?list=bob&date=2026-12-19", "needs a title"),
            ("/add_entry?date=2026-12-19&title=x", "which list?"),
            ("/delete_entry?list=bob&id=x", "which entry?"),
        ] {
            let (status, text) = ask(&node, "POST", uri).await;
            assert_eq!(status, StatusCode::BAD_REQUEST, "{uri}");
            assert!(text.contains(reason), "{text}");
        }
    }

    #[tokio::test]
    async fn a_node_that_cannot_answer_says_why_and_when_to_ask_again() {
        let node = start().await;
        node.leave().await.expect("it leaves");
        let (status, text) = ask(&node, "GET", "/entries?list=bob").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(text.contains("leaving"), "{text}");
    }
}
