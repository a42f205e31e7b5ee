//! A member is identified by its store, even if its host has a new name and address at each start,
//! as a container has.

use std::path::Path;
use std::sync::Arc;

use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

use super::stage::{ABC, POWER_CUTS, Stage, copy};

const PORT: u16 = 21_500;

/// Nodes of these short names, each on a new host: the address of a sandbox that lives as long as
/// the test.
fn on_new_hosts(hosts: &mut Vec<Sandbox>, nodes: &[(&str, &Path)]) -> Vec<Spec> {
    let mut specs = Vec::new();
    for (name, data) in nodes {
        let host = Sandbox::new();
        let addr = host.addr(PORT);
        hosts.push(host);
        let spec = Spec::new(&format!("{name}@{}", addr.ip())).listen(addr);
        specs.push(
            spec.option("--data", &data.to_string_lossy())
                .env(POWER_CUTS, "3600000"),
        );
    }
    let list: Vec<String> = specs
        .iter()
        .map(|it| format!("{}:{PORT}", it.name))
        .collect();
    let connect = |spec: Spec| spec.option("--connect", &list.join(","));
    specs.into_iter().map(connect).collect()
}

/// Restarts a stopped cluster on new hosts, and after a power loss on yet other ones.
fn move_twice(stage: &Stage, data: [&Path; 3]) {
    let (mut hosts, nodes) = (Vec::new(), Vec::from_iter(ABC.into_iter().zip(data)));
    stage.start_as(on_new_hosts(&mut hosts, &nodes));
    stage.check_all();
    stage.lose_power();
    stage.start_as(on_new_hosts(&mut hosts, &nodes));
    stage.check_all();
}

#[test]
#[ignore = "slow"]
fn nodes_come_back_on_other_hosts_each_with_its_data_directory() {
    let stage = Stage::new();
    stage.stop_all();
    move_twice(
        &stage,
        [&stage.data("a"), &stage.data("b"), &stage.data("c")],
    );
}

#[test]
#[ignore = "slow"]
fn nodes_come_back_on_other_hosts_with_one_data_directory() {
    let stage = Stage::new();
    stage.stop_all();
    let shared = stage.data("all");
    for name in ABC {
        copy(&stage.store_dir(name), &shared.join(format!("{name}.disk")));
    }
    move_twice(&stage, [&shared; 3]);
}

#[test]
#[ignore = "slow"]
fn nodes_of_one_short_name_share_a_data_directory_and_come_back_on_other_hosts() {
    let (sandbox, mut hosts) = (Arc::new(Sandbox::new()), Vec::new());
    let data = sandbox.path("data");
    for run_number in 1..=3 {
        let specs = on_new_hosts(
            &mut hosts,
            &[("app", &data), ("app", &data), ("web", &data)],
        );
        let nodes: Vec<Node> = specs
            .into_iter()
            .map(|spec| Node::start(&sandbox, spec))
            .collect();
        wait_until("all serve", || {
            let mut views = nodes.iter().map(Node::view);
            views.all(|view| {
                view.members.len() == 3 && view.state == "serving" && !view.possible_loss
            })
        });
        for (number, node) in nodes.iter().cycle().take(30).enumerate() {
            assert_eq!(
                node.reward(&format!("player{number}"), 1),
                run_number.to_string()
            );
        }
        // The node may end before it has answered.
        let _ = nodes[0].try_ask("stop_all");
        for node in &nodes {
            assert!(node.wait_for_end().success());
        }
    }
    assert!(data.join("app~2.disk").exists() && !data.join("app~3.disk").exists());
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_store_that_runs_beside_its_original_is_not_admitted() {
    let stage = Stage::new();
    stage.wait_safe("a");
    let (host, data) = (Sandbox::new(), stage.data("copy"));
    copy(&stage.store_dir("a"), &data.join("a.disk"));
    stage.work();
    let spec = Spec::new(&format!("a@{}", host.addr(PORT).ip()))
        .listen(host.addr(PORT))
        .option("--data", &data.to_string_lossy())
        .option("--call-timeout", "2000")
        .option(
            "--connect",
            &format!("b@{}", stage.cluster.node("b").addr()),
        );
    let twin = Node::start(&stage.cluster.sandbox, spec);
    let refusal = wait_for("the copy says why it waits", || {
        let answer = twin.ask("reward_player nobody 1");
        assert!(answer.starts_with("error: "), "{answer}");
        answer
            .contains("a copy of this node's data directory")
            .then_some(answer)
    });
    assert!(refusal.contains("empty data directory"), "{refusal}");
    stage.check_all();
}
