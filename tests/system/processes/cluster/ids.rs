//! Deduplication by client id: a request takes effect once, however late an attempt arrives, and
//! despite wrong clocks.

use std::fs;
use std::path::Path;
use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;

/// The answer to a late attempt whose reply has left the dedup window.
const LATE: &str =
    "error: carried out, but the answer is lost: the actor keeps only its latest answers";

#[test]
#[ignore = "slow"]
fn a_first_try_that_arrives_after_many_other_rewards_is_not_counted_again() {
    // The frozen node must not be evicted, so that its request really reaches the player.
    let long_suspicion = |spec: Spec| spec.option("--suspicion", "300000");
    let cluster = Cluster::start_with(Sandbox::new(), 3, long_suspicion);
    let [a, b, c] = ["a", "b", "c"].map(|name| cluster.node(name));
    let player = cluster.player_on("a", "b");
    let (mut id, mut total) = (0, 1);
    // All these rewards must end before the wait for the first try does, also on a busy machine.
    for (others, answer) in [(40, "1001"), (at_depth(350, 350, 1_000), LATE)] {
        id += 1;
        let reward = format!("reward_player {player} 1000 --id {id}");
        cluster.stop("c");
        thread::scope(|scope| {
            let first_try = scope.spawn(|| c.ask(&reward));
            // The client gets no reply, and retries on another node.
            total += 1_000;
            assert_eq!(b.ask(&reward), total.to_string());
            for _ in 0..others {
                (id, total) = (id + 1, total + 1);
                let other = format!("reward_player {player} 1 --id {id}");
                assert_eq!(a.ask(&other), total.to_string());
            }
            cluster.cont("c");
            assert_eq!(first_try.join().expect("an answer"), answer);
        });
        assert_eq!(b.points(&player), total, "after {others} others");
    }
    // The other nodes deduplicate, too, including the one that has only the backup.
    cluster.kill9("a");
    assert_eq!(b.ask(&format!("reward_player {player} 1000 --id 1")), LATE);
    assert_eq!(c.points(&player), total);
}

/// Moves the incarnation number in a node's record into the future. Each later incarnation exceeds
/// it.
pub(super) fn advance_incarnation(record: &Path, years: u64) {
    const YEAR_US: u64 = 365 * 24 * 60 * 60 * 1_000_000;
    let text = fs::read_to_string(record).expect("its record");
    let words: Vec<&str> = text.splitn(4, ' ').collect();
    let [pid, addr, incarnation, tail] = words[..] else {
        panic!("a record is {words:?}")
    };
    let incarnation = incarnation.parse::<u64>().expect("microseconds") + years * YEAR_US;
    fs::write(record, format!("{pid} {addr} {incarnation} {tail}")).expect("a changed record");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_clock_was_wrong_by_decades_is_answered_again() {
    let cluster = Cluster::start(3);
    let player = cluster.player_on("a", "b");
    let record = cluster.sandbox.record("c");
    let mut total = 1;
    for years in [0, 85, 5, 9] {
        let dead = cluster.kill9("c");
        advance_incarnation(&record, years);
        let c = cluster.restart(&dead);
        cluster.wait_serving();
        // The player compares the request ids that this node issues across all its incarnations.
        for _ in 0..3 {
            total += 1;
            assert_eq!(c.reward(&player, 1), total.to_string(), "{years} years");
        }
    }
}
