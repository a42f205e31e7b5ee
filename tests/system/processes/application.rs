//! A program of a user on the entry point: the example `bank`.

use std::env;
use std::fs;
use std::panic::catch_unwind;
use std::process::Stdio;

use clap::{CommandFactory, FromArgMatches};
use nix::sys::signal::Signal;
use statekeeper::app::{App, Options};
use statekeeper::{Node, Stopped};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::http::{Request, http_addr, with_http, write_token};
use statekeeper_harness::node::Spec;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::bank;
use statekeeper_harness::sandbox::{Ended, Sandbox, run};
use statekeeper_harness::{reexec, wait_for};
use tokio::runtime::Runtime;

fn start(count: u8, options: impl Fn(&Sandbox, Spec) -> Spec) -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    let names = &["a", "b", "c"][..count.into()];
    let spec = |name: &&str| {
        cluster
            .spec(name)
            .program(bank())
            .option("--connect", &names.join(","))
    };
    cluster.add_all(
        names
            .iter()
            .map(|name| options(&cluster.sandbox, spec(name))),
    );
    cluster.wait_serving();
    cluster
}

fn run_bank(sandbox: &Sandbox, arguments: &[&str], input: &str) -> Ended {
    let mut command = sandbox.command(bank());
    command.args(arguments);
    run(command, input)
}

