//! The panics of a program on the entry point, in its log. The test re-executes itself as that
//! program.

use std::process::{Stdio, exit};
use std::{env, panic};

use axum::Router;
use axum::routing::get;
use serde_json::Value;
use statekeeper::app::{self, App, Options};
use statekeeper_harness::http::Request;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::reexec;
use statekeeper_harness::sandbox::Sandbox;

/// The variable that makes this process the program. With `hook`, it has a panic hook of its own.
const PROGRAM: &str = "STATEKEEPER_TEST_PANICS";

/// The test harness and the program both parse the arguments.
#[derive(clap::Parser)]
struct Args {
    test: String,
    #[command(flatten)]
    node: Options,
    #[arg(long)]
    exact: bool,
    #[arg(long)]
    include_ignored: bool,
    #[arg(long)]
    nocapture: bool,
    #[arg(long)]
    quiet: bool,
}

async fn fail(what: &str) {
    panic!("the {what}\nhas failed")
}

fn run_program(mode: &str) -> ! {
    if mode == "hook" {
        panic::set_hook(Box::new(|_| eprintln!("the program's own hook")));
    }
    let _ = app::main(async |args: Args| {
        let app = App::new(args.node).spawn(|_| fail("task"));
        Ok(app.routes(|_| Router::new().route("/", get(|| fail("route")))))
    });
    exit(1)
}

/// Runs the program until its task and its route have panicked, and returns its log.
fn log_of(mode: &str, variables: &[(&str, &str)]) -> String {
    let sandbox = Sandbox::new();
    let mut program = sandbox.isolate(reexec::again(&reexec::this_test()));
    program
        .arg("a")
        .env(PROGRAM, mode)
        .env("STATEKEEPER_HTTP", sandbox.addr(21580).to_string())
        .env("STATEKEEPER_NO_GUARDIAN", "true")
        .envs(variables.iter().copied());
    program.stdin(Stdio::null()).stdout(Stdio::null());
    let _program = KillOnDrop::spawn(program.stderr(sandbox.open_log("a")));
    sandbox.wait_logged("a", "the task");
    assert!(Request::new("GET /").send(sandbox.addr(21580)).is_err());
    sandbox.log("a")
}

#[test]
#[ignore = "slow"]
fn a_panic_of_a_task_or_a_route_is_one_error_line() {
    if let Ok(mode) = env::var(PROGRAM) {
        run_program(&mode);
    }
    let json = [("STATEKEEPER_LOG_FORMAT", "json"), ("RUST_BACKTRACE", "1")];
    let log = log_of("", &json);
    let parse = |line| serde_json::from_str::<Value>(line).unwrap_or_else(|_| panic!("{log}"));
    let errors = Vec::from_iter(log.lines().map(parse).filter(|it| it["level"] == "ERROR"));
    assert_eq!(errors.len(), 2, "{log}");
    for (error, what) in errors.iter().zip(["task", "route"]) {
        let message = error["message"].as_str().expect("a message");
        assert!(
            message.contains(&format!("panicked at {}", file!())),
            "{log}"
        );
        assert!(
            message.ends_with(&format!(r": the {what}\nhas failed")),
            "{log}"
        );
        assert!(error["backtrace"].is_string(), "{log}");
    }

    let log = log_of("hook", &[]);
    let lines = Vec::from_iter(log.lines().filter(|it| it.contains("has failed")));
    let is_error = |line: &&str| line.contains(" ERROR statekeeper::panic: ");
    assert!(lines.len() == 2 && lines.iter().all(is_error), "{log}");
    assert!(log.contains("the program's own hook"), "{log}");

    let log = log_of("", &[("STATEKEEPER_LOG", "off")]);
    assert!(log.contains("the route\nhas failed"), "{log}");
}
