//! Connectivity diagnostics: the latest reason why this node has no link to a peer or waits for its
//! store, and the wording of that reason in error messages and logs.
//!
//! The network layer records a reason whenever a dial fails, and clears it when the peer is linked.
//! The errors that display the reasons carry only node names, so the reasons are global to the
//! process. If the process runs several nodes, a message may show a reason that another of them
//! recorded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use super::missing_links::{self, MissingLink};
use crate::util::advice::{Finding, RECOVER, RECOVER_OR_ACCEPT, short_list};
use crate::util::sync::lock;

/// How many peers can have a reason. At this limit all reasons are dropped, and the next dials
/// record them again.
const NODES_MAX: usize = 1024;

/// The reasons, keyed by the dialled peer and then by the dialling node.
static REASONS: Mutex<Reasons> = Mutex::new(BTreeMap::new());

/// For each node of this process, how its wait for each peer ends if that does not return.
static WAYS_OUT: Mutex<BTreeMap<String, BTreeMap<String, WayOut>>> = Mutex::new(BTreeMap::new());

/// For each node of this process, the warning about old stores that ending its wait would use.
static OLD_STORES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

type Reasons = BTreeMap<String, BTreeMap<String, Reason>>;

/// Why a dial failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) why: Why,
    /// The address that was dialled.
    pub(crate) addr: String,
}

/// The way to end the wait for a node that does not return. Of several, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WayOut {
    /// The wait times out within a minute.
    Timeout,
    /// An operator can forget the node, since no store is needed.
    Forget,
    /// The node's store is needed, so only a backup replaces it.
    Recover,
}

/// The reason why a node is missing: a finding at its address, or a fault of its store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// The host name does not resolve. This is the system's error.
    NoHost(String),
    /// The connection was refused.
    NobodyListens,
    /// The dial timed out after this many milliseconds.
    NoAnswer(u64),
    /// The connection cannot be made, or broke.
    Broken(String),
    /// A program that is not a node.
    NoNode,
    /// A different node, which has this name.
    AnotherNode(String),
    /// A program that speaks TLS: a node of release 0.1.0, or not a node at all.
    Tls,
    /// A node with another cookie.
    AnotherCookie,
    /// A node whose release cannot be in one cluster with ours. `advice` says which to upgrade.
    AnotherRelease { theirs: String, advice: String },
    /// A node that has our name, or is linked to another node with our name.
    SameName,
    /// The node's clock or ours is off by more than a century.
    Clock,
    /// Fewer nodes are present than the bootstrap needs.
    TooFew { there: usize, wanted: usize },
    /// The node is absent, and its store is needed.
    StoreNeeded,
    /// The node is present, with a different store than before.
    OtherStore,
    /// The node is present, but its store holds less than before.
    OldStore,
    /// The node is present and its store is needed, but the store could revive deleted actors.
    OutdatedStore,
    /// The node is present and its store is needed, but some of the store's entries cannot be read.
    DamagedStore,
    /// The node is present, with the data directory of another cluster.
    OtherCluster,
    /// The node is present, and is still reading its store.
    ReadingStore,
    /// The node is a member, and has a clone of our store.
    ClonedStore,
}

