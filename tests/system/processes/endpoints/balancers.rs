//! Tests the nginx and HAProxy files in `examples/deploy`, each with its real load balancer in
//! front of real nodes. Only addresses and paths are replaced.

use std::fs;
use std::io::{self, Read};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::unistd::geteuid;
use serde_json::json;
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{
    Request, Response, SITE, TOKEN, http_addr, make_certificate, with_http,
};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{lock, wait_until};

const NGINX: &str = include_str!("../../../../examples/deploy/nginx.conf");
const HAPROXY: &str = include_str!("../../../../examples/deploy/haproxy.cfg");

/// The main nginx file, which includes ours. As a single process, nginx exits with its test.
const AROUND_NGINX: &str = "daemon off; master_process off; pid nginx.pid; events {} http { include statekeeper.conf;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp; access_log off; }";

const NODES: [&str; 3] = ["a", "b", "c"];
const PLAIN_PORT: u16 = 8080;
pub(super) const TLS_PORT: u16 = 8443;
const DNS_PORT: u16 = 8053;

/// How many clients generate the load.
const CLIENTS: usize = 4;
/// The pause between two requests of one client, since all tests share the machine.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Nginx,
    Haproxy,
}

#[test]
#[ignore = "slow"]
fn behind_nginx_a_drained_and_a_killed_node_cost_no_request() {
    with_nodes(Kind::Nginx, lose_nodes_under_load);
}

#[test]
#[ignore = "slow"]
fn behind_haproxy_a_drained_and_a_killed_node_cost_no_request() {
    with_nodes(Kind::Haproxy, lose_nodes_under_load);
}

#[test]
#[ignore = "slow"]
fn nginx_asks_the_next_node_and_a_reward_counts_once() {
    with_nodes(Kind::Nginx, reward_past_bad_nodes);
}

#[test]
#[ignore = "slow"]
fn haproxy_asks_the_next_node_and_a_reward_counts_once() {
    with_nodes(Kind::Haproxy, reward_past_bad_nodes);
}

#[test]
#[ignore = "slow"]
fn nginx_passes_on_what_a_browser_needs_and_logs_no_token() {
    with_nodes(Kind::Nginx, browse);
}

#[test]
#[ignore = "slow"]
fn haproxy_passes_on_what_a_browser_needs_and_logs_no_token() {
    with_nodes(Kind::Haproxy, browse);
}

#[test]
#[ignore = "slow"]
fn without_nodes_nginx_tells_an_event_source_to_reconnect() {
    follow_without_nodes(Kind::Nginx);
}

#[test]
#[ignore = "slow"]
fn without_nodes_haproxy_tells_an_event_source_to_reconnect() {
    follow_without_nodes(Kind::Haproxy);
}

#[test]
#[ignore = "slow"]
fn haproxy_starts_with_an_unknown_name_and_follows_its_address() {
    with_nodes(Kind::Haproxy, |kind, cluster| {
        let sandbox = &cluster.sandbox;
        let (address, node) = (serve_dns(sandbox), http_addr(sandbox, "a"));
        let closed = sandbox.addr(1).to_string();
        let upstreams = [format!("a.test:{}", node.port()), closed.clone(), closed];
        let balancer = Balancer::start(kind, sandbox, upstreams);
        let status = || balancer.send(&Request::new("GET /readyz")).status;
        assert_eq!(status(), 503);

        let elsewhere = Sandbox::new();
        for (ip, expected) in [(node.ip(), 200), (elsewhere.addr(0).ip(), 503)] {
            *lock(&address) = ip.to_string().parse().ok();
            wait_until(&format!("requests go to {ip}"), || status() == expected);
        }
    });
}

#[test]
#[ignore = "slow"]
fn in_an_outage_nginx_passes_on_the_dashboard_and_the_errors_of_a_node() {
    diagnose_outages(Kind::Nginx);
}

#[test]
#[ignore = "slow"]
fn in_an_outage_haproxy_passes_on_the_dashboard_and_the_errors_of_a_node() {
    diagnose_outages(Kind::Haproxy);
}

