//! Resolves host names, with at most one lookup in progress for each name.
//!
//! The system's resolver blocks a thread, and a timeout cannot cancel it. If each retry started a
//! lookup, a slow name server would exhaust the process's threads. So a caller joins the lookup in
//! progress (single flight). Results are not cached.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::thread;

use tokio::sync::watch;

use super::names::parse_host;
use crate::util::sync::lock;

/// The limit on concurrent lookups. A further one fails at once.
const LOOKUPS_MAX: usize = 256;

/// The addresses of a host, or the resolver's error.
type Resolved = Result<Vec<SocketAddr>, String>;

/// The lookups in progress, by host.
static LOOKUPS: Mutex<BTreeMap<String, watch::Receiver<Option<Resolved>>>> =
    Mutex::new(BTreeMap::new());

/// Resolves `HOST:PORT`. This takes as long as the resolver does, and is cancel safe.
///
/// # Errors
/// Why the host has no address.
pub(crate) async fn lookup(addr: &str) -> Resolved {
    if let Ok(addr) = addr.parse() {
        return Ok(vec![addr]);
    }
    let (host, port) = parse_host(addr)?;
    let mut lookup = join_or_start(host)?;
    let found = lookup.wait_for(Option::is_some).await;
    let found = found.ok().and_then(|found| found.clone());
    let mut addrs = found.ok_or("the lookup has ended without a result")??;
    for addr in &mut addrs {
        addr.set_port(port.unwrap_or(0));
    }
    Ok(addrs)
}

fn join_or_start(host: String) -> Result<watch::Receiver<Option<Resolved>>, String> {
    let mut lookups = lock(&LOOKUPS);
    if let Some(lookup) = lookups.get(&host) {
        return Ok(lookup.clone());
    }
    if lookups.len() >= LOOKUPS_MAX {
        return Err(format!("{LOOKUPS_MAX} other lookups have no answer yet"));
    }
    let ((done, lookup), name) = (watch::channel(None), host.clone());
    // Not a thread of the runtime, whose shutdown would wait for the resolver.
    let started = thread::Builder::new()
        .name("dns".to_owned())
        .spawn(move || {
            let found = (name.as_str(), 0).to_socket_addrs();
            lock(&LOOKUPS).remove(&name);
            done.send_replace(Some(found.map(Vec::from_iter).map_err(|it| it.to_string())));
        });
    started.map_err(|error| format!("no thread for the lookup: {error}"))?;
    lookups.insert(host, lookup.clone());
    Ok(lookup)
}
