//! Injects one random fault after another under load. In the end every total must be right.

use statekeeper_harness::cluster::{Cluster, without};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::load::{self, Load};
use statekeeper_harness::seeded_rng;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The process is killed, evicted, and restarted.
    Kill,
    /// The process is killed and restarted at once.
    Restart,
    /// The process is frozen until it is evicted.
    Freeze,
    /// The process leaves, and a new one of its name joins.
    Leave,
    /// The actors of some players are killed on their owner.
    KillPlayers,
    /// Some players are given amounts that crash them.
    CrashPlayers,
}

const KINDS: [Fault; 6] = [
    Fault::Kill,
    Fault::Restart,
    Fault::Freeze,
    Fault::Leave,
    Fault::KillPlayers,
    Fault::CrashPlayers,
];

#[test]
#[ignore = "slow"]
fn whatever_happens_to_one_node_after_the_other_every_total_stays_right() {
    let mut rng = seeded_rng();
    let names = ["a", "b", "c", "d"];
    let cluster = Cluster::with_short_leases(4);
    let players = load::players("player", 16);
    let history = Load::run(&cluster, &names, &players, |load| {
        for _ in 0..at_depth(4, 10, 10) {
            let (fault, name) = (
                rng.pick(&KINDS).expect("a fault"),
                rng.pick(&names).expect("a node"),
            );
            let others = without(&names, name);
            eprintln!("{fault:?} {name}");
            match fault {
                Fault::Kill => {
                    let dead = cluster.kill9(name);
                    cluster.wait_members(&others);
                    cluster.restart(&dead);
                }
                Fault::Restart => {
                    let dead = cluster.kill9(name);
                    cluster.restart(&dead);
                }
                Fault::Freeze => {
                    cluster.stop(name);
                    cluster.wait_members(&others);
                    cluster.cont(name);
                }
                Fault::Leave => {
                    cluster.restart(&cluster.leave(name));
                    assert_eq!(
                        cluster.node(name).ask(&format!("connect {}", others[0])),
                        "true"
                    );
                }
                Fault::KillPlayers => {
                    let node = cluster.node(name);
                    for (player, _) in node.local_players().iter().take(5) {
                        // The player may have moved meanwhile.
                        node.ask(&format!("kill {player}"));
                    }
                }
                Fault::CrashPlayers => {
                    for player in players.iter().take(3) {
                        let crash = cluster
                            .node(name)
                            .ask(&format!("reward_player {player} crash"));
                        assert!(crash.starts_with("** CRASH "), "{crash}");
                    }
                }
            }
            // The next fault waits until all copies are in place, because one backup covers only
            // one loss.
            cluster.wait_serving();
            load.wait_progress();
        }
        load.wait_for_each(&names, 20);
    });
    load::check_nothing_lost(&history, &cluster);
}
