//! The memory budget, with the kernel as the judge: it kills a container that exceeds its limit.

mod backlogs;
mod limited;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::thread;

use serde_json::json;
use statekeeper_harness::http::{Request, Response};
use statekeeper_harness::{lock, wait_until};

use self::limited::{LIMIT, LimitedCluster, NODES};

/// Runs a scenario, and checks that no node was killed and no state is lost. The scenarios take
/// turns, since each keeps all cores busy.
fn within_limits(scenario: fn(&mut LimitedCluster)) {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = lock(&TURN);
    if let Some(cluster) = &mut LimitedCluster::start() {
        scenario(cluster);
        cluster.read_all();
        cluster.assert_all_run();
    }
}

/// A node may refuse a part of a burst as overloaded.
fn assert_some_succeed(responses: &[Response]) {
    let statuses = BTreeSet::from_iter(responses.iter().map(|it| it.status));
    assert_eq!(&statuses - &[503].into(), [200].into());
}

#[test]
#[ignore = "needs Docker"]
fn a_full_cluster_survives_an_export_bursts_a_cold_start_and_a_failover_and_follows_its_limit() {
    within_limits(|cluster| {
        let put = json!({"Put": [200_000]});
        let count = cluster.fill(usize::MAX, &put);
        assert!(count * 200_000 > LIMIT as usize / 2, "only {count} actors");
        let lines = cluster.eval("export -", "| grep -c xxxxxxxx");
        assert_eq!(lines, count.to_string());

        for target in ["", "?committed=true", "/changes"] {
            let read = |at| Request::new(&format!("GET /servers/item/item{at}{target}"));
            assert_some_succeed(&cluster.at_once(count.min(400), read));
        }
        let large = json!({"Upload": ["x".repeat(1_000_000)]}).to_string();
        let call = |at| Request::new(&format!("POST /servers/item/item{at}")).json(&large);
        assert_some_succeed(&cluster.at_once(128, call));

        cluster.restart("");
        cluster.read_all();
        cluster.assert_all_run();

        cluster.sh(&format!("docker rm --force {}", cluster.container("c")));
        cluster.read_all();

        for node in ["a", "b"] {
            let (limit, container) = (2 * LIMIT, cluster.container(node));
            cluster.sh(&format!(
                "docker update --memory {limit} --memory-swap {limit} {container}"
            ));
            wait_until("the budget follows", || {
                cluster.metric(node, "memory_max_bytes") == limit
            });
        }
        wait_until("it accepts writes again", || cluster.call("another", &put));
    });
}

#[test]
#[ignore = "needs Docker"]
fn a_cluster_full_of_events_survives_slow_readers_and_a_shorter_retention_frees_it() {
    const ACTORS: usize = 12;
    within_limits(|cluster| {
        cluster.fill(ACTORS, &json!({"Emit": [4, 60_000]}));
        let get = |at, what| Request::new(&format!("GET /servers/item/item{}/{what}", at % ACTORS));
        assert_some_succeed(&cluster.at_once(100, |at| get(at, "history")));
        let streams = cluster.at_once(300, |at| get(at, "events"));
        assert_some_succeed(&streams);
        let open = streams.iter().filter(|it| it.status == 200).count() as u64;
        let stalled = r#"http_connections_closed_total{reason="stalled"}"#;
        wait_until("most streams are closed", || {
            cluster.metric("a", stalled) + 50 >= open
        });
        cluster.read_all();
        drop(streams);

        cluster.restart("-e SHORT_RETENTION=1");
        for key in Vec::from_iter(cluster.acknowledged.keys().cloned()) {
            assert!(
                cluster.call(&key, &json!({"Emit": [1, 1]})),
                "{key} stays full"
            );
        }
        wait_until("the events are dropped", || {
            NODES
                .iter()
                .all(|it| cluster.metric(it, "memory_stored_bytes") < LIMIT / 8)
        });
        wait_until("it accepts writes again", || {
            cluster.call("another", &json!({"Put": [200_000]}))
        });
    });
}

/// Kills the third node while so many clients send bursts of requests to the first, and starts it
/// again after a burst without it.
fn fail_over_under(
    cluster: &LimitedCluster,
    clients: usize,
    request: impl Fn(usize) -> Request + Sync,
) {
    let burst = || assert_some_succeed(&cluster.at_once(clients, &request));
    burst();
    thread::scope(|scope| {
        scope.spawn(|| (0..3).for_each(|_| drop(cluster.at_once(clients, &request))));
        cluster.interrupt("c", || {
            wait_until("the view has changed", || {
                cluster.metric("a", "members") == 2
            });
            (0..2).for_each(|_| burst());
        });
    });
}

#[test]
#[ignore = "needs Docker"]
fn a_cluster_full_of_events_survives_a_failover_while_clients_read_their_histories() {
    const ACTORS: usize = 16;
    within_limits(|cluster| {
        cluster.fill(ACTORS, &json!({"Emit": [4, 100_000]}));
        let path = |at| format!("GET /servers/item/item{}/history?limit=1000", at % ACTORS);
        fail_over_under(cluster, 24, |at| Request::new(&path(at)));
    });
}

#[test]
#[ignore = "needs Docker"]
fn a_cluster_full_of_large_states_survives_many_callers_and_a_failover() {
    within_limits(|cluster| {
        let count = cluster.fill(usize::MAX, &json!({"Put": [3_000_000]}));
        let read = json!({"Read": []}).to_string();
        let call = |at| Request::new(&format!("POST /servers/item/item{}", at % count)).json(&read);
        fail_over_under(cluster, 32, call);
        cluster.eval("wait_safe", "");
    });
}

#[test]
#[ignore = "needs Docker"]
fn a_cluster_with_room_on_its_disks_holds_more_than_its_memory() {
    const ACTORS: usize = 800;
    within_limits(|cluster| {
        cluster.restart("-e STATEKEEPER_DISK_MAX=8GiB");
        for at in 0..ACTORS {
            assert!(cluster.call(&format!("item{at}"), &json!({"Put": [400_000]})));
        }
        assert!(cluster.metric("a", "offloaded_bytes") > LIMIT);
        cluster.interrupt("c", || {
            wait_until("the others have all copies", || {
                cluster.metric("a", "offloaded_actors") > 3 * ACTORS as u64 / 4
            });
        });
        let lines = cluster.eval("export -", "| grep -c xxxxxxxx");
        assert_eq!(lines, ACTORS.to_string());
        assert!(cluster.metric("a", "load_seconds_count") > 0);
        cluster.restart("-e STATEKEEPER_DISK_MAX=8GiB");
    });
}

#[test]
#[ignore = "needs Docker"]
fn the_memory_between_deleted_states_returns_to_the_kernel() {
    within_limits(|cluster| {
        // The allocator keeps states of this size in its heap.
        let count = cluster.fill(usize::MAX, &json!({"Put": [100_000]}));
        let resident = |cluster: &LimitedCluster| cluster.metric("a", "memory_resident_bytes");
        let before = resident(cluster);
        for key in (0..count).step_by(2).map(|at| format!("item{at}")) {
            let delete = Request::new(&format!("DELETE /servers/item/{key}"));
            assert_eq!(
                delete.send(cluster.addr("a")).expect("a response").status,
                204
            );
            cluster.acknowledged.remove(&key);
        }
        wait_until("the memory has returned", || {
            resident(cluster) < before - LIMIT / 16
        });
    });
}
