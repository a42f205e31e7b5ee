//! A full cluster works off a backlog.

use std::fs;

use serde_json::json;
use statekeeper_harness::wait_until;

use super::limited::{LimitedCluster, NODES};
use super::within_limits;

#[test]
#[ignore = "needs Docker"]
fn events_pile_up_beside_a_hung_disk_and_are_archived_after_it() {
    within_limits(|cluster| {
        let hang = cluster.sandbox.path("hang-c");
        fs::write(&hang, "").expect("a file");
        cluster.fill(256, &json!({"Emit": [8, 32_000]}));
        wait_until("the disk counts as failed", || {
            cluster.metric("c", "disk_behind_seconds") > 15
        });
        let waiting = |cluster: &LimitedCluster| -> u64 {
            NODES
                .iter()
                .map(|it| cluster.metric(it, "sends_waiting"))
                .sum()
        };
        assert!(waiting(cluster) > 0);
        fs::remove_file(hang).expect("a file");
        wait_until("all pages are archived", || waiting(cluster) == 0);
    });
}

#[test]
#[ignore = "needs Docker"]
fn a_cluster_that_sends_have_filled_delivers_them_all_through_a_cold_start_and_a_failover() {
    const SENDS: u64 = 10;
    within_limits(|cluster| {
        assert!(cluster.call("receiver", &json!({"Put": [1]})));
        let calls = cluster.fill(usize::MAX, &json!({"Send": [SENDS, 50_000]}));
        let expected = 1 + SENDS * calls as u64;
        cluster.restart("");
        cluster.interrupt("c", || {
            wait_until("copies are missing", || {
                cluster.metric("a", r#"alarm{alarm="copy_missing"}"#) == 1
            });
        });
        wait_until("all sends have arrived", || {
            cluster.reply("receiver", &json!({"Read": []})) >= Some(expected)
        });
        cluster.acknowledged.insert("receiver".to_owned(), expected);
        wait_until("it accepts writes again", || {
            cluster.call("another", &json!({"Put": [200_000]}))
        });
    });
}
