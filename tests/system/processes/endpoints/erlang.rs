//! The Erlang listener of the binary, tested from a real Erlang shell.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::Signal;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::erlang::{Epmd, Shell, has, write_cookie};
use statekeeper_harness::node::Spec;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{namespaces, wait_for, wait_until};

const MANUAL: &str = include_str!("../../../../docs/integrate/erlang.md");

fn with_listener(epmd: &Epmd, spec: Spec) -> Spec {
    spec.flag("--erlang")
        .env("ERL_EPMD_PORT", &epmd.port.to_string())
}

/// A shell in which `A`, `B` and `C` are the nodes of these names.
fn shell(epmd: &Epmd, sandbox: &Sandbox) -> Shell {
    let mut shell = epmd.shell(sandbox, "shell", &[]);
    let names = r#"[_, Host] = string:split(atom_to_list(node()), "@"), [A, B, C] = [list_to_atom([N, $@ | Host]) || N <- "abc"], ok"#;
    assert_eq!(shell.ask(names), "ok");
    shell
}

/// Starts `--cluster 3 --erlang`, and returns the Erlang line that it suggests.
fn start_cluster(epmd: &Epmd, sandbox: &Sandbox, options: &[&str]) -> (KillOnDrop, String) {
    let log = sandbox.open_log("cluster");
    let mut command = epmd.command(sandbox, binary());
    command
        .args(["--cluster", "3", "--erlang", "--no-http"])
        .args(options);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let cluster = KillOnDrop::spawn(command.stderr(log));
    let line = wait_for("the program tells the line to type", || {
        let log = sandbox.log("cluster");
        let (_, tail) = log.split_once("from Erlang: start 'erl -sname shell', and type: ")?;
        Some(tail.split_once(".\n")?.0.to_owned())
    });
    (cluster, line)
}

