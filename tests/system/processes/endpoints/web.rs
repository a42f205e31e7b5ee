//! The HTTP API of the binary: its options, connections, alarms and log.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{
    Request, SITE, TOKEN, http_addr, make_certificate, sample, with_http, write_token,
};
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{has, wait_for, wait_until};

/// Waits for a line with this text in the node's log, and returns what follows the text in the
/// first such line.
fn logged(sandbox: &Sandbox, node: &str, text: &str) -> String {
    wait_for(&format!("{node} logs '{text}'"), || {
        let log = sandbox.log(node);
        log.lines()
            .find_map(|line| Some(line.split_once(text)?.1.to_owned()))
    })
}

/// Runs a line in the system shell, and returns its output.
fn sh(line: &str) -> String {
    let ran = Command::new("sh")
        .args(["-c", line])
        .env("no_proxy", "*")
        .output();
    String::from_utf8_lossy(&ran.expect("a shell").stdout)
        .trim()
        .to_owned()
}

fn status(sandbox: &Sandbox, node: &str, line: &str) -> Option<u16> {
    let response = Request::new(line).send(http_addr(sandbox, node));
    response.ok().map(|it| it.status)
}

/// Two serving nodes. The first one has the HTTP API.
fn pair(options: impl Fn(&Sandbox, Spec) -> Spec) -> Cluster {
    Cluster::start_in(Sandbox::new(), 2, |sandbox, spec| match spec.short() {
        "a" => options(sandbox, with_http(sandbox, spec)),
        _ => spec,
    })
}

#[test]
fn a_cluster_opens_the_http_api_by_itself_and_its_lines_work() {
    let cluster = Cluster::empty(Sandbox::new());
    let sandbox = &cluster.sandbox;
    let node = Node::start(sandbox, Spec::new("--cluster=3"));
    let dashboard = logged(sandbox, node.name(), "the dashboard: http://");
    let (addr, target) = dashboard.split_at(dashboard.find('/').expect("a path"));
    let addr = addr.parse().expect("an address");
    let open = Request::new(&format!("GET {target}"))
        .without("authorization")
        .send(addr);
    assert_eq!(open.expect("an answer").status, 200);
    let bearer = format!("Bearer {}", target.trim_start_matches("/?token="));
    let ask = |line: &str| {
        let request = Request::new(line).header("authorization", &bearer);
        let mut response = request.send(addr).expect("an answer");
        (response.status, response.json().expect("a body"))
    };
    let third = |field: &str| ask("GET /cluster").1["nodes"][2][field].clone();

    assert_eq!(ask("POST /nodes/app_node3/start").0, 409);
    assert_eq!(ask("POST /nodes/app_node1/kill").0, 404);
    assert_eq!(ask("POST /nodes/app_node3/kill").0, 204);
    wait_until("it is gone", || {
        third("is_member") == false && third("switch") == "start"
    });
    assert_eq!(ask("POST /nodes/app_node3/start").0, 204);
    wait_until("it is back", || third("vitals")["is_ready"] == true);

    if !has("curl") {
        return;
    }
    assert_eq!(
        sh(&logged(sandbox, node.name(), "a reward: ")),
        r#"{"Ok":5}"#
    );
    assert_eq!(node.points("player1"), 5);
    assert_eq!(
        ask("GET /servers/player/player1"),
        (200, json!({"points": 5}))
    );
}

#[test]
#[ignore = "slow"]
fn a_service_logs_only_the_file_of_its_token() {
    let sandbox = Sandbox::new();
    let (file, addr) = (
        sandbox.path("run/http-token"),
        sandbox.addr(21580).to_string(),
    );
    write_token(&file);
    fs::write(&file, "AAAA+BBBB/CCCC+DDDD=").expect("a file");
    let shown = sandbox.run(&["--cluster=2", "--http", &addr], "view\n");
    shown.assert_stderr(0, "/?token=AAAA%2BBBBB%2FCCCC%2BDDDD%3D\n");
    let piped = sandbox.run(&["a", "--http", &addr], "view\n");
    assert!(piped.stderr.contains("?token=TOKEN") && !piped.stderr.contains("AAAA"));

    let mut service = sandbox.command(binary());
    service.args(["b", "--http", &addr]).stdin(Stdio::null());
    let _service = KillOnDrop::spawn(service.stderr(sandbox.open_log("b")));
    let reward = logged(&sandbox, "b", "a reward: ");
    assert_eq!(
        logged(&sandbox, "b", "TOKEN is in "),
        file.to_string_lossy()
    );
    assert!(!sandbox.log("b").contains("AAAA"));
    if has("curl") {
        // The node is alone, but it has accepted the token.
        assert!(sh(&reward).contains("not_serving"));
    }
}

