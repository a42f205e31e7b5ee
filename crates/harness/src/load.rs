//! A load generator: clients that call continuously, and a history of their replies that is checked
//! for linearizability.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::clients::ClientLoop;
use super::cluster::Cluster;
use super::depth::at_depth;
use super::lock;
use super::node::{Gone, Node};

/// The pause between two requests of one client, since all tests share the machine.
fn pause() -> Duration {
    Duration::from_millis(at_depth(20, 2, 2))
}

/// The backoff before a client retries after a refusal.
const RETRY: Duration = Duration::from_millis(50);
/// The answers to a request that was not executed.
const REFUSALS: [&str; 6] = [
    "error: suspended: ",
    "error: this node is alone: ",
    "error: this node is leaving; ",
    "error: overloaded, ",
    "error: refused, something may be lost",
    "** CRASH ",
];
/// Marks the error of a node that does not know whether the request was executed.
const UNKNOWN: &str = "the outcome is unknown";
/// Marks the error of a late retry whose reply has left the dedup window. It gives no total either.
const FORGOTTEN: &str = "carried out, but the answer is lost";

/// One request and its outcome.
#[derive(Clone, Debug)]
pub struct Reward {
    /// The node that was asked.
    pub node: String,
    pub player: String,
    pub amount: i64,
    pub asked: Instant,
    pub answered: Instant,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The player's new total.
    Total(i64),
    /// Not executed, with the reason.
    Refused(String),
    /// No result: the request may or may not have been executed.
    Unknown(String),
    /// An answer that must never be given.
    Wrong(String),
}

/// A running load.
#[derive(Debug)]
pub struct Load<'a> {
    cluster: &'a Cluster,
    players: Vec<String>,
    history: Mutex<Vec<Reward>>,
    clients: ClientLoop,
}

impl<'a> Load<'a> {
    /// Runs one client at each of `nodes` while `disturb` injects faults, and then checks the
    /// answers. Returns the history of all requests.
    #[track_caller]
    pub fn run(
        cluster: &'a Cluster,
        nodes: &[&str],
        players: &[String],
        disturb: impl FnOnce(&Self),
    ) -> Vec<Reward> {
        let load = Self {
            cluster,
            players: players.to_vec(),
            history: Mutex::default(),
            clients: ClientLoop::default(),
        };
        let clients = nodes.iter().enumerate().map(|(number, node)| {
            let load = &load;
            move || load.client(number, node)
        });
        load.clients.run(clients, || {
            load.wait_progress();
            disturb(&load);
            load.wait_progress();
        });
        let history = load.history.into_inner().expect("no client failed");
        check(&history);
        history
    }

    /// Waits until the clients make progress: a hundred more acknowledged requests, on any nodes.
    #[track_caller]
    pub fn wait_progress(&self) {
        self.wait_acknowledged(100, |_| true);
    }

    /// Waits until each of these nodes in turn has acknowledged `more` new requests.
    #[track_caller]
    pub fn wait_for_each(&self, nodes: &[&str], more: usize) {
        for name in nodes {
            self.wait_acknowledged(more, |reward| reward.node == *name);
        }
    }

    /// Waits until `more` new requests that match `which` are acknowledged. At `TEST_DEPTH=quick`,
    /// a fifth of them suffices.
    #[track_caller]
    pub fn wait_acknowledged(&self, more: usize, which: impl Fn(&Reward) -> bool) {
        let more = more / at_depth(5, 1, 1);
        let now = Instant::now();
        let mut seen = 0;
        let mut count = 0;
        self.clients.wait_until("the load goes on", || {
            let history = lock(&self.history);
            for reward in &history[seen..] {
                if let Outcome::Wrong(answer) = &reward.outcome {
                    panic!(
                        "{} answered a reward of {} with: {answer}",
                        reward.node, reward.player
                    );
                }
                let counts = reward.asked >= now && matches!(reward.outcome, Outcome::Total(_));
                count += usize::from(counts && which(reward));
            }
            seen = history.len();
            count >= more
        });
    }

    /// Sends one reward after another to the node of that name, across its restarts.
    fn client(&self, number: usize, name: &str) {
        let mut rounds = number..;
        self.clients.repeat(|| {
            let round = rounds.next().expect("it has no end");
            let Some(node) = self.cluster.find(name) else {
                return RETRY;
            };
            let player = &self.players[(round * 7 + number) % self.players.len()];
            let amount = i64::try_from(round % 9 + 1).expect("a small number");
            let reward = reward(&node, player, amount);
            let is_acknowledged = matches!(reward.outcome, Outcome::Total(_));
            lock(&self.history).push(reward);
            if is_acknowledged { pause() } else { RETRY }
        });
    }
}

/// Names for players.
pub fn players(prefix: &str, count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{prefix}{number}"))
        .collect()
}

/// One request of a client.
pub fn reward(node: &Node, player: &str, amount: i64) -> Reward {
    let asked = Instant::now();
    let outcome = match node.try_ask(&format!("reward_player {player} {amount}")) {
        Ok(lines) => outcome_of(&lines.join("\n")),
        Err(Gone) => Outcome::Unknown("the node ended".to_owned()),
    };
    Reward {
        node: node.name().to_owned(),
        player: player.to_owned(),
        amount,
        asked,
        answered: Instant::now(),
        outcome,
    }
}

/// Classifies an answer.
pub fn outcome_of(answer: &str) -> Outcome {
    if let Ok(total) = answer.parse() {
        return Outcome::Total(total);
    }
    let answer = answer.to_owned();
    if REFUSALS.iter().any(|refusal| answer.starts_with(refusal)) {
        Outcome::Refused(answer)
    } else if answer.starts_with("error: ")
        && (answer.contains(UNKNOWN) || answer.contains(FORGOTTEN))
    {
        Outcome::Unknown(answer)
    } else {
        Outcome::Wrong(answer)
    }
}