impl Why {
    /// Describes the problem at these addresses.
    fn fact(&self, at: &str) -> String {
        match self {
            Self::NoHost(error) => format!("the host of {at} cannot be found ({error})"),
            Self::NobodyListens => format!("nobody listens at {at}"),
            Self::NoAnswer(ms) => format!("no answer from {at} within {ms} ms"),
            Self::Broken(error) => format!("no connection to {at} ({error})"),
            Self::NoNode => format!("what listens at {at} is not a statekeeper node"),
            Self::Tls => format!("what listens at {at} speaks TLS, as nodes of release 0.1.0 do"),
            Self::AnotherNode(found) => format!("the node at {at} is called {found}"),
            Self::AnotherCookie => format!("another cookie is in use at {at}"),
            Self::AnotherRelease { theirs, .. } => {
                let ours = env!("CARGO_PKG_VERSION");
                format!(
                    "release {theirs} runs at {at}, too far from release {ours} to be in one cluster"
                )
            }
            Self::SameName => {
                format!("a living node has the same name, at {at} or connected to it")
            }
            Self::Clock => format!("the clock here or at {at} is off by more than a century"),
            Self::TooFew { there, wanted } => {
                format!("{there} of the {wanted} nodes that begin the cluster are there")
            }
            Self::StoreNeeded => "the newest state may be in a store that is not here".to_owned(),
            Self::OtherStore => {
                "the data directory is empty, or is not the same as before".to_owned()
            }
            Self::OldStore => "the store is an old copy, or has lost its records".to_owned(),
            Self::OutdatedStore => {
                "the store is older than the others, and has actors that these may lack".to_owned()
            }
            Self::DamagedStore => {
                "the store is damaged, and has actors that the others may lack".to_owned()
            }
            Self::OtherCluster => "the data directory there is of another cluster".to_owned(),
            Self::ReadingStore => "the store is still being read".to_owned(),
            Self::ClonedStore => "that node has a copy of this node's data directory".to_owned(),
        }
    }

    /// Describes the remedy. `it` refers to the dialled node or nodes.
    fn advice(&self, it: &str) -> String {
        match self {
            Self::NoHost(_) => "correct its name, or start that host".to_owned(),
            Self::NobodyListens | Self::NoNode => {
                format!("start {it} there, or correct the address")
            }
            Self::NoAnswer(_) | Self::Broken(_) => {
                format!("start {it}, or see why the address cannot be reached")
            }
            Self::AnotherNode(_) => format!("start {it}, or correct the address"),
            Self::AnotherCookie => {
                "start all nodes with the same cookie file, unless it is a node of another cluster"
                    .to_owned()
            }
            Self::Tls => "start all nodes with the same release, or correct the address".to_owned(),
            Self::AnotherRelease { advice, .. } => advice.clone(),
            Self::SameName => "start each node under a name of its own".to_owned(),
            Self::Clock => "set both clocks, and start the two nodes again".to_owned(),
            Self::TooFew { .. } => {
                "start the others, or start all with --bootstrap-expect and the number of all"
                    .to_owned()
            }
            Self::StoreNeeded => format!("start {it}"),
            Self::OtherStore => format!("start {it} with the right data directory"),
            Self::OldStore => format!(
                "restart {it} with the latest data directory; if that is gone, {RECOVER_OR_ACCEPT}"
            ),
            Self::OtherCluster => "give each node its own data directory".to_owned(),
            Self::ReadingStore => "wait a moment".to_owned(),
            Self::ClonedStore => {
                "let one node keep it, start the other with a new --data, and delete nothing"
                    .to_owned()
            }
            Self::OutdatedStore | Self::DamagedStore => RECOVER_OR_ACCEPT.to_owned(),
        }
    }

    /// Whether the node may be gone for good. If not, it is running and only needs to be started
    /// differently, and forgetting it would lose its data.
    fn may_be_gone(&self) -> bool {
        match self {
            Self::NoHost(_)
            | Self::NobodyListens
            | Self::NoAnswer(_)
            | Self::Broken(_)
            | Self::NoNode
            | Self::AnotherNode(_)
            | Self::StoreNeeded
            | Self::OtherStore
            | Self::OtherCluster => true,
            Self::Tls
            | Self::AnotherCookie
            | Self::AnotherRelease { .. }
            | Self::SameName
            | Self::Clock
            | Self::TooFew { .. }
            | Self::OldStore
            | Self::OutdatedStore
            | Self::DamagedStore
            | Self::ReadingStore
            | Self::ClonedStore => false,
        }
    }

    /// Whether the node may be running, at another address than the one that was dialled.
    fn may_be_elsewhere(&self) -> bool {
        self.may_be_gone() && !self.is_linked() && *self != Self::StoreNeeded
    }

    /// Whether the node is linked, so that the problem is its store.
    fn is_linked(&self) -> bool {
        matches!(
            self,
            Self::OtherStore
                | Self::OldStore
                | Self::OutdatedStore
                | Self::DamagedStore
                | Self::OtherCluster
                | Self::ReadingStore
                | Self::ClonedStore
        )
    }

