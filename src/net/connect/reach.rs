//! Opens a TCP connection to a host, with Happy Eyeballs (RFC 8305).
//!
//! A host can have several addresses, and some may be unreachable, typically an IPv6 one. So the
//! next address is tried after a short delay, while the earlier attempts continue.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::host::dns;
use crate::log::unlinked::Why;
use crate::net::link::hub::Hub;
use crate::net::link::probe::is_self_connection;

/// How many addresses of one host name are tried at most.
const ADDRESSES_MAX: usize = 8;
/// The connection attempt delay: how long an address is tried before the next attempt starts.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to a node at its advertised address, or at the address where it was seen.
pub(super) async fn reach(hub: &Hub, addr: &str) -> Result<TcpStream, Why> {
    let Some(seen) = hub.seen.at(addr) else {
        return reach_there(hub, addr).await;
    };
    let there = pin!(reach_there(hub, addr));
    let later = pin!(async {
        sleep(ATTEMPT_DELAY).await;
        connect(hub, seen).await
    });
    match select(there, later).await {
        Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => Ok(stream),
        Either::Left((Err(why), _)) => connect(hub, seen).await.map_err(|_| why),
        Either::Right((Err(_), there)) => there.await,
    }
}

/// Connects to whichever address of the host answers first. Whoever answers really has this
/// address, and does not merely advertise it.
pub(super) async fn reach_there(hub: &Hub, addr: &str) -> Result<TcpStream, Why> {
    let mut found = dns::lookup(addr).await.map_err(Why::NoHost)?;
    found.truncate(ADDRESSES_MAX);
    race(hub, &interleave_families(found)).await
}

/// Interleaves the two address families, beginning with that of the first address.
fn interleave_families(found: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_first = |addr: &SocketAddr| addr.is_ipv4() == found[0].is_ipv4();
    let (mut one, mut other): (Vec<_>, Vec<_>) = found.iter().copied().partition(is_first);
    one.reverse();
    other.reverse();
    let mut turns = Vec::with_capacity(found.len());
    while !one.is_empty() || !other.is_empty() {
        turns.extend(one.pop());
        turns.extend(other.pop());
    }
    turns
}

/// Connects to whichever address answers first. The next attempt starts when the previous one has
/// failed, or after the attempt delay.
async fn race(hub: &Hub, addrs: &[SocketAddr]) -> Result<TcpStream, Why> {
    let mut left = addrs.iter();
    let mut tries = FuturesUnordered::new();
    let mut why = None;
    loop {
        if let Some(addr) = left.next() {
            tries.push(connect(hub, *addr));
        }
        let is_last = left.len() == 0;
        let ended = tokio::select! {
            ended = tries.next() => ended,
            () = sleep(ATTEMPT_DELAY), if !is_last => continue,
        };
        match ended {
            Some(Ok(stream)) => return Ok(stream),
            // The process is gone only if all addresses refuse the connection.
            Some(Err(error)) if matches!(why, None | Some(Why::NobodyListens)) => why = Some(error),
            Some(Err(_)) => {}
            None if is_last => {
                return Err(why.unwrap_or(Why::NoHost("it has no address".to_owned())));
            }
            None => {}
        }
    }
}

/// Connects to exactly that address.
pub(super) async fn connect(hub: &Hub, addr: SocketAddr) -> Result<TcpStream, Why> {
    hub.reaches(addr).await;
    let stream = TcpStream::connect(addr).await.map_err(|e| broken(&e))?;
    if is_self_connection(&stream) {
        return Err(Why::NobodyListens);
    }
    stream.set_nodelay(true).map_err(|e| broken(&e))?;
    Ok(stream)
}

/// Maps a connection error to the reason that is shown to the operator.
pub(super) fn broken(error: &io::Error) -> Why {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Why::NobodyListens,
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => Why::Broken(
            "it was closed there: the node may be stopping, or have too many".to_owned(),
        ),
        _ => Why::Broken(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_families_take_turns() {
        let addrs = |texts: &[&str]| Vec::from_iter(texts.iter().map(|a| a.parse().unwrap()));
        let found = addrs(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1"]);
        let turns = addrs(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "[::3]:1"]);
        assert_eq!(interleave_families(found), turns);
        assert_eq!(interleave_families(Vec::new()), []);
    }
}
