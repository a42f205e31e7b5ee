//! The load generator of a drill: a few temporary players, each rewarded one point at a time. They
//! are deleted at the end.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use statekeeper::Node;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::victim::Victim;
use crate::players::{self, Call, Player};

pub(super) const PLAYERS: usize = 12;

/// The pause between two rewards of a player.
const PAUSE: Duration = Duration::from_millis(2);
/// How long the load runs before the kill, and after all copies are back.
const STEADY_PERIOD: Duration = Duration::from_millis(300);
/// How long a reward is retried.
const RETRIES: Duration = Duration::from_secs(60);

/// The observations of all players together.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct DrillCounts {
    /// How many players ran on the victim.
    pub(super) on_victim: usize,
    pub(super) rewards: u64,
    /// The points missing from replies.
    pub(super) lost: u64,
    /// The points counted twice in replies.
    pub(super) twice: u64,
    /// The highest latency of a reward.
    pub(super) longest: Duration,
}

impl DrillCounts {
    /// Records the reply to a one-point reward, for a player that had `before` points.
    fn record(&mut self, before: i64, total: i64, waited: Duration) {
        self.rewards += 1;
        self.lost += (before + 1 - total).max(0).unsigned_abs();
        self.twice += (total - before - 1).max(0).unsigned_abs();
        self.longest = self.longest.max(waited);
    }
}

/// A running load.
pub(super) struct DrillLoad {
    node: Node,
    names: Vec<String>,
    on_victim: usize,
    is_over: watch::Sender<bool>,
    clients: Vec<JoinHandle<Result<DrillCounts, String>>>,
}

impl DrillLoad {
    /// Creates the players through the victim, and starts rewarding them through `node`.
    pub(super) async fn begin(node: &Node, victim: &Victim) -> Result<Self, String> {
        let drill = rand::random::<u32>();
        let names =
            Vec::from_iter((1..=PLAYERS).map(|number| format!("drill-{drill:08x}-{number}")));
        let create = async |name: &String| {
            victim.ask(format!("reward_player {name} 0")).await?;
            let at = players::whereis(node, name)
                .await
                .map_err(|why| why.to_string())?;
            Ok::<_, String>(at.and_then(|at| at.node).as_ref() == Some(victim.name()))
        };
        let are_on_victim: Result<Vec<bool>, _> = join_all(names.iter().map(create))
            .await
            .into_iter()
            .collect();
        let on_victim = match are_on_victim {
            Ok(answers) => answers.into_iter().filter(|it| *it).count(),
            Err(why) => {
                delete(node, &names).await;
                return Err(why);
            }
        };
        let is_over = watch::Sender::new(false);
        let client =
            |name: &String| tokio::spawn(client(node.clone(), name.clone(), is_over.subscribe()));
        let clients = names.iter().map(client).collect();
        sleep(STEADY_PERIOD).await;
        Ok(Self {
            node: node.clone(),
            names,
            on_victim,
            is_over,
            clients,
        })
    }

    /// Stops the load, and deletes its players.
    pub(super) async fn end(self) -> Result<DrillCounts, String> {
        sleep(STEADY_PERIOD).await;
        self.is_over.send_replace(true);
        let ended = try_join_all(self.clients).await;
        delete(&self.node, &self.names).await;
        let mut all = DrillCounts {
            on_victim: self.on_victim,
            ..DrillCounts::default()
        };
        for counts in ended.map_err(|error| error.to_string())? {
            let counts = counts?;
            all.rewards += counts.rewards;
            all.lost += counts.lost;
            all.twice += counts.twice;
            all.longest = all.longest.max(counts.longest);
        }
        Ok(all)
    }
}

/// Gives a player one point, exactly once, and returns its total.
async fn reward(node: &Node, name: &str) -> Result<i64, String> {
    let player = node.actor::<Player>(name).retry_for(RETRIES);
    let answer = player.call(|to| Call::Reward("1".to_owned(), to)).await;
    answer
        .map_err(|why| why.to_string())?
        .map_err(|why| why.to_string())
}

async fn client(
    node: Node,
    name: String,
    is_over: watch::Receiver<bool>,
) -> Result<DrillCounts, String> {
    let (mut counts, mut before) = (DrillCounts::default(), 0);
    while !*is_over.borrow() {
        let asked = Instant::now();
        let total = reward(&node, &name).await?;
        counts.record(before, total, asked.elapsed());
        before = total;
        sleep(PAUSE).await;
    }
    Ok(counts)
}

/// Ignores failures: a player that cannot be deleted stays, and the drill reports what is wrong
/// with the cluster.
async fn delete(node: &Node, names: &[String]) {
    let delete = async |name: &String| players::delete(node, name, None).await;
    join_all(names.iter().map(delete)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_must_have_one_point_more_than_the_one_before() {
        let mut counts = DrillCounts::default();
        for (before, total) in [(0, 1), (1, 2), (2, 1), (1, 3)] {
            counts.record(before, total, Duration::ZERO);
        }
        assert_eq!((counts.rewards, counts.lost, counts.twice), (4, 2, 1));
    }
}