/// Runs a scenario with three nodes that share a token, if that load balancer is installed.
fn with_nodes(kind: Kind, scenario: fn(Kind, &Cluster)) {
    if !kind.is_installed() {
        return;
    }
    // The guardian reports a killed node, so the nodes can have long timeouts for a busy machine.
    let options = |sandbox: &Sandbox, spec| with_http(sandbox, spec).flag("--http-proxy");
    let cluster = Cluster::start_in(Sandbox::new(), 3, options);
    scenario(kind, &cluster);
}

fn lose_nodes_under_load(kind: Kind, cluster: &Cluster) {
    let balancer = Balancer::start(kind, &cluster.sandbox, upstreams(cluster));
    let clients = ClientLoop::default();
    let all_get_requests = || {
        for node in cluster.nodes() {
            let before = calls(cluster, node.name());
            clients.wait_until(&format!("{} gets requests", node.name()), || {
                calls(cluster, node.name()) >= before + 20
            });
        }
    };
    let counters = (0..CLIENTS).map(|number| {
        let (balancer, clients) = (&balancer, &clients);
        move || count(balancer, &format!("client{number}"), clients)
    });
    clients.run(counters, || {
        all_get_requests();

        let drained = cluster.take("a");
        assert!(drained.terminate().success());
        all_get_requests();

        let back = cluster.restart(&drained);
        cluster.wait_serving();
        assert_eq!(back.ask("wait_safe"), "ok");
        all_get_requests();

        cluster.kill9("b");
        all_get_requests();
    });
}

/// Rewards a player until the test stops. This client sends no idempotency keys, and never retries.
fn count(balancer: &Balancer, player: &str, clients: &ClientLoop) {
    let mut total = 0;
    clients.repeat(|| {
        total += 1;
        balancer.rewards(&reward(player), total);
        PAUSE
    });
}

/// One node executes each reward, but its response is lost. Another node is in no cluster, and
/// answers 503.
fn reward_past_bad_nodes(kind: Kind, cluster: &Cluster) {
    let sandbox = &cluster.sandbox;
    let (lossy, lost) = lose_answers(sandbox, http_addr(sandbox, "a"));
    cluster.add_as(with_http(sandbox, cluster.spec("d")));
    let balancer = Balancer::start(
        kind,
        sandbox,
        [lossy, http_addr(sandbox, "d"), http_addr(sandbox, "b")],
    );
    if kind == Kind::Haproxy {
        let is_out = |line: &str| line.contains("node2 is DOWN") && line.contains("code: 503");
        wait_until("/readyz takes the node out", || {
            sandbox.log("balancer").lines().any(is_out)
        });
    }
    for total in 1..=6 {
        balancer.rewards(&reward("player1"), total);
    }
    assert!(lost.load(Relaxed) > 0, "no answer was lost");

    // The balancer preserves a client's idempotency key, even one that the balancer generated.
    let response = balancer.rewards(&reward("player1"), 7);
    let given = response.header("idempotency-key").expect("the key");
    for (key, total) in [(given, 7), ("mine, 1", 8), ("mine, 1", 8), ("mine, 2", 9)] {
        balancer.rewards(&reward("player1").header("idempotency-key", key), total);
    }
}

fn browse(kind: Kind, cluster: &Cluster) {
    let sandbox = &cluster.sandbox;
    let balancer = Balancer::start(kind, sandbox, upstreams(cluster));
    let site = format!("{SITE}:{TLS_PORT}");
    let follow = Request::new(&format!("GET /servers/player/a%2Fb/changes?token={TOKEN}"));
    let mut events = balancer.send(&follow.without("authorization"));
    assert_eq!(events.status, 200);
    for total in 1..=2 {
        let request = reward("a%2Fb").header("host", &site);
        balancer.rewards(&request.header("origin", &format!("https://{site}")), total);
        let mut seen = String::new();
        wait_until("the event comes", || {
            seen += &events.piece().expect("an event");
            seen.contains(&format!("data: {{\"points\":{total}}}"))
        });
    }

    let mut curl = sandbox.command("curl");
    curl.arg("--cacert").arg(sandbox.path("statekeeper.pem"));
    curl.args(["--resolve", &format!("{site}:{}", balancer.addr.ip())]);
    curl.arg(format!("https://{site}/counts/player?token={TOKEN}"));
    let ended = run(curl, "");
    assert_eq!(ended.stdout, "{\"count\":1}\n", "{ended:?}");
    sandbox.wait_logged("balancer", "/counts/player");
    assert!(!sandbox.log("balancer").contains(TOKEN));
}

