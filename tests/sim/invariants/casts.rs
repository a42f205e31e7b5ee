//! **Casts** of `statekeeper::protocol`: no server hears of a change that can still be lost. What a handler tells another server leaves
//! under a lease, when all keepers have that state. And after healing, all that a server has heard is still true.

use statekeeper::protocol::types::NodeId;

use super::super::calls::News;
use super::{Copies, OpId, Verdict};

/// What servers have heard of each other.
#[derive(Debug, Default)]
pub struct Casts(Vec<News>);

impl Casts {
    pub fn heard(&mut self, news: News) {
        self.0.push(news);
    }

    /// The log of a key after healing, if no more was lost than the copies stand.
    pub fn of_log(&self, key: usize, log: &[OpId]) -> Verdict {
        let is_true = |news: &News| {
            log.get(..news.count)
                .is_some_and(|then| then.last() == news.last.as_ref())
        };
        match self.0.iter().find(|news| news.key == key && !is_true(news)) {
            Some(news) => Err(format!(
                "casts: a server has heard {news:?}, and that key is {log:?}"
            )),
            None => Ok(()),
        }
    }
}

/// A part lets a cast go, or lets a handler make its call. The keepers may still be those of the view before, which had fewer members.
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
