//! Dials a node that the membership wants at all its DNS addresses, and records why there is no
//! link to it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::Net;
use super::connect::dial::DialError;
use super::connect::resolve::DialTarget;
use super::link::hub::Hub;
use crate::host::dns;
use crate::log::unlinked::{self, Why};
use crate::log::{debug, warn};
use crate::protocol::types::{Member, NodeName};

/// How many addresses of one name are dialled at most.
const ADDRESSES_MAX: usize = 32;
/// The stagger between dials to the addresses of one name. They mostly lead to the same node, which
/// is linked by then.
const DIAL_STAGGER: Duration = Duration::from_millis(50);

impl Net {
    /// Links to the node that is known as `name`, at the given address.
    ///
    /// A service name can resolve to several nodes, each with its own address. Then all of them are
    /// linked and returned. If each node took the first one that answers, they would bootstrap
    /// several clusters (split brain).
    ///
    /// # Errors
    /// See [`DialError`].
    pub(crate) async fn seek(
        &self,
        name: &NodeName,
        target: &DialTarget,
    ) -> Result<Vec<Member>, DialError> {
        let found = timeout(self.hub.config.dial_timeout, dns::lookup(&target.addr)).await;
        let addrs: BTreeSet<SocketAddr> = match found {
            Ok(Ok(addrs)) => addrs.into_iter().take(ADDRESSES_MAX).collect(),
            // The dial reports why the lookup fails.
            Ok(Err(_)) | Err(_) => BTreeSet::new(),
        };
        let sought = match addrs.len() {
            0 | 1 => self.dial_as(name, target).await.map(|peer| vec![peer]),
            _ => self.dial_all(name, target, addrs).await,
        };
        match &sought {
            Ok(_) | Err(DialError::Myself(_)) => {
                unlinked::clear(self.hub.name.as_str(), name.as_str())
            }
            Err(error) => report_failure(&self.hub, name, error),
        }
        sought
    }

    async fn dial_all(
        &self,
        name: &NodeName,
        target: &DialTarget,
        addrs: BTreeSet<SocketAddr>,
    ) -> Result<Vec<Member>, DialError> {
        let dials = (0..).zip(addrs).map(|(number, addr)| async move {
            sleep(DIAL_STAGGER * number).await;
            let target = DialTarget {
                expect: target.expect.clone(),
                addr: addr.to_string(),
            };
            (addr, self.dial_as(name, &target).await)
        });
        let (mut peers, mut errors) = (Vec::new(), Vec::new());
        for (addr, dialled) in join_all(dials).await {
            match dialled {
                Ok(peer) if peers.contains(&peer) => {}
                Ok(peer) => peers.push(peer),
                Err(error) => errors.push((addr, error)),
            }
        }
        match first_reason(errors) {
            Some(error) if peers.is_empty() => Err(error),
            _ => Ok(peers),
        }
    }

    async fn dial_as(&self, name: &NodeName, target: &DialTarget) -> Result<Member, DialError> {
        let dialled = self.dial(Some(&target.expect), &target.addr).await;
        // The name may come from another node's list, which knows the node under a different host.
        match why(&dialled) {
            Some(Why::AnotherNode(found))
                if NodeName::new(found.as_str()).short() == name.short() =>
            {
                self.dial(Some(found), &target.addr).await
            }
            _ => dialled,
        }
    }
}

/// Picks the error to report when no address of a name leads to another node.
///
/// If one address is our own, those that refuse connections belong to nodes that start later, and
/// will dial us then. But if an address does not answer, we have to retry. Addresses of the other
/// IP family do not count: many names have one that is unreachable.
fn first_reason(errors: Vec<(SocketAddr, DialError)>) -> Option<DialError> {
    let is_own = |(_, error): &&(SocketAddr, DialError)| matches!(error, DialError::Myself(_));
    let Some((own, myself)) = errors.iter().find(is_own).cloned() else {
        return errors.into_iter().next().map(|(_, error)| error);
    };
    let is_silent = |(addr, error): &(SocketAddr, DialError)| {
        let why = error.reason().map(|reason| &reason.why);
        addr.is_ipv4() == own.is_ipv4() && matches!(why, Some(Why::NoAnswer(_) | Why::Broken(_)))
    };
    let silent = errors.into_iter().find(is_silent);
    Some(silent.map_or(myself, |(_, error)| error))
}

fn why(dialled: &Result<Member, DialError>) -> Option<&Why> {
    Some(&dialled.as_ref().err()?.reason()?.why)
}

/// Records the reason for error messages. Warns only if an operator has to correct something: that
/// a node is down is either expected or already logged.
fn report_failure(hub: &Hub, name: &NodeName, error: &DialError) {
    let node = &hub.name;
    debug!(%node, peer = %name, "no link: {error}");
    let Some(reason) = error.reason() else {
        return;
    };
    // The node may have dialled us meanwhile.
    if hub.up(|member| member.id.name == *name).is_some() {
        return;
    }
    // Warn only if the reason repeats: a starting node may try an old address before it has found
    // the new one.
    let has_lasted = unlinked::record(node.as_str(), name.as_str(), reason.clone());
    if has_lasted
        && reason.why.is_mistake()
        && let Some(n) = hub.refusals.pass(&format!("{name} {reason}"))
    {
        let suppressed = (n > 0).then_some(n);
        warn!(%node, peer = %name, suppressed, "no link to {name}: {reason}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::unlinked::Reason;

    #[test]
    fn a_node_that_finds_only_itself_tries_again_if_others_may_be_there() {
        let at = |addr: &str, why: Option<Why>| {
            let error = match why {
                Some(why) => DialError::Unlinked(Reason {
                    why,
                    addr: addr.to_owned(),
                }),
                None => DialError::Myself(NodeName::new("a@h")),
            };
            (addr.parse().expect("an address"), error)
        };
        let (silent, nobody) = (Why::NoAnswer(5), Why::NobodyListens);
        let itself = || at("10.0.0.1:1", None);
        let finds_itself = |other| {
            matches!(
                first_reason(vec![other, itself()]),
                Some(DialError::Myself(_))
            )
        };
        assert!(
            finds_itself(at("10.0.0.2:1", Some(nobody))),
            "it starts later, and dials us"
        );
        assert!(
            finds_itself(at("[::2]:1", Some(silent.clone()))),
            "it leads nowhere"
        );
        assert!(!finds_itself(at("10.0.0.2:1", Some(silent))));
    }
}
