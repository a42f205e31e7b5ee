//! **Casts** of `statekeeper::protocol`: no actor observes a change that can still be lost. A
//! handler's message to another actor is sent under a lease, when all keepers have that state.
//! After healing, everything that an actor has observed is still true.

use statekeeper::protocol::types::NodeId;

use super::super::calls::News;
use super::{Copies, OpId, Verdict};

/// What actors have observed of each other.
#[derive(Debug, Default)]
pub struct Casts(Vec<News>);

impl Casts {
    pub fn heard(&mut self, news: News) {
        self.0.push(news);
    }

    /// Checks the log of a key after healing, if no more nodes were lost than the backups cover.
    pub fn of_log(&self, key: usize, log: &[OpId]) -> Verdict {
        let is_true = |news: &News| {
            log.get(..news.count)
                .is_some_and(|then| then.last() == news.last.as_ref())
        };
        match self.0.iter().find(|news| news.key == key && !is_true(news)) {
            Some(news) => Err(format!(
                "casts: an actor has observed {news:?}, and that key is {log:?}"
            )),
            None => Ok(()),
        }
    }
}

/// A shard releases a cast, or lets a handler make its call. The keepers may still be those of the
/// previous view, which had fewer members.
pub fn leaves(node: &NodeId, news: News, is_leased: bool, copies: Option<&Copies>) -> Verdict {
    let News { key, ver, .. } = news;
    let wrong = |what: &str| {
        Err(format!(
            "casts: {node} tells of version {ver} of key {key}, {what}"
        ))
    };
    let Some(Copies { keepers, .. }) = copies else {
        return wrong("which it does not own");
    };
    if !is_leased {
        return wrong("and has no lease");
    }
    let lacks = |(_, has): &(NodeId, Option<u64>)| has.is_some_and(|has| has < ver);
    if ver > 0 && keepers.is_empty() || keepers.iter().any(lacks) {
        return wrong(&format!("and its keepers have {keepers:?}"));
    }
    Ok(())
}