    /// Whether this is a misconfiguration that the operator must correct, even if the node is
    /// running.
    pub(crate) fn is_mistake(&self) -> bool {
        match self {
            Self::NoHost(_) | Self::NoNode => true,
            Self::TooFew { .. } | Self::OldStore => false,
            other => !other.may_be_gone(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { why, addr } = self;
        write!(f, "{}: {}", why.fact(addr), why.advice("the node"))
    }
}

/// Records why `node` could not link to `peer`. Returns whether the previous reason was the same.
pub(crate) fn record(node: &str, peer: &str, reason: Reason) -> bool {
    let mut reasons = lock(&REASONS);
    if reasons.len() >= NODES_MAX && !reasons.contains_key(peer) {
        reasons.clear();
    }
    let of_peer = reasons.entry(peer.to_owned()).or_default();
    let last = of_peer.insert(node.to_owned(), reason);
    last.is_some() && last.as_ref() == of_peer.get(node)
}

/// Records that too few nodes are present for the bootstrap, unless another reason is known for
/// that peer.
pub(crate) fn record_too_few(node: &str, peer: &str, there: usize, wanted: usize) {
    let mut reasons = lock(&REASONS);
    let of_peer = reasons.entry(peer.to_owned()).or_default();
    let is_other = |reason: &Reason| !matches!(reason.why, Why::TooFew { .. });
    if !of_peer.get(node).is_some_and(is_other) {
        let (why, addr) = (Why::TooFew { there, wanted }, String::new());
        of_peer.insert(node.to_owned(), Reason { why, addr });
    }
}

/// Records that `node` waits for `peer` because of its store. If the peer is not linked, an
/// existing reason for that is more useful and stays.
pub(crate) fn record_wait(node: &str, peer: &str, why: Why) {
    let of_link = reason(node, peer).filter(|(_, reason)| !reason.why.is_linked());
    if why.is_linked() || of_link.is_none() {
        let addr = String::new();
        record(node, peer, Reason { why, addr });
    }
}

/// Records how the waits of `node` end if the peers do not return. A node that has never been in
/// a cluster records nothing, since its peers have yet to start.
pub(crate) fn record_ways_out(node: &str, peers: BTreeMap<String, WayOut>) {
    if peers.is_empty() {
        lock(&WAYS_OUT).remove(node);
    } else {
        lock(&WAYS_OUT).insert(node.to_owned(), peers);
    }
}

/// Records the warning about the old stores that `node` would use without the awaited ones.
pub(crate) fn record_old_stores(node: &str, warning: Option<String>) {
    match warning {
        None => lock(&OLD_STORES).remove(node),
        Some(warning) => lock(&OLD_STORES).insert(node.to_owned(), warning),
    };
}

/// Clears the reason that [`record_wait`] recorded.
pub(crate) fn end_wait(node: &str, peer: &str) {
    let is_wait = |why: Why| why.is_linked() || why == Why::StoreNeeded;
    if reason(node, peer).is_some_and(|(_, reason)| is_wait(reason.why)) {
        clear(node, peer);
    }
}

/// Clears the reason for `peer`, since `node` is now linked to it.
pub(crate) fn clear(node: &str, peer: &str) {
    let mut reasons = lock(&REASONS);
    if let Some(of_peer) = reasons.get_mut(peer) {
        of_peer.remove(node);
    }
    reasons.retain(|_, of_peer| !of_peer.is_empty());
}

/// Clears all reasons of a node that has stopped.
pub(crate) fn forget(node: &str) {
    record_ways_out(node, BTreeMap::new());
    record_old_stores(node, None);
    missing_links::record(node, Vec::new());
    lock(&REASONS).retain(|_, of_peer| {
        of_peer.remove(node);
        !of_peer.is_empty()
    });
}

/// Whether `node` has recorded a reason or a missing link for each of these peers.
pub(crate) fn are_known<'a>(node: &str, peers: impl IntoIterator<Item = &'a str>) -> bool {
    let reasons = lock(&REASONS);
    let is_known = |of_peer: &BTreeMap<_, _>| of_peer.contains_key(node);
    peers
        .into_iter()
        .all(|peer| reasons.get(peer).is_some_and(is_known) || missing_links::of(peer).is_some())
}

/// Whether `peer` is running with a different cookie than `node`.
pub(crate) fn has_another_cookie(node: &str, peer: &str) -> bool {
    let reasons = lock(&REASONS);
    let reason = reasons.get(peer).and_then(|of_peer| of_peer.get(node));
    reason.is_some_and(|reason| reason.why == Why::AnotherCookie)
}

/// Returns the full name of the peer that matches `name`, and why `node` has no link to it.
pub(crate) fn reason(node: &str, name: &str) -> Option<(String, Reason)> {
    let reasons = lock(&REASONS);
    let is_it = |peer: &str| peer == name || peer.split('@').next() == Some(name);
    let mut found = reasons.iter().filter(|(peer, _)| is_it(peer));
    found.find_map(|(peer, of_peer)| Some((peer.clone(), of_peer.get(node)?.clone())))
}

/// Explains why each node is not linked, or what is wrong with its store, as far as that is known.
/// Nodes with the same reason share one line.
pub(crate) fn lines<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let groups = groups(names).into_iter();
    let known = groups.filter_map(|group| Some((group.why.clone()?, group)));
    let line = |(why, group): (Why, Group<'_>)| {
        format!(
            "{}{}: {}",
            if why.is_linked() { "" } else { "no link to " },
            group.names.join(", "),
            why.fact(&group.addrs.join(", ")),
        )
    };
    known.map(line).collect()
}

