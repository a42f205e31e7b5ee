//! Tests each platform's liveness and readiness probes, as the files define them, and client access
//! to the HTTP API.

use statekeeper_harness::http::TOKEN;
use statekeeper_harness::sandbox::run;
use statekeeper_harness::{has, wait_until};

use super::containers::Containers;
use super::files::{self, UNIT};
use super::pods::{self, Pods};
use super::systemd::Systemd;
use super::{Platform, all_serve, answer};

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

#[test]
#[ignore = "slow"]
fn a_pod_that_waits_for_others_is_alive_but_not_ready() {
    let Some(pods) = Pods::new().filter(|_| has("curl")) else {
        return;
    };
    pods.start();
    // Kubernetes probes the pod's address, not its loopback.
    let address = pods.machines().address(0);
    let probes = Probes {
        alive: curl(&files::probe_url("livenessProbe", address)),
        ready: curl(&files::probe_url("readinessProbe", address)),
        api_url: format!("http://app-0.game:{}", files::target_port("game-http")),
    };
    first_node_is_alive_before_it_is_ready(&pods, &probes);
}

/// Kubernetes routes to a pod when its startup probe and then its readiness probe have passed.
#[test]
#[ignore = "slow"]
fn with_one_full_volume_all_pods_return_to_the_service() {
    let Some(mut pods) = Pods::new().filter(|_| has("curl")) else {
        return;
    };
    pods.variable_of_first = Some("STATEKEEPER_DISK_MAX=1M");
    (0..3).for_each(|_| pods.start());
    all_serve(&pods);
    let name = "long".repeat(60);
    let rewards = (0..7_000).map(|number| format!("reward_player {name}{number} 1\n"));
    let shell = pods.beside("app-1", &["--remsh", "app", "--concurrent"]);
    run(shell.expect("it runs"), &String::from_iter(rewards));
    let is_full = || answer(&pods, "app-0", "alarm list").contains("disk_full");
    wait_until("the volume is full", is_full);

    for node in pods.names() {
        pods.stop(&node);
        pods.start();
        let machines = pods.machines().machines();
        let (_, address) = machines.iter().find(|it| it.0 == node).expect("it runs");
        for probe in ["startupProbe", "readinessProbe"] {
            let request = curl(&files::probe_url(probe, *address));
            wait_until(probe, || passes(&pods, &node, &request));
        }
    }
    wait_until("the volume is still full", is_full);
    // On a busy machine, the node may be without a lease for a moment.
    wait_until("the player has its point", || {
        answer(&pods, "app-2", &format!("points {name}0")) == "1\n"
    });
}

#[test]
#[ignore = "slow"]
fn prometheus_reads_the_metrics_of_a_pod_that_is_not_ready_and_nothing_else() {
    let Some(pods) = Pods::new().filter(|_| has("curl")) else {
        return;
    };
    pods.start();
    let (url, [secret, _]) = files::scrape(&pods.machines().address(0).to_string());
    let reads = |url: &str, secret: &str| {
        let mut request = curl(url);
        request.extend(["--oauth2-bearer", pods::secret(secret).1].map(str::to_owned));
        passes(&pods, "app-0", &request)
    };
    wait_until("it is scraped", || reads(&url, &secret));
    let other = url.replace("/metrics", "/openapi.json");
    assert!(reads(&other, "app-token") && !reads(&other, &secret));
}

#[test]
#[ignore = "slow"]
fn a_service_reaches_the_dashboard_of_a_pod_that_is_not_ready() {
    let service = &files::resource("Service", "game-dashboard")["spec"];
    assert_eq!(service["publishNotReadyAddresses"], true);
    let Some(pods) = Pods::new().filter(|_| has("curl")) else {
        return;
    };
    pods.start();
    let port = files::target_port("game-dashboard");
    let (_, token) = pods::secret("app-token");
    for path in ["/", "/cluster"] {
        let request = curl(&format!("http://app-0.game:{port}{path}?token={token}"));
        wait_until(path, || passes(&pods, "app-0", &request));
    }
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
