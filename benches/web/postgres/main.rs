//! The routes of `node.rs`, with axum and PostgreSQL. The arguments are the address to listen on,
//! the port of the primary, and the value of `synchronous_commit`.

use std::error::Error;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use axum::{Json, Router};
use deadpool_postgres::{Client, Manager, Pool};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Json as SqlJson;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The connections of each pool.
const POOL_SIZE: usize = 16;

/// The idempotency keys since the last deletion.
static NEW_KEYS: AtomicI64 = AtomicI64::new(0);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).ok_or("no address")?;
    let port = std::env::args().nth(2).ok_or("no port")?;
    let commit = std::env::args().nth(3).ok_or("no synchronous_commit")?;
    tokio::spawn(expire_keys(pool(&port, "off")?));
    let routes = Router::new()
        .route("/player/{key}", get(player))
        .route("/player/{key}/set_profile", post(set_profile))
        .route("/player/{key}/reward", post(reward::<false>))
        .route("/player/{key}/reward_in_rust", post(reward::<true>))
        .route("/market/{key}/add", post(add))
        .route("/market/{key}/page", get(page));
    let app = Router::new()
        .route("/readyz", get(async || ()))
        .nest("/actors", routes.with_state(pool(&port, &commit)?));
    let listener = tokio::net::TcpListener::bind(address).await?;
    let listener = listener.tap_io(|stream| _ = stream.set_nodelay(true));
    Ok(axum::serve(listener, app).await?)
}

fn pool(port: &str, synchronous_commit: &str) -> Result<Pool, Box<dyn Error>> {
    let options = format!("-c synchronous_commit={synchronous_commit}");
    let config = format!("host=127.0.0.1 port={port} user=postgres options='{options}'");
    let manager = Manager::new(config.parse()?, NoTls);
    Ok(Pool::builder(manager).max_size(POOL_SIZE).build()?)
}

/// Deletes an expired idempotency key for each new one, as under a steady load. So no round pays
/// for the keys of a faster one.
async fn expire_keys(pool: Pool) {
    const DELETE: &str = "DELETE FROM replies WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM replies WHERE created_at < now() - interval '5 minutes'
        ORDER BY created_at LIMIT $1 FOR UPDATE SKIP LOCKED))";
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (client, count) = (pool.get().await, NEW_KEYS.swap(0, Relaxed));
        let client = client.expect("a connection");
        client.execute(DELETE, &[&count]).await.expect("a deletion");
    }
}

#[derive(Serialize)]
struct Player<'a> {
    points: i64,
    profile: &'a RawValue,
}

async fn player(State(pool): State<Pool>, Path(key): Path<String>) -> Result<Response, Failure> {
    const SELECT: &str = "SELECT points, profile FROM players WHERE key = $1";
    let client = pool.get().await?;
    let select = client.prepare_cached(SELECT).await?;
    let row = client.query_one(&select, &[&key]).await?;
    let points = row.get(0);
    let SqlJson(profile) = row.get(1);
    Ok(Json(Player { points, profile }).into_response())
}

#[derive(Deserialize)]
struct SetProfile {
    profile: Box<RawValue>,
}

async fn set_profile(
    State(pool): State<Pool>,
    Path(key): Path<String>,
    Json(SetProfile { profile }): Json<SetProfile>,
) -> Result<Json<()>, Failure> {
    const UPSERT: &str = "INSERT INTO players (key, profile) VALUES ($1, $2)
        ON CONFLICT (key) DO UPDATE SET profile = $2";
    let client = pool.get().await?;
    client.execute(UPSERT, &[&key, &SqlJson(profile)]).await?;
    Ok(Json(()))
}

#[derive(Deserialize)]
struct Reward {
    amount: i64,
}