#[test]
fn the_shell_calls_and_reads_any_type_as_json_and_has_the_commands_of_the_application() {
    let cluster = start(2, |_, spec| spec.option("--bonus", "100"));
    for (line, answer) in [
        (r#"call account "ann b" {"deposit": [ 5 ]}"#, "105"),
        (r#"call account bob ["deposit", 100] --id 7"#, "200"),
        (r#"call account bob ["deposit", 100] --id 7"#, "200"),
        (r#"read account "ann b""#, "105"),
        ("keys account a", r#""ann b""#),
        ("keys account --after b", "bob"),
        ("accounts", "2"),
        ("accounts b", "1"),
        ("accounts b.", "0"),
        (
            "whereis account nobody",
            "error: there is no account 'nobody'",
        ),
        (r#"delete account "ann b""#, "deleted"),
        ("read account nobody", "error: there is no account 'nobody'"),
        (
            "read player bob",
            "error: no actor type 'player'; there are: account",
        ),
    ] {
        assert_eq!(cluster.node("a").ask(line), answer, "{line}");
    }
    let b = cluster.node("b");
    // An operator may make a call that is not public.
    assert_eq!(b.ask("call account bob pay_interest"), "null");
    assert_eq!(b.ask("read account bob"), "202");
    assert!(
        b.lines("actor show account bob")
            .concat()
            .contains("timers:")
    );
    assert!(b.ask("accounts a b").contains("Usage: accounts [PREFIX]"));
    assert!(b.ask("whereis account bob").starts_with("node a@"));
    assert!(
        b.ask(r#"call account bob {"deposit": "#)
            .contains("nothing was done")
    );
    let help = b.lines("help").join("\n");
    assert!(
        help.contains("counts the accounts") && !help.contains("player"),
        "{help}"
    );
}

#[test]
fn the_routes_of_the_application_and_the_http_api_share_one_port() {
    const METRICS: &str = "the-token-of-prometheus";
    let cluster = start(2, |sandbox, spec| {
        let file = sandbox.path("metrics-token");
        write_token(&file);
        fs::write(&file, METRICS).expect("a file");
        with_http(sandbox, spec).option("--http-metrics-token-file", &file.to_string_lossy())
    });
    let addr = http_addr(&cluster.sandbox, "a");
    let ask = |request: Request| {
        let mut response = request.send(addr).expect("a response");
        (response.status, response.text().expect("a body"))
    };
    let anonymous = |line| Request::new(line).without("authorization");
    let call = |json| Request::new("POST /servers/account/ann").json(json);
    assert_eq!(
        ask(call(r#"{"deposit": {"amount": 5}}"#)),
        (200, "5\n".into())
    );
    assert_eq!(ask(call(r#""pay_interest""#)).0, 422);
    assert_eq!(ask(anonymous("GET /")), (200, "accounts: 1\n".into()));
    for (request, status) in [
        (anonymous("GET /readyz"), 200),
        (anonymous("GET /metrics"), 401),
        (anonymous(&format!("GET /metrics?token={METRICS}")), 200),
        (
            anonymous(&format!("GET /servers/account/ann?token={METRICS}")),
            403,
        ),
        (anonymous("GET /servers/account/ann"), 401),
        (anonymous("GET /statekeeper/"), 401),
        // The application has no such routes, and the HTTP API would ask for the token.
        (anonymous("GET /servers/europe"), 404),
        (anonymous("GET /statekeepers"), 404),
        (Request::new("GET /statekeeper/cluster"), 200),
        (Request::new("GET /statekeeper/servers/account/ann"), 200),
    ] {
        assert_eq!(ask(request.clone()).0, status, "{}", request.target);
    }
    let metrics = ask(Request::new("GET /metrics")).1;
    for text in [metrics, cluster.sandbox.log("a")] {
        assert!(text.contains(r#"application_release="1.0.0""#), "{text}");
    }
    let (status, dashboard) = ask(Request::new("GET /statekeeper"));
    assert!(status == 200 && dashboard.contains(r#"data-demo="false""#));
}

#[test]
#[ignore = "slow"]
fn the_binary_is_its_own_guardian_and_has_all_tools() {
    let cluster = start(3, |_, spec| {
        spec.option("--lease", "300000")
            .option("--suspicion", "300000")
            .flag("--crash-files")
    });
    let sandbox = &cluster.sandbox;
    let eval = |line: &str| run_bank(sandbox, &["--remsh", "b", "--eval", line], "");
    assert_eq!(
        cluster
            .node("a")
            .ask(r#"call account ann {"deposit": {"amount": 5}}"#),
        "5"
    );
    cluster.node("a").guardian();
    cluster.kill9("a");
    assert_eq!(eval("read account ann").stdout, "5\n");
    cluster.wait_serving();
    assert!(
        run_bank(sandbox, &["status", "b"], "")
            .stdout
            .ends_with(": serving\n")
    );
    assert!(
        run_bank(sandbox, &["help", "accounts"], "")
            .stdout
            .contains("[PREFIX]")
    );
    let help = run_bank(sandbox, &["--help"], "").stdout;
    assert!(
        help.starts_with("A bank") && help.contains("[env: BANK_BONUS"),
        "{help}"
    );

    let crash = eval(&format!(
        r#"call account ann {{"deposit": [{}]}}"#,
        u64::MAX
    ));
    assert!(
        crash.stderr.starts_with("** CRASH account 'ann'"),
        "{crash:?}"
    );
    let file = wait_for("the crash file", || {
        let file = fs::read_dir(sandbox.path("run/crashes"))
            .ok()?
            .next()?
            .ok()?;
        (file.metadata().ok()?.len() > 0).then(|| file.path())
    });
    let replayed = run_bank(sandbox, &["replay", &file.to_string_lossy()], "");
    assert!(
        replayed.stderr.contains("no account is that rich"),
        "{replayed:?}"
    );

    let export = sandbox.path("all.jsonl").display().to_string();
    assert_eq!(eval(&format!("export {export}")).code, Some(0));
    let script = format!("import {export}\nread account ann\n");
    let restored = run_bank(&Sandbox::new(), &["--cluster", "2", "--no-http"], &script);
    assert_eq!(restored.stdout, "imported 1 actor\n5\n", "{restored:?}");
}

#[test]
#[ignore = "slow"]
fn all_nodes_of_a_local_cluster_get_the_flags_of_the_application() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(bank());
    command.args(["--bonus=9", "--cluster", "3", "--no-shell", "--no-http"]);
    let mut first = KillOnDrop::spawn(command.stderr(sandbox.open_log("first")));
    sandbox.wait_logged("first", "3 nodes serve");
    let call = [
        "--remsh",
        "app_node3",
        "--eval",
        r#"call account ann {"deposit": [1]}"#,
    ];
    assert_eq!(run_bank(&sandbox, &call, "").stdout, "10\n");
    first.signal(Signal::SIGTERM);
    assert!(first.0.wait().expect("its status").success());
}

/// The test re-executes itself as a program with a `main` of its own.
#[test]
#[ignore = "slow"]
fn a_node_of_any_program_leaves_on_a_signal() {
    const IS_PROGRAM: &str = "STATEKEEPER_TEST_LEAVES";
    const READY: &str = "the signal handlers are installed";
    if env::var_os(IS_PROGRAM).is_some() {
        return Runtime::new().expect("a runtime").block_on(async {
            let node = Node::builder("a")
                .no_disk()
                .solo()
                .start()
                .await
                .expect("a node");
            let left = node.leave_on_signal();
            eprintln!("{READY}");
            left.await.expect("a graceful shutdown");
            assert_eq!(node.stopped().await, Stopped::Left(Ok(())));
        });
    }
    let sandbox = Sandbox::new();
    let mut program = reexec::again(&reexec::this_test());
    program.env(IS_PROGRAM, "1").stdout(Stdio::null());
    let mut program = KillOnDrop::spawn(program.stderr(sandbox.open_log("a")));
    sandbox.wait_logged("a", READY);
    program.signal(Signal::SIGTERM);
    assert!(program.0.wait().expect("its status").success());
}

#[test]
fn an_own_command_replaces_any_built_in_one_but_those_of_the_shell() {
    let add = |usage: &'static str| {
        let parser = || Options::command().disable_help_subcommand(true);
        let options = || Options::from_arg_matches(&parser().get_matches_from(["app", "a"]));
        let app = || App::new(options().expect("they are valid"));
        let add = || drop(app().command(usage, "", async |_, _| Ok(String::new())));
        catch_unwind(add).is_ok()
    };
    assert!(["leave", "migrate TYPE", "job"].into_iter().all(add));
    assert!(
        !["help", "quit", "exit", "greet [--all]"]
            .into_iter()
            .any(add)
    );
}
