//! The pages of the shop. They need no script.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Form, Path, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use futures_util::StreamExt;
use serde::Deserialize;
use statekeeper::{CallError, Node};

use super::store::{Item, Refusal, STORE, Store, StoreClient};

/// How long an item is cached.
const CACHE_TTL: Duration = Duration::from_secs(2);
/// How long an order is retried.
const RETRY_FOR: Duration = Duration::from_secs(30);

/// A frontend's cache. It can be lost at any time.
#[derive(Default)]
struct Cache {
    /// All items, as of the last change that this frontend has seen.
    all: Option<BTreeMap<u32, Item>>,
    /// Single items, and when they were fetched.
    shown: BTreeMap<u32, (Instant, Item)>,
}

#[derive(Clone)]
struct Shop {
    /// The node runs as long as a handle to it exists.
    node: Node,
    cache: Arc<Mutex<Cache>>,
}

impl Shop {
    fn store(&self) -> StoreClient {
        self.node.actor::<Store>(STORE)
    }

    fn cache<T>(&self, change: impl FnOnce(&mut Cache) -> T) -> T {
        change(&mut self.cache.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

pub(crate) fn routes(node: Node) -> Router {
    let shop = Shop {
        node,
        cache: Arc::default(),
    };
    tokio::spawn(follow(shop.clone()));
    Router::new()
        .route("/", get(|| async { Redirect::to("/item/all") }))
        .route("/item/all", get(all))
        .route("/item/show/{id}", get(show))
        .route("/item/buy/{id}", post(buy))
        .with_state(shop)
}

/// Keeps the list of items up to date.
async fn follow(shop: Shop) {
    let mut lists = shop.store().all().follow();
    while let Some(items) = lists.next().await {
        shop.cache(|cache| cache.all = items.ok());
    }
}

/// An error response.
struct Problem(StatusCode, String);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Self(status, reason) = self;
        let page = Html(page(&format!(
            "<p>{reason}</p><p><a href=/item/all>All items</a></p>"
        )));
        (status, page).into_response()
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let reason = match error {
            CallError::NotHosted | CallError::OtherRelease | CallError::Alone => {
                "waiting for a backend".to_owned()
            }
            _ => error.to_string(),
        };
        let status = StatusCode::from_u16(error.http_status()).expect("it is a status");
        Self(status, reason)
    }
}

const HEAD: &str = include_str!("../head.html");

fn page(content: &str) -> String {
    let head = HEAD.replace("TITLE", "The shop");
    format!("{head}<main><h1><a href=/item/all>The shop</a></h1>{content}</main>")
}

fn price(cents: u32) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

async fn all(State(shop): State<Shop>) -> Result<Html<String>, Problem> {
    let items = match shop.cache(|cache| cache.all.clone()) {
        Some(items) => items,
        None => shop.store().all().await?,
    };
    let mut list = "<ul>".to_owned();
    for (id, Item { name, cents, left }) in items {
        let price = price(cents);
        let _ = write!(
            list,
            "<li><a href=/item/show/{id}>{name}</a><b>{price}</b><small>{left} left</small></li>"
        );
    }
    Ok(Html(page(&(list + "</ul>"))))
}

async fn show(State(shop): State<Shop>, Path(id): Path<u32>) -> Result<Html<String>, Problem> {
    let is_fresh = |(asked, _): &&(Instant, Item)| asked.elapsed() < CACHE_TTL;
    let known = shop.cache(|cache| Some(cache.shown.get(&id).filter(is_fresh)?.1.clone()));
    let item = match known {
        Some(item) => item,
        None => {
            let found = shop.store().show(id).await?;
            let item = found.ok_or_else(no_such_item)?;
            shop.cache(|cache| cache.shown.insert(id, (Instant::now(), item.clone())));
            item
        }
    };
    let Item { name, cents, left } = item;
    // The order number is in the form, so submitting the form twice buys once.
    let order: u64 = rand::random();
    Ok(Html(page(&format!(
        "<h2>{name}</h2><p>{} · {left} left</p>\
         <form method=post action=/item/buy/{id}><input type=hidden name=order value={order}><button>Buy</button></form>",
        price(cents)
    ))))
}

fn no_such_item() -> Problem {
    Problem(StatusCode::NOT_FOUND, "there is no such item".to_owned())
}

#[derive(Deserialize)]
struct Order {
    order: u64,
}

async fn buy(
    State(shop): State<Shop>,
    Path(item): Path<u32>,
    Form(Order { order }): Form<Order>,
) -> Result<Html<String>, Problem> {
    let store = shop.store().retry_for(RETRY_FOR);
    let bought = store.buy(item, order).await?;
    shop.cache(|cache| cache.shown.remove(&item));
    match bought {
        Ok(()) => Ok(Html(page(
            "<p>Thank you! It is yours.</p><p><a href=/item/all>All items</a></p>",
        ))),
        Err(Refusal::SoldOut) => Err(Problem(StatusCode::CONFLICT, "sold out, sorry".to_owned())),
        Err(Refusal::NoSuchItem) => Err(no_such_item()),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt;

    use super::*;

    async fn ask(shop: &Router, method: &str, uri: &str, form: &str) -> (StatusCode, String) {
        let request = Request::builder().method(method).uri(uri);
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        let request = request
            .body(Body::from(form.to_owned()))
            .expect("a request");
        let response = shop.clone().oneshot(request).await.expect("an answer");
        let status = response.status();
        let body = to_bytes(response.into_body(), 100_000)
            .await
            .expect("a body");
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn an_order_buys_once_and_nobody_gets_what_is_sold_out() {
        let node = statekeeper::testing::solo()
            .register(Store::actor())
            .start();
        let shop = routes(node.await.expect("a node"));
        for _ in 0..3 {
            let (status, page) = ask(&shop, "POST", "/item/buy/3", "order=7").await;
            assert_eq!(status, StatusCode::OK, "{page}");
        }
        let (status, page) = ask(&shop, "POST", "/item/buy/3", "order=8").await;
        assert_eq!(status, StatusCode::CONFLICT, "{page}");
        while !ask(&shop, "GET", "/item/all", "")
            .await
            .1
            .contains("<small>0 left")
        {
            tokio::task::yield_now().await;
        }
        assert!(
            ask(&shop, "GET", "/item/show/1", "")
                .await
                .1
                .contains("8.90 · 500 left")
        );
        assert_eq!(
            ask(&shop, "GET", "/item/show/9", "").await.0,
            StatusCode::NOT_FOUND
        );
    }

    #[tokio::test]
    async fn a_frontend_without_a_backend_says_that_it_waits() {
        let frontend = Node::builder("frontend")
            .no_disk()
            .solo()
            .start()
            .await
            .expect("a node");
        let (status, page) = ask(&routes(frontend), "GET", "/item/all", "").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(page.contains("waiting for a backend"), "{page}");
    }
}