/// Explains which peers a node waits for, and gives one reason and its remedy. A mistake goes
/// first. [`lines`] has the other reasons.
pub(crate) fn waits_for(names: &[&str]) -> Finding {
    let groups = groups(names.iter().copied());
    let Some(group) = groups.iter().min_by_key(|group| group.may_be_gone()) else {
        return Finding::new("waiting for a majority to answer", "try again");
    };
    let Finding { cause, mut step } = group.finding();
    if let Some(way_out) = way_out(&groups).filter(|_| group.may_be_gone()) {
        step += &format!("; {way_out}");
    }
    let which = match groups.len() {
        1 => String::new(),
        _ => format!("; {}", short_list(&group.names)),
    };
    let names = short_list(names);
    Finding::new(format!("waiting for {names}{which}: {cause}"), step)
}

/// The lines of `view` that say how the wait for these nodes can end, and what that may cost.
pub(crate) fn advice(names: &[&str]) -> Vec<String> {
    let way_out = way_out(&groups(names.iter().copied()));
    let advice = way_out
        .map(|way| format!("advice: start the awaited nodes with their data directories; {way}"));
    let warning = old_stores(names).map(|warning| format!("warning: {warning}"));
    advice.into_iter().chain(warning).collect()
}

/// The warning about old stores of a node that waits for these peers.
pub(crate) fn old_stores(peers: &[&str]) -> Option<String> {
    let mut warnings = lock(&OLD_STORES).clone().into_iter();
    let found = warnings.find(|(node, _)| peers.iter().any(|peer| reason(node, peer).is_some()));
    found.map(|(_, warning)| format!("if the cluster goes on now, {warning}"))
}

/// The advice that ends the wait for those of these nodes that may be gone for good.
fn way_out(groups: &[Group<'_>]) -> Option<String> {
    let gone = groups.iter().filter(|group| group.may_be_gone());
    let gone: Vec<&str> = gone.flat_map(|group| group.names.clone()).collect();
    let ways = lock(&WAYS_OUT);
    let recorded = |name: &&str| ways.values().find_map(|peers| peers.get(*name));
    Some(match (gone.iter().filter_map(recorded).max()?, &gone[..]) {
        (WayOut::Timeout, _) => "this wait ends by itself within a minute".to_owned(),
        (WayOut::Recover, _) => RECOVER.to_owned(),
        (WayOut::Forget, [name]) => format!("if it is gone for good, run 'node forget {name}'"),
        (WayOut::Forget, names) => {
            let names = names.join(" ");
            format!("if they are gone for good, run 'node forget {names}'")
        }
    })
}

/// Nodes that are not linked for the same reason.
struct Group<'a> {
    /// None if no dial to them has failed yet.
    why: Option<Why>,
    /// Set for a member that a newcomer cannot reach. Each such member is a group of its own.
    missing_link: Option<MissingLink>,
    names: Vec<&'a str>,
    addrs: Vec<String>,
}