/// The last node has no quorum, then waits for the stores of the others, and then refuses because
/// their data may be lost.
fn diagnose_outages(kind: Kind) {
    if !kind.is_installed() {
        return;
    }
    let cluster = Cluster::empty(Sandbox::with_short_leases());
    let sandbox = &cluster.sandbox;
    // Without guardians and a shared data directory, a killed node looks like a lost machine.
    let spec = |name: &str, seeds: &[&str]| {
        with_http(sandbox, cluster.spec_among(name, seeds))
            .flag("--http-proxy")
            .flag("--no-guardian")
            .option("--call-timeout", "300")
            .option("--on-possible-loss", "refuse")
    };
    cluster.add_all(NODES.map(|name| spec(name, &NODES)));
    cluster.wait_serving();
    let balancer = Balancer::start(kind, sandbox, upstreams(&cluster));
    let error = || balancer.send(&reward("ann")).text().expect("a body");
    let explains = |advice: &str| {
        wait_until(&format!("a refused call shows '{advice}'"), || {
            error().contains(advice)
        });
        // Each node is the first attempt once.
        for _ in NODES {
            let error = error();
            assert!(error.contains(advice), "{error}");
        }
        for (line, status, text) in [
            ("GET /", 200, "<title>"),
            ("GET /cluster", 200, "a@"),
            ("GET /readyz", 503, "not_serving"),
        ] {
            for _ in NODES {
                let mut response = balancer.send(&Request::new(line));
                let body = response.text().expect("a body");
                assert!(
                    response.status == status && body.contains(text),
                    "{line}: {body}"
                );
            }
        }
    };
    assert_eq!(cluster.node("a").ask("wait_safe"), "ok");

    cluster.kill_at_once(&["b", "c"]);
    if kind == Kind::Haproxy {
        sandbox.wait_logged("balancer", "backend nodes has no server available");
    }
    explains("backup recover");

    let last = cluster.restart(&cluster.kill9("a"));
    explains("backup recover");

    wait_until("the node goes on without the others", || {
        let awaited = last.value("view", "waiting for: ").unwrap_or_default();
        last.lines(&format!(
            "forget {} --accept-loss",
            awaited.replace(',', " ")
        ));
        error().contains("this node is alone")
    });
    cluster.add_as(spec("d", &["a"]));
    explains("cluster accept-loss");
}

/// No node listens, or each closes its connections without a response.
fn follow_without_nodes(kind: Kind) {
    if !kind.is_installed() {
        return;
    }
    for accepts in [false, true] {
        let sandbox = Sandbox::new();
        let upstreams = NODES.map(|name| http_addr(&sandbox, name));
        for upstream in upstreams.iter().filter(|_| accepts) {
            let listener = TcpListener::bind(upstream).expect("a port");
            thread::spawn(move || listener.incoming().for_each(drop));
        }
        let balancer = Balancer::start(kind, &sandbox, upstreams);
        let follow = Request::new("GET /servers/player/ann/changes");
        let is_told_to_reconnect = || {
            let mut events = balancer.send(&follow.clone().header("accept", "text/event-stream"));
            assert_eq!(events.status, 200);
            assert_eq!(events.header("content-type"), Some("text/event-stream"));
            assert_eq!(events.header("cache-control"), Some("no-store"));
            let body = events.text().expect("a stream that ends");
            assert!(body.lines().any(|line| line == "retry: 1000"), "{body}");
        };
        is_told_to_reconnect();
        if kind == Kind::Haproxy {
            sandbox.wait_logged("balancer", "backend outage has no server available");
            is_told_to_reconnect();
        }
        // A call that has failed must never look like a success.
        for other in [follow, reward("ann").header("accept", "text/event-stream")] {
            assert!([502, 503].contains(&balancer.send(&other).status));
        }
    }
}

