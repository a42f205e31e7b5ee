//! `--remsh`: a remote shell into a running node, in any state and of any application.

use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use statekeeper::admin::{Answer, Question};
use statekeeper::config::Config;
use statekeeper::{BoxError, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{reexec, wait_until};

fn sockets(sandbox: &Sandbox) -> Vec<PathBuf> {
    let files = fs::read_dir(sandbox.path("run")).expect("the runtime directory");
    let is_socket = |path: &PathBuf| {
        let file = fs::metadata(path).expect("a file");
        file.file_type().is_socket()
    };
    files
        .flatten()
        .map(|file| file.path())
        .filter(is_socket)
        .collect()
}

#[test]
fn one_command_prints_its_answer_and_ends_with_its_status() {
    let cluster = Cluster::start(2);
    let reward = cluster.sandbox.eval("a", "reward_player player1 5");
    reward.assert_stdout(0, "5\n");
    assert_eq!(cluster.node("b").points("player1"), 5);
    let crash = cluster.sandbox.eval("a", "reward_player player1 x");
    crash.assert_stdout(1, "");
    assert!(crash.stderr.contains("** CRASH "), "{crash:?}");
    // A script can be piped in as well.
    let script = cluster
        .sandbox
        .run(&["--remsh", "b"], "view\nreward_player player1 1\nquit\n");
    assert_eq!(script.code, Some(0), "{script:?}");
    assert!(script.stdout.ends_with("\n6\n"), "{script:?}");
    cluster.wait_serving();
}

#[test]
#[ignore = "slow"]
fn a_node_that_does_not_run_is_named_with_those_that_do() {
    let cluster = Cluster::empty(Sandbox::new());
    cluster.add("a");
    let nobody = cluster.sandbox.eval("nobody", "view");
    nobody.assert_stdout(1, "");
    assert!(
        nobody
            .stderr
            .contains("no node called nobody runs here; there are: a"),
        "{nobody:?}"
    );
}

#[test]
#[ignore = "slow"]
fn the_socket_is_its_users_alone_and_goes_with_the_node() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    let socket = sockets(&cluster.sandbox).pop().expect("a socket");
    let mode = fs::metadata(&socket)
        .expect("a socket")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    a.kill9();
    assert!(socket.exists(), "nobody was left to remove it");
    let dead = cluster.sandbox.eval("a", "view");
    dead.assert_stderr(1, "no node called a runs");
    let a = cluster.restart(&a);
    assert_eq!(cluster.sandbox.eval("a", "view").code, Some(0));
    assert_eq!(a.ask_to_exit("quit"), "left");
    a.wait_for_end();
    assert!(sockets(&cluster.sandbox).is_empty());
}

#[test]
fn a_suspended_node_can_be_asked_what_it_waits_for() {
    let cluster = Cluster::with_short_leases(3);
    for name in ["a", "b"] {
        cluster.stop(name);
    }
    cluster.wait_state("c", "suspended");
    let view = cluster.sandbox.eval("c", "view");
    assert!(
        view.code == Some(0) && view.stdout.contains("waiting for: "),
        "{view:?}"
    );
    let refused = cluster.sandbox.eval("c", "reward_player player1 5");
    assert!(
        refused.code == Some(1) && refused.stderr.starts_with("error: suspended"),
        "{refused:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_frozen_node_is_not_waited_for_and_does_nothing_later() {
    let cluster = Cluster::start(2);
    assert_eq!(cluster.node("a").reward("player1", 5), "5");
    cluster.stop("a");
    let silent = cluster.sandbox.eval("a", "reward_player player1 1");
    assert!(
        silent.code == Some(1)
            && silent.stderr.contains("a@")
            && silent.stderr.contains("does not answer"),
        "{silent:?}"
    );
    cluster.cont("a");
    let total = cluster.sandbox.eval("a", "reward_player player1 0");
    assert_eq!(total.stdout, "5\n", "{total:?}");
}

/// An actor type other than the player.
struct Counter;

#[derive(Serialize, Deserialize)]
struct Add(i64, ReplyTo<i64>);

impl GenServer for Counter {
    const NAME: &'static str = "counter";
    type State = i64;
    type Call = Add;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        Add(n, to): Add,
        total: &mut i64,
    ) -> Result<statekeeper::Answer, BoxError> {
        *total += n;
        to.reply(total)
    }
}

/// The custom commands of an application.
async fn commands(node: Node, question: Question) -> Answer {
    if let Question::Run { line, .. } = &question
        && let Some(("add", n)) = line.split_once(' ')
    {
        let n = n.parse().map_err(|_| "error: add a number".to_owned())?;
        let visits = node.actor::<Counter>("visits");
        let total = visits.call(|to| Add(n, to)).await;
        return total
            .map(|total| vec![total.to_string()])
            .map_err(|e| format!("error: {e}"));
    }
    if matches!(&question, Question::Run { line, .. } if line == "top") {
        return Ok(vec!["our own top".to_owned()]);
    }
    node.reply(question).await
}

/// Runs an application on the library, until its node has left.
fn run_application() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let builder = Node::builder(Config::new("own")).disk().register(Counter);
        let node = builder.commands(commands).start().await.expect("a node");
        node.connect("a").await.expect("a cluster");
        node.stopped().await;
    });
}

#[test]
#[ignore = "slow"]
fn a_program_built_on_the_library_answers_with_its_own_commands_and_those_of_every_node() {
    if reexec::name().is_some() {
        return run_application();
    }
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let mut program = reexec::start(sandbox, &reexec::this_test(), "own");
    wait_until("it serves", || {
        sandbox
            .eval("own", "view")
            .stdout
            .contains("state: serving")
    });
    let total = sandbox.eval("own", "add 5");
    total.assert_stdout(0, "5\n");
    assert_eq!(sandbox.eval("own", "add x").code, Some(1));
    for (line, answer) in [
        ("actor list counter", "visits\n"),
        ("actor call counter visits [0]", "5\n"),
        ("actor read counter visits", "5\n"),
        ("job list", "(none)\n"),
    ] {
        sandbox.eval("own", line).assert_stdout(0, answer);
    }
    let found = sandbox.eval("own", "whereis counter visits");
    assert!(found.stdout.starts_with("node own@"), "{found:?}");
    let checked = sandbox.eval("own", "node ok-to-stop nobody --wait 1ms");
    checked.assert_stderr(1, "nobody");
    let status = sandbox.run(&["cluster", "status", "--node", "own"], "");
    assert!(
        status.stdout.starts_with("3 of 3 nodes serve"),
        "{status:?}"
    );
    sandbox.eval("own", "top").assert_stdout(0, "our own top\n");
    assert!(
        sandbox
            .eval("own", "actor top")
            .stdout
            .contains("counter visits")
    );
    let left = sandbox.eval("own", "node leave");
    left.assert_stdout(0, "left\n");
    assert!(program.wait_for_end().success());
}
