//! `export` and `import`: actors are exported from a running cluster, and restored intact in
//! another one.

mod incomplete;
mod other_tools;
pub(super) mod proxy;
mod stopped_stores;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use bytes::Bytes;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statekeeper::admin::Question;
use statekeeper::config::{Config, Millis, Timings};
use statekeeper::{
    Answer, BoxError, Context, GenServer, Node, NodeBuilder, ReplyTo, Status, VALUE_BYTES_MAX,
};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::erlang::write_cookie;
use statekeeper_harness::load::{self, Load, Outcome};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};

type Res = Result<(), BoxError>;

/// The line of a [`Safe`] in the first format of `export`.
pub(super) const RECORDED: &str = include_str!("../../../exports/1.jsonl");

/// Runs a command in the sandbox's directory. Returns its output, or its error.
pub(super) fn eval(sandbox: &Sandbox, node: &str, line: &str) -> Result<String, String> {
    let mut command = sandbox.command(binary());
    command
        .current_dir(sandbox.path(""))
        .args(["--remsh", node, "--eval", line]);
    let ended = statekeeper_harness::sandbox::run(command, "");
    match ended.code {
        Some(0) => Ok(ended.stdout.trim_end().to_owned()),
        _ => Err(ended.stderr.trim_end().to_owned()),
    }
}

pub(super) fn import(
    sandbox: &Sandbox,
    node: &str,
    lines: &str,
    option: &str,
) -> Result<String, String> {
    fs::write(sandbox.path("in.jsonl"), lines).expect("a file");
    eval(sandbox, node, &format!("import in.jsonl {option}"))
}

pub(super) fn player(key: &str, points: usize) -> String {
    format!("{{\"type\":\"player\",\"key\":\"{key}\",\"state\":{{\"points\":{points}}}}}\n")
}

/// The actors of an export by key, without their versions. Asserts that no key occurs twice.
pub(super) fn actors(lines: &str) -> BTreeMap<String, Value> {
    let mut actors = BTreeMap::new();
    for line in lines.lines() {
        let mut actor: Value = serde_json::from_str(line).expect("it is JSON");
        assert!(actor["version"].take()["number"].as_u64() > Some(0));
        let key = actor["key"].as_str().expect("a key").to_owned();
        assert_eq!(actors.insert(key, actor), None);
    }
    actors
}

#[test]
fn players_move_into_another_cluster_and_those_that_exist_there_stay() {
    let (old, new) = (Cluster::start(3), Cluster::start(2));
    for (node, player, amount) in [("a", "ann", 5), ("b", "bob", 7), ("c", "gone", 1)] {
        old.node(node).reward(player, amount);
    }
    old.node("a").ask("delete_player gone");
    let file = old.sandbox.path("all.jsonl");
    let export = format!("export {}", file.display());
    assert!(
        old.node("b")
            .ask(&export)
            .starts_with("exported 2 actors to ")
    );
    assert!(old.node("b").ask(&export).contains("it exists already"));
    assert_eq!(
        fs::metadata(&file).expect("a file").permissions().mode() & 0o077,
        0
    );

    let (lines, node) = (fs::read_to_string(file).expect("a file"), new.node("b"));
    node.reward("bob", 100);
    let done = import(&new.sandbox, "a", &lines, "").expect("it is imported");
    assert!(
        done.starts_with("imported 1 actor, and left alone 1 "),
        "{done}"
    );
    assert_eq!((node.points("ann"), node.points("bob")), (5, 100));
    let done = import(&new.sandbox, "a", &lines, "--replace");
    assert_eq!(done.as_deref(), Ok("imported 0 actors, and replaced 2"));
    assert_eq!(node.reward("bob", 1), "8");
}