/// A running load balancer. It logs to the sandbox.
pub(crate) struct Balancer {
    pub(super) addr: SocketAddr,
    _process: KillOnDrop,
}

impl Balancer {
    pub(crate) fn start(kind: Kind, sandbox: &Sandbox, upstreams: [impl ToString; 3]) -> Self {
        Self::with_timeout(kind, sandbox, upstreams, "20s")
    }

    /// Starts a load balancer that closes an idle response after that time.
    pub(super) fn with_timeout(
        kind: Kind,
        sandbox: &Sandbox,
        upstreams: [impl ToString; 3],
        timeout: &str,
    ) -> Self {
        make_certificate(sandbox);
        let (addr, dir) = (sandbox.addr(PLAIN_PORT), sandbox.path(""));
        let mut config = replaced(&kind.config(sandbox), "20s", timeout);
        for (number, upstream) in (1..).zip(upstreams) {
            config = replaced(&config, &format!("host{number}:21580"), upstream);
        }
        config = replaced(&config, "127.0.0.1:8080", addr);
        config = replaced(&config, "/etc/ssl/", dir.display());
        fs::write(sandbox.path("statekeeper.conf"), config).expect("a file");

        let mut command = sandbox.command(kind.program());
        match kind {
            Kind::Nginx => {
                fs::write(sandbox.path("nginx.conf"), AROUND_NGINX).expect("a file");
                command
                    .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
                    .arg(&dir)
            }
            // With no attempts, the C library asks no DNS server of this machine.
            Kind::Haproxy => {
                command
                    .env("RES_OPTIONS", "attempts:0")
                    .args(["-db", "-f", "statekeeper.conf"])
            }
        };
        let log = sandbox.open_log("balancer");
        command.current_dir(&dir).stderr(log);
        let mut process = KillOnDrop::spawn(&mut command);
        wait_until("the balancer listens", || {
            assert_eq!(process.exit_status(), None);
            TcpStream::connect(addr).is_ok()
        });
        Self {
            addr,
            _process: process,
        }
    }

    pub(crate) fn send(&self, request: &Request) -> Response {
        request.send(self.addr).expect("the balancer answers")
    }

    /// Sends a reward once, and expects that total.
    #[track_caller]
    fn rewards(&self, request: &Request, total: u64) -> Response {
        let mut response = self.send(request);
        let answer = response.text().expect("a body");
        assert_eq!(
            (response.status, answer),
            (200, format!("{}\n", json!({ "Ok": total })))
        );
        response
    }
}

impl Kind {
    /// The path on Debian. Few users have that directory in their `PATH`.
    fn program(self) -> &'static str {
        match self {
            Self::Nginx => "/usr/sbin/nginx",
            Self::Haproxy => "/usr/sbin/haproxy",
        }
    }

    /// Whether it and the tests' tools are installed. If not, the test is reported as skipped.
    pub(crate) fn is_installed(self) -> bool {
        let is_missing = |program: &&str| Command::new(program).arg("-h").output().is_err();
        let missing = [self.program(), "openssl", "curl"]
            .into_iter()
            .find(is_missing);
        if let Some(program) = missing {
            skipped("a balancer", &format!("{program} is not installed"));
        }
        missing.is_none()
    }

    /// The balancer's configuration, with the sandbox's own TLS port, log and DNS server.
    fn config(self, sandbox: &Sandbox) -> String {
        let tls = format!(" {} ssl", sandbox.addr(TLS_PORT));
        match self {
            Self::Nginx => {
                let log = sandbox.log_file("balancer");
                replaced(
                    &replaced(NGINX, " 443 ssl", tls),
                    "/var/log/nginx/statekeeper.log",
                    log.display(),
                )
            }
            Self::Haproxy => {
                let config = replaced(&replaced(HAPROXY, " :443 ssl", tls), "/dev/log", "stderr");
                let dns = format!("nameserver mock {}", sandbox.addr(DNS_PORT));
                let config = replaced(&config, "parse-resolv-conf", dns);
                // Only root can become another user.
                match geteuid().is_root() {
                    true => config,
                    false => replaced(&config, "user haproxy", ""),
                }
            }
        }
    }
}

