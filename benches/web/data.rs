//! Fills a system with players and listings, and checks what it has made of the writes.

use std::ops::RangeInclusive;

use serde_json::{Value, json};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::load::PLAYERS;
use statekeeper_harness::http::Request;

use super::servers::Servers;

pub(crate) const LISTINGS: usize = 100_000;
pub(crate) const PAGE_ROWS: usize = 50;
/// How many listings one request adds.
const BATCH: usize = 1_000;

/// Creates the players through all servers in turn, so that each node owns a third.
pub(crate) fn fill(servers: &Servers) -> Res<()> {
    for number in 0..PLAYERS {
        let request = Request::new(&format!("POST /actors/player/{number}/set_profile"));
        let body = json!({"profile": profile(number)}).to_string();
        send(servers, number, &request.json(&body))?;
    }
    for first in (0..LISTINGS).step_by(BATCH) {
        let body = json!({"listings": Value::from_iter((first..first + BATCH).map(listing))});
        let request = Request::new("POST /actors/market/all/add");
        send(servers, 0, &request.json(&body.to_string()))?;
    }
    let mut listings = Vec::from_iter((0..LISTINGS).map(listing));
    listings.sort_by_cached_key(|listing| listing["price"].as_u64());
    let request = Request::new("GET /actors/market/all/page?from=500");
    match send(servers, 1, &request)? {
        page if page == json!(listings[500..][..PAGE_ROWS]) => Ok(()),
        page => Err(format!("a wrong page: {page}").into()),
    }
}

/// Fails unless all profiles are unchanged, and the sum of the points is within `expected`.
pub(crate) fn check_points(servers: &Servers, expected: RangeInclusive<u64>) -> Res<()> {
    let each = (0..PLAYERS).map(|number| points(servers, number));
    match each.sum::<Res<u64>>()? {
        sum if expected.contains(&sum) => Ok(()),
        sum => Err(format!("the players have {sum} points instead of {expected:?}").into()),
    }
}

/// Sends one write to each server, with the same idempotency key. Fails unless it is applied once,
/// and all get its reply. `path` has `%d` for the player.
pub(crate) fn check_repeat(servers: &Servers, path: &str) -> Res<()> {
    let request = Request::new(&format!("POST {}", path.replace("%d", "0")));
    let request = request.header("idempotency-key", path);
    let request = request.json(r#"{"amount":1}"#);
    let expected = points(servers, 0)? + 1;
    for server in 0..servers.addresses.len() {
        if send(servers, server, &request)? != expected || points(servers, 0)? != expected {
            return Err(format!("{path} has not applied a repeated key once").into());
        }
    }
    Ok(())
}

fn points(servers: &Servers, number: usize) -> Res<u64> {
    let request = Request::new(&format!("GET /actors/player/{number}"));
    let player = send(servers, number, &request)?;
    let points = player["points"].as_u64();
    let points = points.filter(|_| player["profile"] == profile(number));
    Ok(points.ok_or_else(|| format!("a wrong player {number}: {player}"))?)
}

fn send(servers: &Servers, turn: usize, request: &Request) -> Res<Value> {
    let mut response = request.send(servers.addresses[turn % servers.addresses.len()])?;
    match response.status {
        200 => Ok(response.json()?),
        status => Err(format!("{}: {status} {}", request.target, response.text()?).into()),
    }
}

/// With it, a state has 2.6 KB as JSON, and 1.9 KB as MessagePack.
fn profile(number: usize) -> Value {
    let scattered = |salt: usize| (number * 31 + salt) * 2_654_435_761 % 10_000_000;
    let item = |slot: usize| {
        let kind = ["Iron sword", "Healing potion", "Oak shield", "Map"][scattered(slot) % 4];
        json!({
            "id": scattered(slot),
            "name": format!("{kind} of level {}", scattered(slot) % 97),
            "count": scattered(slot) % 23,
            "acquired_at": 1_750_000_000 + scattered(slot + 1),
        })
    };
    json!({
        "name": format!("Player {number}"),
        "email": format!("player{number}@example.com"),
        "joined_at": 1_700_000_000 + scattered(0),
        "settings": {"music": true, "newsletter": false, "public_profile": true},
        "friends": Value::from_iter((0..20).map(|n| format!("player{}", scattered(n) % PLAYERS))),
        "inventory": Value::from_iter((0..26).map(item)),
    })
}

/// A row of about 100 bytes. Each price below [`LISTINGS`] occurs once, in a scattered order.
fn listing(id: usize) -> Value {
    json!({
        "id": id,
        "price": id * 7_919 % LISTINGS,
        "seller": format!("player{}", id % PLAYERS),
        "title": format!("Iron sword number {id}, hardly used, with its sheath"),
    })
}