#[test]
#[ignore = "slow"]
fn an_export_has_each_player_once_while_clients_work_and_a_node_is_killed() -> Res {
    let cluster = Cluster::start(3);
    let (passivated, busy) = (load::players("resting", 5_000), load::players("busy", 12));
    let lines: String = passivated
        .iter()
        .enumerate()
        .map(|(at, key)| player(key, at))
        .collect();
    assert_eq!(
        import(&cluster.sandbox, "c", &lines, "")?,
        "imported 5000 actors"
    );

    let (mut lines, mut begun) = (String::new(), None);
    let history = Load::run(&cluster, &["a", "b"], &busy, |_| {
        begun = Some(std::time::Instant::now());
        let mut command = cluster.sandbox.command(binary());
        command
            .args(["--remsh", "a", "--eval", "export -"])
            .stdout(Stdio::piped());
        let mut shell = KillOnDrop::spawn(&mut command);
        let output = BufReader::new(shell.0.stdout.take().expect("a pipe"));
        for line in output.lines() {
            // The first shard does not fit into the pipe, so the other shards are still to come.
            if lines.is_empty() {
                cluster.kill9("c");
            }
            lines += &(line.expect("a line") + "\n");
        }
        assert!(shell.0.wait().expect("it ends").success());
    });

    let actors = actors(&lines);
    let points = |key: &String| {
        actors
            .get(key)
            .and_then(|it| it["state"]["points"].as_i64())
    };
    assert!(
        passivated
            .iter()
            .zip(0..)
            .all(|(key, at)| points(key) == Some(at))
    );
    for reward in history.iter().filter(|it| Some(it.answered) < begun) {
        if let Outcome::Total(total) = reward.outcome {
            assert!(points(&reward.player) >= Some(total), "{reward:?}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn bad_lines_are_named_and_keep_no_others_out_and_new_players_are_passivated() {
    let cluster = Cluster::start(2);
    let bad = [
        "{\"type\":\"player\",\"key\":\"bob\",\"state\":{\"points\":\"many\"}}\n",
        "{\"type\":\"robot\",\"key\":\"r\",\"state\":1}\n",
        "reward_player bob 5\n",
        &player("", 1),
    ];
    let lines = player("ann", 5) + &bad.concat() + &player("cy", 6);
    let error = import(&cluster.sandbox, "a", &lines, "").expect_err("some are bad");
    for words in [
        "imported 2 actors; refused line 2: ",
        "does not fit 'player'",
        "line 3: no node hosts the type 'robot', only: player",
        "line 4: expected one object of JSON",
        "; and 1 more",
    ] {
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(cluster.node("b").lines("players"), ["ann", "cy"]);
    wait_until("they are passivated", || {
        cluster.node("a").ask("whereis ann").contains("(at rest)")
    });
}

#[test]
#[ignore = "slow"]
fn an_export_that_fails_or_is_interrupted_leaves_no_file() -> Res {
    let cluster = Cluster::empty(Sandbox::new());
    cluster.add("a");
    cluster.wait_state("a", "alone");
    let files = || {
        fs::read_dir(cluster.sandbox.path("home"))
            .expect("a directory")
            .count()
    };
    let before = files();
    for (file, why) in [
        ("~/all.jsonl", "this node is alone"),
        ("~/no/all.jsonl", "its directory does not exist"),
    ] {
        let error = eval(&cluster.sandbox, "a", &format!("export {file}")).expect_err("it fails");
        assert!(
            error.starts_with(&format!("error: {file} was not written: {why}")),
            "{error}"
        );
    }
    assert_eq!(files(), before);

    // An export waits some seconds for a cluster. On a busy machine it may time out before the
    // signal arrives.
    let interrupted = || -> Result<bool, BoxError> {
        let mut command = cluster.sandbox.command(binary());
        let mut shell = KillOnDrop(
            command
                .args(["--remsh", "a", "--eval", "export ~/all.jsonl"])
                .spawn()?,
        );
        wait_until("it has begun", || {
            files() > before || shell.0.try_wait().is_ok_and(|it| it.is_some())
        });
        if shell.0.try_wait()?.is_none() {
            shell.signal(Signal::SIGTERM);
        }
        Ok(shell.0.wait()?.code() != Some(1))
    };
    wait_until("a signal ends it", || interrupted().expect("it runs"));
    assert_eq!(files(), before);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn an_import_reads_standard_input_unless_that_has_the_commands() {
    let cluster = Cluster::start(2);
    let script = cluster.sandbox.run(&["--remsh", "a"], "import -\n");
    assert!(
        script
            .stderr
            .contains("run 'cluster import -' on the command line"),
        "{script:?}"
    );
    let piped = cluster
        .sandbox
        .run(&["--remsh", "a", "--eval", "import -"], &player("ann", 5));
    assert_eq!(piped.stdout, "imported 1 actor\n", "{piped:?}");
}

/// An actor type of another application, with values that JSON cannot represent.
pub(super) struct Safe;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Contents {
    boxes: BTreeMap<i32, Bytes>,
    notes: BTreeMap<String, String>,
    rate: f32,
    limit: f64,
    most: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Put(Contents, ReplyTo<()>),
    Show(ReplyTo<Contents>),
    Open,
    Charge(u128),
}

impl GenServer for Safe {
    const NAME: &'static str = "safe";
    const VERSION: u32 = 2;
    type State = Contents;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<Contents, BoxError> {
        Ok(Contents::default())
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        contents: &mut Contents,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Put(new, to) => {
                *contents = new;
                return to.reply(&());
            }
            Call::Show(to) => return to.reply(contents),
            Call::Open => contents.most = 0,
            Call::Charge(amount) => contents.most = amount.try_into()?,
        }
        Ok(Answer::NONE)
    }
}

/// Starts nodes of an application in this process. The sandbox's shells can attach to them.
pub(super) async fn program<const N: usize>(
    sandbox: &Sandbox,
    names: [&str; N],
    build: impl Fn(&str, NodeBuilder) -> NodeBuilder,
) -> Result<Vec<Node>, BoxError> {
    let cookie = sandbox.path("cookie");
    write_cookie(&cookie, &format!("{:032x}", rand::random::<u128>()));
    let mut nodes: Vec<Node> = Vec::new();
    for name in names {
        let mut config = Config::new(name);
        config.listen = Some(([127, 0, 0, 1], 0).into());
        config.data = Some(sandbox.path("run"));
        config.cookie_file = Some(cookie.clone());
        config.call_timeout = WAIT_TIMEOUT;
        // A busy machine must not trigger the failure detector.
        config.timings = Timings {
            lease: Millis(10_000),
            promise: Millis(12_500),
            suspicion: Millis(15_000),
            ..config.timings
        };
        let node = build(name, Node::builder(config).no_disk()).start().await?;
        if !nodes.is_empty() {
            node.connect(names[0]).await?;
        }
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for(|view| view.members.len() == N && view.status == Status::Serving)
            .await;
    }
    Ok(nodes)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn what_json_has_no_form_for_comes_back_as_it_was_and_so_do_timers() -> Res {
    let sandbox = Sandbox::new();
    let nodes = program(&sandbox, ["a", "b"], |_, node| node.register(Safe)).await?;
    let contents = Contents {
        boxes: [(-1, Bytes::new()), (7, Bytes::from_static(&[0, 1, 255]))].into(),
        notes: [("$bytes".to_owned(), "no tag".to_owned())].into(),
        rate: 0.1,
        limit: f64::INFINITY,
        most: u64::MAX,
    };
    let safe = nodes[1].actor::<Safe>("ann's \"safe\" ü");
    assert_eq!(import(&sandbox, "a", RECORDED, "")?, "imported 1 actor");
    assert_eq!(safe.call(Call::Show).await?, contents);
    assert_eq!(actors(&eval(&sandbox, "b", "export -")?), actors(RECORDED));

    // A state that the handler wrote exports as the same line.
    safe.call(|to| Call::Put(Contents::default(), to)).await?;
    safe.call(|to| Call::Put(contents, to)).await?;
    assert_eq!(actors(&eval(&sandbox, "b", "export -")?), actors(RECORDED));

    // An import with `--replace` cancels the other timers, and an overdue timer fires.
    let mut overdue: Value = serde_json::from_str(RECORDED)?;
    overdue["timers"] = serde_json::json!([{"name": "late", "due_ms": 5, "call": "Open"}]);
    import(&sandbox, "a", &overdue.to_string(), "--replace")?;
    wait_until("the timer fires", || {
        eval(&sandbox, "a", "export -").is_ok_and(|line| line.contains("\"most\":0"))
    });
    assert_eq!(safe.timers().await?, []);

    for (field, value, why) in [
        ("state_version", 3.into(), "a later release wrote it"),
        (
            "timers",
            serde_json::json!([{"due_ms": 5, "call": "Rob"}]),
            "the call of the timer '' does not fit",
        ),
    ] {
        let mut line = overdue.clone();
        line[field] = value;
        // Without its version, the line counts as written by hand.
        line.as_object_mut().and_then(|it| it.remove("version"));
        let error =
            import(&sandbox, "a", &line.to_string(), "--replace").expect_err("it does not fit");
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(safe.call(Call::Show).await?.most, 0, "nothing has changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_largest_states_come_along_also_when_nobody_hosts_their_type() -> Res {
    let (old, new) = (Sandbox::new(), Sandbox::new());
    let on_a = |name: &str, node: NodeBuilder| {
        if name == "a" {
            node.register(Safe)
        } else {
            node
        }
    };
    let nodes = program(&old, ["a", "b", "c"], on_a).await?;
    let large = |n: u8| Contents {
        boxes: [(1, vec![n; VALUE_BYTES_MAX - 100].into())].into(),
        ..Contents::default()
    };
    // More actors than shards.
    for n in 0..5 {
        let safe = nodes[0].actor::<Safe>(&n.to_string());
        safe.call(|to| Call::Put(large(n), to)).await?;
    }
    nodes[0].leave().await?;
    nodes[1].wait_for(|view| view.members.len() == 2).await;
    assert_eq!(
        eval(&old, "b", "export all.jsonl")?,
        "exported 5 actors to all.jsonl"
    );
    let lines = fs::read_to_string(old.path("all.jsonl"))?;
    assert!(lines.starts_with("{\"type\":\"#"));

    let nodes = program(&new, ["a", "b"], on_a).await?;
    assert_eq!(import(&new, "b", &lines, "")?, "imported 5 actors");
    for n in 0..5 {
        let safe = nodes[0].actor::<Safe>(&n.to_string());
        assert!(safe.call(Call::Show).await? == large(n), "{n}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_program_keeps_its_own_command_of_that_name() -> Res {
    let sandbox = Sandbox::new();
    let commands = async |node: Node, question: Question| match &question {
        Question::Run { line, .. } if line.starts_with("export") => Ok(vec!["my own".to_owned()]),
        _ => node.reply(question).await,
    };
    let _nodes = program(&sandbox, ["a", "b"], |_, node| node.commands(commands)).await?;
    assert_eq!(eval(&sandbox, "a", "export all.jsonl")?, "my own");
    assert!(!sandbox.path("all.jsonl").exists());
    Ok(())
}