/// A proxy in front of a node's HTTP API. When the node answers a `POST`, the proxy closes the
/// connection instead, and counts that.
pub(super) fn lose_answers(
    sandbox: &Sandbox,
    upstream: SocketAddr,
) -> (SocketAddr, Arc<AtomicU64>) {
    let listener = TcpListener::bind(sandbox.addr(0)).expect("a port");
    let (addr, lost) = (
        listener.local_addr().expect("its address"),
        Arc::new(AtomicU64::new(0)),
    );
    let counted = Arc::clone(&lost);
    let relay = move |client: TcpStream| -> io::Result<()> {
        let (node, mut first) = (TcpStream::connect(upstream)?, [0]);
        client.peek(&mut first)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                io::copy(&mut &client, &mut &node).and_then(|_| node.shutdown(Shutdown::Both))
            });
            if first != *b"P" {
                // HAProxy resets the connections of its checks.
                let _ = io::copy(&mut &node, &mut &client);
            } else if (&node).read_exact(&mut [0]).is_ok() {
                counted.fetch_add(1, Relaxed);
            }
            client.shutdown(Shutdown::Both)
        })
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let relay = relay.clone();
            thread::spawn(move || relay(client));
        }
    });
    (addr, lost)
}

/// A DNS server that gives every name the returned address. While that is None, it knows no name.
fn serve_dns(sandbox: &Sandbox) -> Arc<Mutex<Option<Ipv4Addr>>> {
    const HEADER_LEN: usize = 12;
    let socket = UdpSocket::bind(sandbox.addr(DNS_PORT)).expect("a port");
    let address = Arc::new(Mutex::new(None::<Ipv4Addr>));
    let current = Arc::clone(&address);
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            // The question is a name that ends with a zero, a type and a class (RFC 1035, 4.1).
            let name_len = query[HEADER_LEN..].iter().position(|byte| *byte == 0);
            let mut reply = query[..HEADER_LEN + name_len.expect("a name") + 5].to_vec();
            let is_for_ipv4 = reply.ends_with(&[0, 1, 0, 1]);
            // A response with one question and no records.
            reply[2..HEADER_LEN].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0]);
            match *lock(&current) {
                // NXDOMAIN.
                None => reply[3] |= 3,
                // One record for the name in the question: type A, class IN, valid for a second.
                Some(ip) if is_for_ipv4 => {
                    reply[7] = 1;
                    reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]);
                    reply.extend(ip.octets());
                }
                Some(_) => {}
            }
            let _ = socket.send_to(&reply, client);
        }
    });
    address
}

fn reward(player: &str) -> Request {
    Request::new(&format!("POST /servers/player/{player}")).json(r#"{"Reward": [1]}"#)
}

pub(super) fn upstreams(cluster: &Cluster) -> [SocketAddr; 3] {
    NODES.map(|name| http_addr(&cluster.sandbox, name))
}

/// How many calls the clients of that node have made.
fn calls(cluster: &Cluster, node: &str) -> u64 {
    let response = Request::new("GET /metrics").send(http_addr(&cluster.sandbox, node));
    let metrics = response.and_then(|mut it| it.text()).expect("the metrics");
    let count = |line: &str| {
        line.strip_prefix("statekeeper_calls_total{type=\"player\"} ")?
            .parse()
            .ok()
    };
    metrics.lines().find_map(count).unwrap_or(0)
}

#[track_caller]
fn replaced(config: &str, old: &str, new: impl ToString) -> String {
    assert!(config.contains(old), "the file has no '{old}'");
    config.replace(old, &new.to_string())
}
