//! Reads the vitals of nodes in a role that a bench defines, and waits for full replication. The
//! waits end even if the cluster never recovers.
//!
//! ```text
//!   connect PEER  ->  connected
//!   vitals        ->  [IS_SERVING, VITALS]   in JSON
//!   pid           ->  PID
//! ```

use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper::config::Config;
use statekeeper::{Node, Status, Vitals};

use super::fleet::Fleet;
use super::{GUARDIAN, Res};

const POLL: Duration = Duration::from_millis(100);
/// Vitals are as old as the node's last tick, so a condition counts only after it has held for this
/// long.
const CONFIRMATION: Duration = Duration::from_secs(1);

/// The default configuration, with a guardian.
pub(crate) fn config(name: &str) -> Res<Config> {
    let this = std::env::current_exe()?.into_os_string();
    Ok(Config {
        guardian: Some(vec![this, GUARDIAN.into()]),
        ..Config::new(name)
    })
}

/// Answers the commands above.
pub(crate) async fn answer(node: &Node, words: &[&str]) -> Res<String> {
    Ok(match words {
        ["connect", peer] => {
            node.connect(peer).await?;
            "connected".to_owned()
        }
        ["vitals"] => {
            serde_json::to_string(&(node.view().status == Status::Serving, node.vitals()))?
        }
        ["pid"] => std::process::id().to_string(),
        _ => return Err(format!("not understood: {words:?}").into()),
    })
}

impl Fleet {
    pub(crate) fn vitals(&mut self) -> Res<Vec<Vitals>> {
        let all: Vec<(bool, Vitals)> = self.gather(|_| "vitals".to_owned())?;
        Ok(all.into_iter().map(|(_, vitals)| vitals).collect())
    }

    /// Waits until all nodes serve and no copy is missing, and returns since when that has held.
    /// Gives up when the number of missing copies has reached no new low for the time `stall`.
    pub(crate) fn replicated(&mut self, stall: Duration) -> Res<Option<Instant>> {
        let members = self.nodes.len() as u64;
        let (mut since, mut fewest, mut progressed) = (None, u64::MAX, Instant::now());
        loop {
            let all: Vec<(bool, Vitals)> = self.gather(|_| "vitals".to_owned())?;
            let missing: u64 = all.iter().map(|(_, it)| it.copies_missing).sum();
            if missing == 0
                && all
                    .iter()
                    .all(|(serves, it)| *serves && it.members == members)
            {
                if since.get_or_insert_with(Instant::now).elapsed() >= CONFIRMATION {
                    return Ok(since);
                }
            } else {
                since = None;
                // Zero is no progress here: the nodes have not yet counted what the new view needs.
                if (1..fewest).contains(&missing) {
                    (fewest, progressed) = (missing, Instant::now());
                } else if progressed.elapsed() > stall {
                    return Ok(None);
                }
            }
            sleep(POLL);
        }
    }

    /// Like [`replicated`](Self::replicated), but a stall is an error.
    pub(crate) fn settle(&mut self) -> Res<()> {
        match self.replicated(Duration::from_secs(30))? {
            Some(_) => Ok(()),
            None => Err(format!("the cluster does not settle: {:?}", self.vitals()?).into()),
        }
    }
}