/// A repeated key violates the primary key of `replies`, which rolls the write back. So a new key
/// needs no lookup.
async fn reward<const IN_RUST: bool>(
    State(pool): State<Pool>,
    Path(key): Path<String>,
    headers: HeaderMap,
    Json(Reward { amount }): Json<Reward>,
) -> Result<Json<i64>, Failure> {
    const RECORDED: &str =
        "SELECT reply FROM replies WHERE player = $1 AND idempotency_key = $2 AND amount = $3";
    let id = headers.get("idempotency-key");
    let id = id.ok_or(Failure(StatusCode::BAD_REQUEST))?.to_str()?;
    let mut client = pool.get().await?;
    NEW_KEYS.fetch_add(1, Relaxed);
    let written = match IN_RUST {
        true => reward_in_rust(&mut client, &key, id, amount).await,
        false => reward_in_sql(&client, &key, id, amount).await,
    };
    match written {
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => {
            let row = client.query_opt(RECORDED, &[&key, &id, &amount]).await?;
            let row = row.ok_or(Failure(StatusCode::UNPROCESSABLE_ENTITY))?;
            Ok(Json(row.get(0)))
        }
        written => Ok(Json(written?)),
    }
}

/// Takes one round trip.
async fn reward_in_sql(
    client: &Client,
    key: &str,
    id: &str,
    amount: i64,
) -> Result<i64, tokio_postgres::Error> {
    const WRITE: &str = "
        WITH changed AS (UPDATE players SET points = points + $3 WHERE key = $1 RETURNING points)
        INSERT INTO replies SELECT $1, $2, $3, points FROM changed RETURNING reply";
    let write = client.prepare_cached(WRITE).await?;
    let row = client.query_one(&write, &[&key, &id, &amount]).await?;
    Ok(row.get(0))
}

/// Takes four round trips, and reads only the column that it changes.
async fn reward_in_rust(
    client: &mut Client,
    key: &str,
    id: &str,
    amount: i64,
) -> Result<i64, tokio_postgres::Error> {
    const READ: &str = "SELECT points FROM players WHERE key = $1 FOR UPDATE";
    const WRITE: &str = "WITH changed AS (UPDATE players SET points = $4 WHERE key = $1)
        INSERT INTO replies VALUES ($1, $2, $3, $4)";
    let read = client.prepare_cached(READ).await?;
    let write = client.prepare_cached(WRITE).await?;
    let transaction = client.transaction().await?;
    let row = transaction.query_one(&read, &[&key]).await?;
    let points = row.get::<_, i64>(0) + amount;
    transaction
        .execute(&write, &[&key, &id, &amount, &points])
        .await?;
    transaction.commit().await?;
    Ok(points)
}

#[derive(Deserialize)]
struct Add {
    listings: Box<RawValue>,
}

async fn add(
    State(pool): State<Pool>,
    Path(key): Path<String>,
    Json(Add { listings }): Json<Add>,
) -> Result<Json<()>, Failure> {
    const INSERT: &str = "INSERT INTO listings
        SELECT $1, id, price, seller, title FROM json_populate_recordset(NULL::listings, $2)";
    let client = pool.get().await?;
    client.execute(INSERT, &[&key, &SqlJson(listings)]).await?;
    Ok(Json(()))
}

#[derive(Deserialize)]
struct Page {
    from: i64,
}

#[derive(Serialize)]
struct Listing<'a> {
    id: i64,
    price: i64,
    seller: &'a str,
    title: &'a str,
}

async fn page(
    State(pool): State<Pool>,
    Path(key): Path<String>,
    Query(Page { from }): Query<Page>,
) -> Result<Response, Failure> {
    const SELECT: &str = "SELECT id, price, seller, title FROM listings
        WHERE market = $1 AND price >= $2 ORDER BY price, id LIMIT 50";
    let client = pool.get().await?;
    let select = client.prepare_cached(SELECT).await?;
    let rows = client.query(&select, &[&key, &from]).await?;
    let listings = rows.iter().map(|row| Listing {
        id: row.get(0),
        price: row.get(1),
        seller: row.get(2),
        title: row.get(3),
    });
    Ok(Json(Vec::from_iter(listings)).into_response())
}

struct Failure(StatusCode);

impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        eprintln!("{error:?}");
        Self(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}
