//! Tests that re-execute themselves as nodes built on the library. The binary hosts only players,
//! and these tests need other actor types.
//!
//! ```text
//!   test ── start ──▶ the same test in a child process: name() names its node, run() runs it
//! ```

use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio, exit};
use std::{env, io, thread};

use statekeeper::config::Config;
use tokio::runtime::Runtime;

use super::process::KillOnDrop;
use super::process::Res;
use super::programs::binary;
use super::sandbox::Sandbox;

/// The variable that tells a process which node it is.
pub(crate) const NODE: &str = "STATEKEEPER_TEST_NODE";

/// The path of the running test, for [`again`]. Call this on the test's own thread, which the
/// harness names after it.
pub fn this_test() -> String {
    let thread = thread::current();
    let name = thread.name().filter(|name| name.contains("::"));
    name.expect("the thread of a test").to_owned()
}

/// The command that re-executes the test of that path in a child process.
pub fn again(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("this program"));
    command.args([
        test,
        "--exact",
        "--include-ignored",
        "--nocapture",
        "--quiet",
    ]);
    command
}

/// Re-executes the test of that path as that node. The node logs to the sandbox.
pub fn start(sandbox: &Sandbox, test: &str, node: &str) -> KillOnDrop {
    let mut command = sandbox.isolate(again(test));
    command
        .env(NODE, node)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(sandbox.open_log(node));
    KillOnDrop::spawn(&mut command)
}

/// The name of the node that this process is to run. None in the parent test process.
pub fn name() -> Option<String> {
    env::var(NODE).ok()
}

/// The configuration of a node that bootstraps a cluster with the others.
pub fn config(name: &str, all: &[&str]) -> Config {
    let mut config = Config::new(name);
    config.listen = Some(([127, 0, 0, 1], 0).into());
    config.connect = all.iter().map(ToString::to_string).collect();
    config.guardian = Some(vec![binary().into(), "--guardian".into()]);
    config
}

/// Runs a node, and then exits without a graceful leave, for which the others need not wait.
pub fn run(node: impl Future<Output = ()>) -> ! {
    let log = tracing_subscriber::fmt().with_writer(io::stderr);
    log.with_ansi(false).init();
    let runtime = Runtime::new().expect("a runtime");
    runtime.block_on(node);
    exit(0)
}

/// Waits until the test closes the input of this process, or ends.
pub async fn input_ends() {
    let end = tokio::task::spawn_blocking(|| io::stdin().read_to_end(&mut Vec::new()));
    let end = end.await.expect("it does not panic");
    end.expect("the input ends");
}

/// Runs a test whose nodes take commands, line by line. `drive` starts them with [`role`], and each
/// node runs `run_role`.
pub fn in_roles<F, G>(run_role: F, drive: impl FnOnce() -> Res<()>) -> Res<()>
where
    F: FnOnce(String) -> G,
    G: Future<Output = Res<()>>,
{
    let Some(role) = name() else {
        return drive();
    };
    let result = Runtime::new()?.block_on(run_role(role));
    if let Err(error) = &result {
        eprintln!("error: {error}");
    }
    exit(i32::from(result.is_err()))
}

/// The command that re-executes the test of that path in a role. Its node keeps its files in `dir`,
/// and so discovers only the nodes there.
pub fn role(test: &str, role: &str, dir: &Path) -> Command {
    let mut command = again(test);
    command
        .env(NODE, role)
        .env("STATEKEEPER_DATA", dir.join("run"))
        .env("HOME", dir);
    command
}
