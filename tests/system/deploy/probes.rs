//! Tests each platform's liveness and readiness probes, as the files define them, and client access
//! to the HTTP API.

use statekeeper_harness::http::TOKEN;
use statekeeper_harness::{has, wait_until};

use super::containers::Containers;
use super::files::{self, UNIT};
use super::systemd::Systemd;
use super::{Platform, all_serve};

/// The commands that probe the first node, on its machine.
struct Probes {
    alive: Vec<String>,
    ready: Vec<String>,
    /// The URL at which clients on other machines reach the HTTP API.
    api_url: String,
}

/// Checks that the first node, which the platform has started, is alive but becomes ready only when
/// the others are up. Clients need the token.
fn first_node_is_alive_before_it_is_ready(platform: &dyn Platform, probes: &Probes) {
    let first = &platform.names()[0];
    wait_until("it is alive", || passes(platform, first, &probes.alive));
    assert!(!passes(platform, first, &probes.ready));

    (0..2).for_each(|_| platform.start());
    all_serve(platform);
    wait_until("it is ready", || passes(platform, first, &probes.ready));
    assert!(passes(platform, first, &probes.alive));

    let other = &platform.names()[1];
    let mut request = curl(&format!("{}/metrics", probes.api_url));
    assert!(!passes(platform, other, &request));
    request.extend(["--oauth2-bearer", TOKEN].map(str::to_owned));
    assert!(passes(platform, other, &request));
}

fn passes(platform: &dyn Platform, node: &str, command: &[String]) -> bool {
    let mut command = platform.machines().beside(node, command).expect("it runs");
    // The environment of this test may set a proxy.
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command.output().expect("it starts").status.success()
}

fn curl(url: &str) -> Vec<String> {
    ["curl", "--fail", url].map(str::to_owned).into()
}

/// Swarm uses the image's health check, and lets a container discover only those that pass it.
#[test]
#[ignore = "slow"]
fn a_container_that_waits_for_others_is_healthy_for_the_image_but_not_for_compose() {
    let Some(containers) = Containers::new().filter(|_| has("curl") && has("busybox")) else {
        return;
    };
    containers.start();
    // The wget of the image is that of BusyBox.
    let of_busybox = |check| [vec!["busybox".to_owned()], check].concat();
    let probes = Probes {
        alive: of_busybox(files::health_check()),
        ready: of_busybox(files::composed_health_check()),
        api_url: "http://game:21580".to_owned(),
    };
    first_node_is_alive_before_it_is_ready(&containers, &probes);
}

#[test]
#[ignore = "slow"]
fn a_machine_that_waits_for_others_is_alive_but_not_ready() {
    let for_balancer = UNIT.lines().find(|line| line.starts_with("#Environment="));
    let settings = &for_balancer.expect("a line to add")[1..];
    let Some(machines) = Systemd::new(settings).filter(|_| has("curl")) else {
        return;
    };
    machines.start();
    let shown = |path| {
        let is_it = |line: &&str| line.starts_with("#   curl ") && line.ends_with(path);
        let line = UNIT.lines().find(is_it).expect("a command in the head");
        line[1..].split_whitespace().map(str::to_owned).collect()
    };
    let probes = Probes {
        alive: shown("/healthz"),
        ready: shown("/readyz"),
        api_url: "http://host1:21580".to_owned(),
    };
    first_node_is_alive_before_it_is_ready(&machines, &probes);
}
