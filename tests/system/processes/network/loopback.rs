//! A deployment whose nodes all have one name, rehearsed on the loopback addresses of one machine.

use std::net::IpAddr;
use std::sync::Arc;

use statekeeper_harness::erlang::write_cookie;
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

/// Starts three nodes, each with its own address and data directory. `name` gives a node's name,
/// and `suffix` ends each entry of their list.
fn three_form_a_cluster(name: impl Fn(usize, IpAddr) -> String, port: u16, suffix: &str) {
    let machines = [(); 3].map(|()| Arc::new(Sandbox::new()));
    let cookie = machines[0].path("cookie");
    write_cookie(&cookie, "a secret of thirty-two characters");
    let entry = |it: &Arc<Sandbox>| format!("app@{}{suffix}", it.addr(port).ip());
    let list = machines.each_ref().map(entry).join(",");
    let nodes = Vec::from_iter(machines.iter().enumerate().map(|(number, machine)| {
        let addr = machine.addr(port);
        let spec = Spec::new(&name(number, addr.ip())).listen(addr);
        let spec = spec.option("--cookie-file", &cookie.to_string_lossy());
        Node::start(machine, spec.option("--connect", &list))
    }));
    wait_until("all three serve as one cluster", || {
        let mut views = nodes.iter().map(Node::view);
        views.all(|view| view.members.len() == 3 && view.state == "serving")
    });
    for (total, node) in (1..).zip(&nodes) {
        assert_eq!(node.reward("player1", 1), total.to_string());
    }
}

#[test]
#[ignore = "slow"]
fn one_name_on_three_loopback_addresses_is_three_nodes() {
    three_form_a_cluster(|_, ip| format!("app@{ip}"), 21_600, ":21600");
}

#[test]
#[ignore = "slow"]
fn their_list_needs_no_ports_if_they_listen_on_the_default_one() {
    three_form_a_cluster(|_, ip| format!("app@{ip}"), 21_500, "");
}

#[test]
#[ignore = "slow"]
fn their_names_may_have_other_hosts_than_their_list() {
    three_form_a_cluster(|number, _| format!("app@n{number}"), 21_600, ":21600");
}