/// Checks that each player is a linearizable counter: the answers fit one order of all requests
/// that respects real time.
///
/// Every acknowledged reward took its player from `total - amount` to `total`. So these spans are
/// disjoint, and only unanswered requests can fill the gaps between them. A request that was sent
/// after another's answer has the higher total.
fn check(history: &[Reward]) {
    for (player, rewards) in by_player(history) {
        let mut acknowledged: Vec<(i64, &Reward)> = rewards
            .iter()
            .filter_map(|reward| match reward.outcome {
                Outcome::Total(total) => Some((total, *reward)),
                Outcome::Refused(_) | Outcome::Unknown(_) => None,
                Outcome::Wrong(ref answer) => panic!("{player}: {answer}"),
            })
            .collect();
        acknowledged.sort_by_key(|(total, _)| *total);
        let unknown: i64 = unknown(&rewards);
        let (mut before, mut gaps) = (0, 0);
        let mut latest: Option<&Reward> = None;
        for (total, reward) in acknowledged {
            let gap = total - reward.amount - before;
            assert!(
                gap >= 0,
                "{player}: a reward was lost or given twice, before {reward:#?}\nand {latest:#?}"
            );
            gaps += gap;
            assert!(
                gaps <= unknown,
                "{player}: a reward was given twice, before {reward:#?}"
            );
            if let Some(latest) = latest {
                assert!(
                    latest.asked <= reward.answered,
                    "{player}: {reward:#?}\nis older than {latest:#?}"
                );
            }
            if latest.is_none_or(|latest| latest.asked < reward.asked) {
                latest = Some(reward);
            }
            before = total;
        }
    }
}

/// The range of possible totals for each player in the history.
fn expected(history: &[Reward]) -> BTreeMap<String, RangeInclusive<i64>> {
    let range = |(player, rewards): (&str, Vec<&Reward>)| {
        let acknowledged: i64 = rewards
            .iter()
            .filter(|reward| matches!(reward.outcome, Outcome::Total(_)))
            .map(|reward| reward.amount)
            .sum();
        (
            player.to_owned(),
            acknowledged..=acknowledged + unknown(&rewards),
        )
    };
    by_player(history).into_iter().map(range).collect()
}

/// Checks the totals that `node` reports for all players in the history.
pub fn check_totals(history: &[Reward], node: &Node) {
    for (player, expected) in expected(history) {
        let points = node.points(&player);
        assert!(
            expected.contains(&points),
            "{player} has {points} instead of {expected:?}"
        );
    }
}

/// Checks the totals through each running node, and that none reports a possible loss.
pub fn check_nothing_lost(history: &[Reward], cluster: &Cluster) {
    for node in cluster.nodes() {
        check_totals(history, &node);
    }
    cluster.assert_no_loss();
}

/// The requests that were not acknowledged.
pub fn failures(history: &[Reward]) -> Vec<&Reward> {
    history
        .iter()
        .filter(|reward| !matches!(reward.outcome, Outcome::Total(_)))
        .collect()
}

fn unknown(rewards: &[&Reward]) -> i64 {
    let unknown = rewards
        .iter()
        .filter(|reward| matches!(reward.outcome, Outcome::Unknown(_)));
    unknown.map(|reward| reward.amount).sum()
}

fn by_player(history: &[Reward]) -> BTreeMap<&str, Vec<&Reward>> {
    let mut players: BTreeMap<&str, Vec<&Reward>> = BTreeMap::new();
    for reward in history {
        players.entry(&reward.player).or_default().push(reward);
    }
    players
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history of sequential rewards of one player, from their amounts and outcomes.
    fn history(rewards: &[(i64, Outcome)]) -> Vec<Reward> {
        let start = Instant::now();
        let at = |number: u32| start + number * Duration::from_secs(1);
        let reward = |(number, (amount, outcome)): (u32, &(i64, Outcome))| Reward {
            node: "a".to_owned(),
            player: "player1".to_owned(),
            amount: *amount,
            asked: at(2 * number),
            answered: at(2 * number + 1),
            outcome: outcome.clone(),
        };
        (0..).zip(rewards).map(reward).collect()
    }

    fn unknown() -> Outcome {
        Outcome::Unknown(String::new())
    }

    #[test]
    fn a_history_without_contradictions_passes() {
        let refused = Outcome::Refused(String::new());
        let history = history(&[
            (5, Outcome::Total(5)),
            (7, unknown()),
            (9, refused),
            (1, Outcome::Total(13)),
            (2, unknown()),
        ]);
        check(&history);
        assert_eq!(expected(&history)["player1"], 6..=15);
    }

    #[test]
    #[should_panic(expected = "lost or given twice")]
    fn a_lost_reward_is_found() {
        check(&history(&[(5, Outcome::Total(5)), (1, Outcome::Total(1))]));
    }

    #[test]
    #[should_panic(expected = "given twice")]
    fn a_reward_given_twice_is_found() {
        check(&history(&[
            (5, Outcome::Total(5)),
            (1, unknown()),
            (2, Outcome::Total(9)),
        ]));
    }

    #[test]
    #[should_panic(expected = "is older than")]
    fn an_answer_from_the_past_is_found() {
        check(&history(&[
            (5, unknown()),
            (1, Outcome::Total(6)),
            (5, Outcome::Total(5)),
        ]));
    }
}