#[test]
#[ignore = "slow"]
fn no_json_has_a_raw_line_separator_or_override() {
    const KEY: &str = "a%E2%80%A8%E2%80%AEb";
    let cluster = pair(|_, spec| spec);
    let text = |request: Request| {
        let response = request.send(http_addr(&cluster.sandbox, "a"));
        response.and_then(|mut it| it.text()).expect("a response")
    };
    let missing = text(Request::new(&format!("GET /servers/player/{KEY}")));
    text(Request::new(&format!("POST /servers/player/{KEY}")).json(r#"{"Reward": 1}"#));
    let export = cluster.sandbox.eval("a", "export -").stdout;
    for json in [missing, text(Request::new("GET /servers/player")), export] {
        assert!(
            json.contains(r"a\u2028\u202eb") && json.is_ascii(),
            "{json}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_wrong_http_option_ends_the_program_before_its_node_starts() {
    let sandbox = Sandbox::new();
    let (addr, junk) = (sandbox.addr(21580).to_string(), sandbox.path("junk"));
    fs::write(&junk, "junk").expect("a file");
    let (junk, _taken) = (junk.to_string_lossy(), std::net::TcpListener::bind(&addr));
    for (options, advice) in [
        (&["--http", "0.0.0.0:0"][..], "--http-proxy"),
        (&["--http", &addr], "choose another address"),
        (
            &["--http", "127.0.0.1:0", "--http-token-file", "missing"],
            "copy it from another node",
        ),
        (
            &[
                "--http",
                "127.0.0.1:0",
                "--http-cert",
                &junk,
                "--http-key",
                &junk,
            ],
            "name a PEM file",
        ),
    ] {
        let ended = sandbox.run(&[&["a"], options].concat(), "");
        ended.assert_stderr(1, advice);
    }
    assert!(!sandbox.path("run/a.disk").exists());
}

#[test]
#[ignore = "slow"]
fn the_file_of_a_further_token_may_have_the_main_token_on_no_line() {
    let sandbox = Sandbox::new();
    let [main, metrics] = ["main", "metrics"].map(|name| {
        let file = sandbox.path(name);
        write_token(&file);
        file.to_string_lossy().into_owned()
    });
    fs::write(&metrics, format!("the-token-of-the-metrics\n{TOKEN}\n")).expect("a file");
    for option in ["--http-metrics-token-file", "--http-read-token-file"] {
        let files = ["--http-token-file", &main, option, &metrics];
        let ended = sandbox.run(&[&["a", "--http", "127.0.0.1:0"], &files[..]].concat(), "");
        ended.assert_stderr(1, &format!("{option} has the node's main token"));
    }
    let ended = sandbox.run(&["a", "--http-read-token-file", &main], "");
    ended.assert_stderr(1, "add --http");
}

#[test]
#[ignore = "slow"]
fn with_a_certificate_the_http_api_speaks_tls_under_any_name_and_keeps_a_given_token_out_of_the_log()
 {
    if !has("openssl") || !has("curl") {
        return;
    }
    let cluster = pair(|sandbox, spec| {
        make_certificate(sandbox);
        let file = |name| sandbox.path(name).display().to_string();
        spec.option("--http-cert", &file("statekeeper.pem"))
            .option("--http-key", &file("statekeeper.pem.key"))
    });
    let sandbox = &cluster.sandbox;
    let (addr, line) = (http_addr(sandbox, "a"), logged(sandbox, "a", "a reward: "));
    let (cert, port, ip) = (sandbox.path("statekeeper.pem"), addr.port(), addr.ip());
    let line = line.replace(&ip.to_string(), SITE);
    let line = format!(
        "{line} --cacert {} --resolve {SITE}:{port}:{ip}",
        cert.display()
    );
    assert_eq!(sh(&line), r#"{"Ok":5}"#);
    assert_eq!(status(sandbox, "a", "GET /readyz"), None);
    assert!(!sandbox.log("a").contains(TOKEN));
}

#[test]
#[ignore = "slow"]
fn an_expired_certificate_is_reported_and_a_renewed_one_is_used_without_a_restart() {
    if !has("openssl") || !has("curl") {
        return;
    }
    let cluster = pair(|sandbox, spec| {
        make_certificate(sandbox);
        let file = |name| sandbox.path(name).display().to_string();
        let (cert, key) = (file("statekeeper.pem"), file("statekeeper.pem.key"));
        sh(&format!(
            "openssl x509 -in {cert} -signkey {key} -days -1 -out {cert}.old && mv {cert}.old {cert}"
        ));
        spec.option("--http-cert", &cert).option("--http-key", &key)
    });
    let (a, sandbox) = (cluster.node("a"), &cluster.sandbox);
    let (addr, cert) = (http_addr(sandbox, "a"), sandbox.path("statekeeper.pem"));
    let scrape = |trust: &str| {
        let (port, ip) = (addr.port(), addr.ip());
        sh(&format!(
            "curl -s {trust} --resolve {SITE}:{port}:{ip} https://{SITE}:{port}/metrics?token={TOKEN}"
        ))
    };
    let left_s = |trust: &str| sample(&scrape(trust), "statekeeper_certificate_expiry_seconds");
    let has_alarm = || a.alarms().concat().contains("certificate_expiry");
    logged(sandbox, "a", "statekeeper.pem has expired");
    wait_until("the alarm begins", has_alarm);
    assert!(left_s("--insecure").is_some_and(|it| it < 0.0));

    fs::write(&cert, "half a renewal").expect("a file");
    logged(sandbox, "a", "the previous one stays in use");
    assert!(left_s("--insecure").is_some());
    make_certificate(sandbox);
    let trust = format!("--cacert {}", cert.display());
    wait_until("it is renewed", || left_s(&trust) > Some(1e6));
    wait_until("the alarm ends", || !has_alarm());
    assert_eq!(status(sandbox, "a", "GET /readyz"), None);
    let failed = r#"statekeeper_http_connections_closed_total{reason="handshake"}"#;
    wait_until("it counts", || sample(&scrape(&trust), failed) >= Some(1.0));
}

/// Starts the node through a script that runs `ulimit` with these arguments first.
fn with_ulimit(sandbox: &Sandbox, spec: Spec, arguments: &str) -> Spec {
    let script = sandbox.path("few-files");
    sh(&format!(
        "printf '#!/bin/sh\\nulimit {arguments}\\nexec {program} \"$@\"\\n' > {0}; chmod +x {0}",
        script.display(),
        program = binary()
    ));
    spec.program(&script)
}

#[test]
#[ignore = "slow"]
fn a_node_raises_its_soft_limit_on_open_files() {
    let cluster = pair(|sandbox, spec| with_ulimit(sandbox, spec, "-S -n 128"));
    let addr = http_addr(&cluster.sandbox, "a");
    let pool = [(); 200].map(|()| TcpStream::connect(addr).expect("a connection"));
    for socket in pool.iter().rev() {
        let response = Request::new("GET /readyz").send_on(socket);
        assert_eq!(response.expect("a response").status, 200);
    }
}

#[test]
#[ignore = "slow"]
fn neither_slow_clients_nor_many_streams_keep_others_out() {
    const FILES: usize = 256;
    let cluster = pair(|sandbox, spec| with_ulimit(sandbox, spec, &format!("-n {FILES}")));
    let addr = http_addr(&cluster.sandbox, "a");
    let mut stream = Request::new("GET /servers/player/p/changes")
        .send(addr)
        .expect("a stream");
    assert!(stream.piece().expect("an event").contains("absent"));
    let slow_client = |number: usize| {
        let mut socket = TcpStream::connect(addr).expect("a connection");
        let _ = socket.write_all(&b"GET /readyz HTTP/1.1\r\nhost"[..number % 2 * 26]);
        socket
    };
    let mut slow_clients = Vec::from_iter((0..FILES * 3 / 4).map(slow_client));
    let reward = Request::new("POST /servers/player/p").json(r#"{"Reward": [5]}"#);
    let answer = reward.send(addr).and_then(|mut it| it.json());
    assert_eq!(answer.expect("an answer"), json!({"Ok": 5}));
    wait_until("the stream goes on", || {
        stream
            .piece()
            .expect("an event")
            .contains(r#"{"points":5}"#)
    });
    assert_eq!(
        slow_clients[0].read(&mut [0]).unwrap_or(0),
        0,
        "the oldest one has made room"
    );
    logged(&cluster.sandbox, "a", "raise --http-connections");

    let follow = |_| Request::new("GET /servers/player/p/changes").send(addr);
    let _streams = Vec::from_iter((0..FILES / 2).map(follow));
    assert_eq!(status(&cluster.sandbox, "a", "GET /healthz"), Some(200));
}

#[test]
#[ignore = "slow"]
fn after_sigterm_a_node_is_not_ready_and_answers_until_a_second_signal() {
    let cluster = pair(|_, spec| spec.option("--http-drain", "600000"));
    let (a, sandbox) = (cluster.take("a"), &cluster.sandbox);
    assert_eq!(status(sandbox, "a", "GET /readyz"), Some(200));
    a.signal(Signal::SIGTERM);
    wait_until("it is not ready", || {
        status(sandbox, "a", "GET /readyz") == Some(503)
    });
    assert_eq!(status(sandbox, "a", "GET /servers/player"), Some(200));
    wait_until("it ends", || {
        a.signal(Signal::SIGTERM);
        status(sandbox, "a", "GET /healthz").is_none()
    });
}

#[test]
#[ignore = "slow"]
fn alarms_begin_and_end_in_the_shell_and_in_a_log_of_json() {
    let cluster = pair(|_, spec| spec.option("--log-format", "json"));
    let (a, sandbox) = (cluster.node("a"), &cluster.sandbox);
    let kinds = || {
        let lines = a.alarms();
        Vec::from_iter(
            lines
                .iter()
                .filter_map(|line| Some(line.split_once(' ')?.0.to_owned())),
        )
    };
    // A newcomer is admitted only when the disks have all copies, or are marked failed.
    assert_eq!(a.ask("wait_safe"), "ok");
    let fault = sandbox.path("run/a.disk/fault");
    fs::write(&fault, "full").expect("a file");
    cluster.add_as(cluster.spec("c").option("--on-possible-loss", "refuse"));
    assert_eq!(a.ask("connect c"), "true");
    wait_until("the alarms begin", || {
        kinds() == ["disk_full", "disk_behind", "options_differ"]
    });
    fs::remove_file(fault).expect("a file");
    cluster.kill9("c");
    wait_until("only c is missing", || kinds() == ["member_missing"]);
    assert_eq!(a.ask("forget c"), "ok");
    wait_until("the alarms end", || kinds().is_empty());

    logged(sandbox, "a", "alarm disk_behind has ended");
    let log = sandbox.log("a");
    let whole = log.rsplit_once('\n').expect("lines").0;
    let lines = Vec::from_iter(
        whole
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect(line)),
    );
    let begins = |line: &&Value| {
        line["message"]
            .as_str()
            .is_some_and(|it| it.starts_with("alarm disk_full: "))
    };
    let begun = Vec::from_iter(lines.iter().filter(begins));
    assert_eq!(begun.len(), 1);
    assert_eq!(
        [&begun[0]["level"], &begun[0]["target"]],
        ["WARN", "statekeeper::alarm"]
    );
    assert!(begun[0]["node"].is_string() && begun[0]["time"].is_string());
}
