//! A deletion with an id is idempotent, however late its first attempt arrives.

use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;

#[test]
#[ignore = "slow"]
fn a_first_try_to_delete_that_arrives_late_takes_nothing_that_was_written_since() {
    // The others evict the frozen node in the first case, and wait for it in the second.
    for suspicion in ["1500", "60000"] {
        let timings = |spec: Spec| spec.option("--suspicion", suspicion);
        let cluster = Cluster::start_with(Sandbox::with_short_leases(), 3, timings);
        let [a, b, c] = ["a", "b", "c"].map(|name| cluster.node(name));
        let player = cluster.player_on("a", "b");
        for (id, others) in [(1, 1), (2, 100)] {
            let delete = format!("delete_player {player} --id {id}");
            cluster.stop("c");
            thread::scope(|scope| {
                let first_try = scope.spawn(|| c.ask(&delete));
                if suspicion == "1500" {
                    cluster.wait_members(&["a", "b"]);
                }
                // The client gets no reply, deletes through another node, and writes again.
                let deleted = b.ask(&delete);
                assert!(!deleted.starts_with("error"), "{deleted}");
                for total in 1..=others {
                    let reward = format!("reward_player {player} 1 --id {total}{id}");
                    assert_eq!(b.ask(&reward), total.to_string());
                }
                cluster.cont("c");
                first_try.join().expect("an answer");
                cluster.wait_serving();
                // The client of this node may only have been told that the node was partitioned, so
                // it retries.
                let late = c.ask(&delete);
                assert!(late == deleted || late.contains("carried out"), "{late}");
            });
            assert_eq!(a.points(&player), others, "{suspicion}");
        }
    }
}
