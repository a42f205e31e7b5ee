//! Power losses in the middle of a rolling upgrade from the previous release, and of its rollback.

use std::path::Path;

use statekeeper_harness::programs::{binary, previous_release};

use super::stage::{ABC, Stage, files};

/// The client calls through all nodes, so each release answers durable calls for owners of the
/// other one.
#[test]
#[ignore = "builds the previous release"]
fn no_durable_call_is_lost_in_a_power_loss_halfway_through_an_upgrade() {
    let previous = previous_release();
    let current = Path::new(binary());
    let stage = Stage::with(&ABC, |spec| spec.program(previous).flag("--durable"));
    for (name, program) in [("a", current), ("b", current), ("a", previous)] {
        assert!(stage.terminate(&[name]));
        stage.start_as(vec![stage.spec(name).program(program)]);
        stage.cluster.wait_serving();
        // From here on, a durable call waits only for the disks of its copies.
        stage.wait_safe(name);
        let node = stage.cluster.node(name);
        assert_eq!(node.ask("node ok-to-stop --wait 1m"), "ok");
        stage.wait_acknowledged(60);

        let nodes = stage.cluster.nodes();
        stage.lose_power_after_durable_calls(&ABC);
        stage.start_as(nodes.iter().map(|node| node.spec.clone()).collect());
        stage.check_all();
    }

    stage.wait_acknowledged(60);
    stage.lose_power_after_durable_calls(&ABC);
    let mut logs = files(&stage.store_dir("b")).into_values();
    assert!(logs.any(|log| log.ends_with(&[0; 64])), "b has zeros ahead");
    stage.start_as(ABC.map(|name| stage.spec(name).program(previous)).into());
    stage.check_all();
}
