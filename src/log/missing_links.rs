//! Join diagnostics: the missing links that keep a newcomer out of a cluster, and their wording.
//!
//! A newcomer needs a link to every member. One direction is enough, so a link is missing only if
//! neither node reaches the other at its advertised address. Like the reasons in `unlinked.rs`, the
//! records are global to the process.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::util::advice::Finding;
use crate::util::sync::lock;

/// The links that each node of this process knows to be missing. The join queue and the view bound
/// their number.
static MISSING: Mutex<BTreeMap<String, Vec<MissingLink>>> = Mutex::new(BTreeMap::new());

/// A newcomer and a member that have no link, with the addresses that they advertise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MissingLink {
    pub(crate) newcomer: String,
    pub(crate) newcomer_addr: String,
    pub(crate) member: String,
    pub(crate) member_addr: String,
}

impl MissingLink {
    pub(crate) fn finding(&self) -> Finding {
        let cause = format!(
            "{} cannot join without a link to the member {}: it dials {}, and the member dials {}",
            self.newcomer, self.member, self.member_addr, self.newcomer_addr
        );
        let step = "if both run, restart one with a reachable --advertise HOST:PORT";
        Finding::new(cause, step)
    }
}

/// Replaces the links that `node` knows to be missing.
pub(crate) fn record(node: &str, links: Vec<MissingLink>) {
    match links.is_empty() {
        true => lock(&MISSING).remove(node),
        false => lock(&MISSING).insert(node.to_owned(), links),
    };
}

/// A missing link of that member.
pub(super) fn of(member: &str) -> Option<MissingLink> {
    let missing = lock(&MISSING);
    let mut links = missing.values().flatten();
    links.find(|link| link.member == member).cloned()
}

/// Explains the missing links of these members.
pub(crate) fn lines<'a>(members: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let links = members.into_iter().filter_map(of);
    links.map(|link| link.finding().to_string()).collect()
}