#[test]
#[ignore = "slow"]
fn the_erlang_session_of_the_manual_holds_line_by_line() {
    let Some(epmd) = Epmd::start() else { return };
    let sandbox = Sandbox::new();
    // There is no cookie yet: the shell creates it.
    let (_cluster, line) = start_cluster(&epmd, &sandbox, &[]);
    let host = line.split(['@', '\'']).nth(2).expect("a host");
    let (_, session) = MANUAL
        .split_once("$ erl -sname shell\n")
        .expect("a session");
    let (session, _) = session.split_once("```").expect("its end");
    let session = session.replace("@vm", &format!("@{host}"));
    let typed = session
        .lines()
        .filter_map(|line| line.strip_prefix("(shell@")?.split_once("> "));
    let typed = Vec::from_iter(typed.map(|(_, line)| line));
    let mut erl = epmd.command(&sandbox, "erl");
    erl.args(["-sname", "shell"]);
    let ended = run(erl, &(typed.join("\n") + "\n"));
    // Without a terminal there is no echo.
    let shown = typed.iter().fold(session.clone(), |remainder, line| {
        remainder.replacen(&format!("{line}\n"), "", 1)
    });
    let words = |text: &str| text.replace(char::is_whitespace, "");
    assert!(
        typed.len() >= 3 && words(&ended.stdout).contains(&words(&shown)),
        "{ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn the_line_that_a_cluster_says_works_with_a_cookie_file_which_all_its_nodes_get() {
    let Some(epmd) = Epmd::start() else { return };
    let sandbox = Sandbox::new();
    write_cookie(&sandbox.path("home/it's \"ä\""), "ANOTHER ONE \r\n");
    let (_cluster, line) = start_cluster(&epmd, &sandbox, &["--erlang-cookie-file", "it's \"ä\""]);
    assert!(!line.contains("ANOTHER"), "{line}");
    let mut shell = shell(&epmd, &sandbox);
    shell.check(&[
        (
            r#"net_adm:ping(list_to_atom("app_node2@" ++ Host))"#,
            "pang",
        ),
        (&line, "5"),
        (&line.replace("app_node1", "app_node3"), "10"),
    ]);
}

#[test]
#[ignore = "slow"]
fn the_interface_answers_as_in_erlang_on_any_node() {
    let Some(epmd) = Epmd::start() else { return };
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| with_listener(&epmd, spec));
    let mut shell = shell(&epmd, &cluster.sandbox);
    shell.check(&[
        ("I = fun(N, F, Args) -> rpc:call(N, interface, F, Args) end, I(A, cluster, []) =:= [A, B, C]", "true"),
        ("{I(A, local_players, []), I(A, whereis, [ann]), I(A, points, [ann])}", "{[],undefined,undefined}"),
        (r#"erpc:call(B, interface, reward_player, [<<"ann">>, 5])"#, "5"),
        (r#"gen_server:call({interface, C}, {reward_player, "ann", -2}, infinity)"#, "3"),
        ("gen_server:cast({player, A}, {ann, {reward, 4}}), gen_server:call({player, A}, {ann, points}, infinity)", "7"),
        ("{I(B, local_players, []), I(C, local_players, []), I(C, players, [])}", r#"{[{<<"ann">>,7}],[],[<<"ann">>]}"#),
        ("{B, [Keeper]} = I(C, whereis, [ann]), lists:member(Keeper, [A, C])", "true"),
        (
            r#"I(A, reward_player, [<<"ann">>, a])"#,
            r#"{badrpc,{'EXIT',{{badarith,[{erlang,'+',[7,a],[]}]},{gen_server,call,[<<"ann">>,{reward,a}]}}}}"#,
        ),
        (
            r#"[X || X <- ["5", '5', <<"5">>, 5.0], {'EXIT', {{badarith, [{erlang, '+', [7, Y], []}]}, _}} <- [catch gen_server:call({player, C}, {ann, {reward, X}}, infinity)], X =:= Y]"#,
            r#"["5",'5',<<"5">>,5.0]"#,
        ),
        ("lists:usort([I(A, reward_player, [ann, X]) || X <- [(1 bsl 63) - 1, 1 bsl 70, 1 bsl 700]])", "[{error,out_of_range}]"),
        ("list_to_tuple([I(N, reward_player, [ann, 1, 77]) || N <- [A, B, C]])", "{8,8,8}"),
        ("I(A, reward_player, [ann])", "{badrpc,{'EXIT',{undef,[{interface,reward_player,[ann],[]}]}}}"),
        ("gen_server:call({player, A}, {ann, score}, infinity)", "{exit,{{not_done,bad_call,…"),
    ]);
    assert_eq!(cluster.node("c").ask("points ann"), "8");
    assert!(
        cluster
            .sandbox
            .log("b")
            .contains("arithmetic expression: 7 + a")
    );
    assert_eq!(
        shell.ask("[I(C, delete_player, [ann]) || _ <- [1, 2]]"),
        "[true,false]"
    );
}

#[test]
#[ignore = "slow"]
fn elixir_names_the_error_of_a_bad_amount() {
    let Some(epmd) = Epmd::start().filter(|_| has("elixir")) else {
        return;
    };
    let cluster = Cluster::start_with(Sandbox::new(), 2, |spec| with_listener(&epmd, spec));
    let script = r#"players = {:player, :"a@#{node() |> to_string() |> String.split("@") |> List.last()}"}
        IO.inspect(GenServer.call(players, {"player1", {:reward, 5}}, :infinity))
        GenServer.call(players, {"player1", {:reward, :a}}, :infinity)"#;
    let mut elixir = epmd.command(&cluster.sandbox, "elixir");
    elixir.args(["--sname", "shell", "-e", script]);
    let ended = run(elixir, "");
    assert_eq!(ended.stdout, "5\n", "{ended:?}");
    assert!(
        ended.stderr.contains("(ArithmeticError)") && ended.stderr.contains(":erlang.+(5, :a)"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_shell_sees_a_node_die_finds_its_player_elsewhere_and_the_node_again_when_it_is_back() {
    let Some(epmd) = Epmd::start() else { return };
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| with_listener(&epmd, spec));
    let mut shell = shell(&epmd, &cluster.sandbox);
    shell.check(&[
        ("rpc:call(B, interface, reward_player, [ann, 5])", "5"),
        ("monitor_node(B, true)", "true"),
    ]);
    let killed = cluster.kill9("b");
    assert_eq!(shell.ask("receive {Down, B} -> Down end"), "nodedown");
    let reward = |node| format!("rpc:call({node}, interface, reward_player, [ann, 1, {node}])");
    wait_until("another node has the player", || {
        shell.ask(&reward("C")) == "6"
    });
    cluster.add_as(killed.spec.clone());
    wait_until("the node is back", || shell.ask(&reward("B")) == "7");
}

#[test]
#[ignore = "slow"]
fn a_node_that_stops_carries_out_the_casts_that_it_has_read_or_says_how_many_it_has_not() {
    let Some(epmd) = Epmd::start() else { return };
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| with_listener(&epmd, spec));
    let casts = "[gen_server:cast({player, A}, {ann, {reward, 1}}) || _ <- lists:seq(1, 500)], net_adm:ping(A)";
    assert_eq!(shell(&epmd, &cluster.sandbox).ask(casts), "pong");
    let a = cluster.take("a");
    a.end_input();
    a.wait_for_end();
    let log = cluster.sandbox.log("a");
    let abandoned = log
        .split_once("has closed before ")
        .map(|(_, tail)| tail.split(' ').next());
    let abandoned: i64 = abandoned
        .flatten()
        .map_or(0, |it| it.parse().expect("a count"));
    // The first of the abandoned casts may have been in flight.
    let total = cluster.node("b").points("ann") + abandoned;
    assert!(total == 500 || (total == 501 && abandoned > 0), "{total}");
}

#[test]
#[ignore = "slow"]
fn an_unknown_outcome_is_a_timeout_and_what_was_not_carried_out_says_so() {
    let Some(epmd) = Epmd::start() else { return };
    let options = |spec| with_listener(&epmd, spec).option("--call-timeout", "500");
    let cluster = Cluster::start_with(Sandbox::new(), 2, options);
    let mut shell = shell(&epmd, &cluster.sandbox);
    let reward = "rpc:call(A, interface, reward_player, [ann, 5, first])";
    assert_eq!(shell.ask("net_adm:ping(A)"), "pong");
    cluster.node("b").signal(Signal::SIGSTOP);
    shell.check(&[
        (reward, "{badrpc,timeout}"),
        (
            "erpc:call(A, interface, reward_player, [ann, 5, first])",
            "{error,{erpc,timeout}}",
        ),
        (
            "gen_server:call({player, A}, {ann, {reward, 5}, first}, infinity)",
            "{exit,{timeout,{gen_server,call,…",
        ),
    ]);
    cluster.node("b").signal(Signal::SIGCONT);
    wait_until("the retry has an answer", || shell.ask(reward) == "5");

    cluster.add_as(with_listener(&epmd, cluster.spec("c")));
    let alone = r#"{badrpc,{'EXIT',{not_done,not_serving,<<"this node is alone…"#;
    shell.check(&[(&reward.replace("(A", "(C"), alone)]);
}

#[test]
#[ignore = "slow"]
fn there_is_no_listener_unless_it_is_wanted_and_none_with_the_cookie_of_the_cluster() {
    let sandbox = Sandbox::new();
    let start = |options: &[&str]| {
        let mut command = sandbox.command(binary());
        command.args(["a", "--log", "info"]).args(options);
        command.env("ERL_EPMD_PORT", "0");
        run(command, "")
    };
    let plain = start(&[]);
    assert!(
        plain.code == Some(0) && !plain.stderr.contains("Erlang"),
        "{plain:?}"
    );
    let own = fs::read_to_string(sandbox.path("home/.statekeeper.cookie")).expect("a cookie");
    write_cookie(&sandbox.path("home/.erlang.cookie"), own.trim());
    for (options, wanted) in [
        (
            &["--erlang"][..],
            "it has the cookie of the statekeeper cluster",
        ),
        (&["--erlang-cookie-file", "cookie"], "add --erlang"),
    ] {
        let ended = start(options);
        ended.assert_stderr(1, wanted);
    }
}

#[test]
#[ignore = "slow"]
fn another_machine_gets_no_handshake() {
    const HANDSHAKE: &str = r#"
import socket, sys
host, port = sys.argv[1].split(":")
door = socket.create_connection((host, int(port)))
try:
    door.sendall(b"\0\x12N" + bytes(12) + b"\0\3a@b")
    print(door.recv(5)[2:].decode())
except ConnectionError:
    print()"#;
    let options = |spec: Spec| spec.flag("--erlang").env("ERL_EPMD_PORT", "0");
    let (machines, cluster) = match Cluster::on_machines(&["a", "b"], options) {
        Ok(both) => both,
        Err(reason) => return skipped("the Erlang listener from another machine", &reason),
    };
    let log = cluster.sandbox.log("a");
    let (_, tail) = log
        .split_once("the Erlang listener is open on ")
        .expect("its address");
    let addr = tail.split_whitespace().next().expect("its address");
    for (machine, answer) in [("a", "sok\n"), ("b", "\n")] {
        let mut python = namespaces::enter(&machines.file(machine), "python3");
        python.args(["-c", HANDSHAKE, addr]);
        let ended = run(python, "");
        assert_eq!(ended.stdout, answer, "{ended:?}");
    }
    cluster.sandbox.wait_logged("a", "for this machine only");
}