impl Group<'_> {
    fn may_be_gone(&self) -> bool {
        let why = self.why.as_ref();
        why.map_or(self.missing_link.is_none(), Why::may_be_gone)
    }

    fn finding(&self) -> Finding {
        let it = if self.names.len() == 1 { "it" } else { "them" };
        let at = short_list(&self.addrs);
        match (&self.why, &self.missing_link) {
            (Some(why), None) => Finding::new(why.fact(&at), why.advice(it)),
            (Some(why), Some(_)) => {
                Finding::new(why.fact(&at), "start it there, or correct its --advertise")
            }
            (None, Some(link)) => link.finding(),
            (None, None) => Finding::new("no answer", format!("start {it}, or check the network")),
        }
    }
}

fn groups<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<Group<'a>> {
    let reasons = lock(&REASONS);
    let mut groups: Vec<Group<'a>> = Vec::new();
    for name in names {
        let reason = reasons
            .get(name)
            .and_then(|of_peer| of_peer.values().next());
        let why = reason.map(|reason| &reason.why);
        let missing_link = missing_links::of(name);
        let missing_link = missing_link.filter(|_| why.is_none_or(Why::may_be_elsewhere));
        let is_alike =
            |group: &Group<'_>| group.why.as_ref() == why && group.missing_link == missing_link;
        let known = groups.iter().position(is_alike);
        let at = known.unwrap_or_else(|| {
            groups.push(Group {
                why: why.cloned(),
                missing_link,
                names: Vec::new(),
                addrs: Vec::new(),
            });
            groups.len() - 1
        });
        groups[at].names.push(name);
        groups[at]
            .addrs
            .extend(reason.map(|reason| reason.addr.clone()));
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_all(why: &Why, nodes: &[(&str, &str)]) {
        for (name, addr) in nodes {
            let (why, addr) = (why.clone(), (*addr).to_owned());
            record("a@unlinked", name, Reason { why, addr });
        }
    }

    #[test]
    fn a_wait_has_one_reason_and_a_mistake_goes_first() {
        let [b, c, d] = ["b@unlinked", "c@unlinked", "d@unlinked"];
        record_all(&Why::NobodyListens, &[(b, "h:1"), (c, "h:2")]);
        record_all(&Why::SameName, &[(d, "h:3")]);
        assert_eq!(
            waits_for(&[b, d, c]).to_string(),
            "waiting for b@unlinked, d@unlinked, c@unlinked; d@unlinked: a living node has the same name, \
             at h:3 or connected to it; start each node under a name of its own"
        );
        clear("a@unlinked", b);
        assert_eq!(
            lines([b, c]),
            ["no link to c@unlinked: nobody listens at h:2"]
        );
        assert_eq!(waits_for(&[b]).cause, "waiting for b@unlinked: no answer");
    }

    #[test]
    fn forget_is_advised_only_for_former_members_whose_stores_are_not_needed() {
        let [e, f] = ["e@unlinked", "f@unlinked"];
        record_all(&Why::NobodyListens, &[(e, "h:1"), (f, "h:2")]);
        let step = |ways: &[WayOut]| {
            let peers = [e, f].map(str::to_owned).into_iter();
            record_ways_out("a@unlinked", peers.zip(ways.iter().copied()).collect());
            let step = waits_for(&[e, f]).step;
            step.replace("start them there, or correct the address", "start")
        };
        assert_eq!(step(&[]), "start");
        assert_eq!(
            step(&[WayOut::Timeout, WayOut::Forget]),
            "start; if they are gone for good, run 'node forget e@unlinked f@unlinked'"
        );
        assert_eq!(
            step(&[WayOut::Recover, WayOut::Forget]),
            "start; if that data is gone, run 'backup recover'"
        );
    }
}
