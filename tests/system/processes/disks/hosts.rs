//! A member is identified by its store, even if its host has a new name and address at each start,
//! as a container has.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;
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

/// The cluster is scaled from four nodes to three. Then all but the survivors are lost with their
/// stores, and one of their replacements takes the store of the fourth.
fn lose_stores_beside_a_spare_one(survivors: usize) {
    let sandbox = Arc::new(Sandbox::new());
    let data = sandbox.path("data");
    let mut hosts = Vec::new();
    // The nodes share one log.
    let start = |spec: Spec| {
        let log_len = sandbox.log("app").len();
        let node = Node::start(&sandbox, spec);
        let store = wait_for("the log names the store", || {
            let log = sandbox.log("app");
            let (_, rest) = log[log_len..].split_once("this node uses the store ")?;
            Some(PathBuf::from(rest.split_whitespace().next()?))
        });
        (node, store)
    };
    let specs = on_new_hosts(&mut hosts, &[("app", &*data); 4]);
    let (mut nodes, stores): (Vec<Node>, Vec<PathBuf>) = specs.iter().cloned().map(start).unzip();
    let reward_all = |members: usize| {
        wait_until("all are members", || {
            nodes[0].view().members.len() == members
        });
        assert_eq!(nodes[0].ask("wait_safe"), "ok");
        (0..30).for_each(|number| drop(nodes[0].reward(&format!("player{number}"), 1)));
    };
    reward_all(4);
    assert!(nodes[3].terminate().success());
    reward_all(3);
    nodes[survivors..3]
        .iter()
        .for_each(|node| node.signal(Signal::SIGSTOP));
    for index in survivors..3 {
        nodes[index].kill9();
        fs::remove_dir_all(&stores[index]).expect("a store");
    }
    nodes.truncate(survivors);
    let replacements = on_new_hosts(&mut hosts, &vec![("app", &*data); 3 - survivors]);
    let spare = stores[3].file_name().expect("a name").display();
    let taker = &replacements[0].name;
    let warning =
        format!("actors may go back to their states in {spare} of {taker} (last written at 2");
    nodes.extend(replacements.into_iter().map(|spec| start(spec).0));

    let has_warning = |kind: &str| {
        let mut alarms = nodes[0].alarms().into_iter();
        alarms.any(|alarm| alarm.contains(kind) && alarm.contains(&warning))
    };
    wait_until("the wait names the store", || {
        let refusal = nodes[0].ask(&format!("forget {}", specs[2].name));
        refusal.contains(&warning) && nodes[0].lines("view").concat().contains(&warning)
    });
    // An outdated spare store needs its own consent. A second one would end the alarm.
    let mut has_consented = false;
    wait_until("the cluster goes on", || {
        for lost in &specs[survivors..] {
            nodes[0].lines(&format!("forget {} --accept-loss", lost.name));
        }
        let view = nodes[0].lines("view").concat();
        if !has_consented && view.contains("older than the others") {
            has_consented = nodes[0].ask("cluster accept-loss") == "ok";
        }
        nodes[0].view().state == "serving"
    });
    wait_until("the alarm names the store", || has_warning("possible_loss"));
    let log = sandbox.log("app");
    assert!(log.contains(&format!(": {warning}")), "{log}");
    assert!(!log.contains("of those that have, write-behind"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_spare_store_is_named_after_the_loss_of_two_stores() {
    lose_stores_beside_a_spare_one(1);
}

#[test]
#[ignore = "slow"]
fn a_spare_store_is_named_after_the_loss_of_all_others() {
    lose_stores_beside_a_spare_one(0);
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_store_that_runs_beside_its_original_is_not_admitted() {
    let stage = Stage::new();
    stage.wait_safe("a");
    let (host, data) = (Sandbox::new(), stage.data("copy"));
    stage.without_client(|| copy(&stage.store_dir("a"), &data.join("a.disk")));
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
    assert!(refusal.contains("a new --data"), "{refusal}");
    stage.check_all();
}
