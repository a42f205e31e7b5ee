//! How Erlang discovers the node, monitors its processes, and sees it shut down.

use futures_util::FutureExt;
use statekeeper_harness::erlang::Epmd;
use statekeeper_harness::wait_until;

use super::{Cart, Scene, with_shell};

#[test]
fn monitors_and_links_of_a_name_outlast_a_crash_and_end_with_the_listener() {
    with_shell(|epmd, scene, shell| {
        shell.check(&[
            ("{net_kernel:connect_node(N), nodes(), nodes(hidden) =:= [N], global:sync()}", "{true,[],true,ok}"),
            ("process_flag(trap_exit, true), Pid = rpc:call(N, erlang, whereis, [cart]), node(Pid) =:= N", "true"),
            ("link(Pid), unlink(Pid), link(Pid), M = monitor(process, {cart, N}), monitor_node(N, true)", "true"),
            ("gen_server:call(Pid, {a, crash}, infinity)", "{exit,{{not_done,crashed,…"),
            ("gen_server:call(Pid, {a, {add_item, a, 1}}, infinity)", "1"),
            ("process_info(self(), messages)", "{messages,[]}"),
        ]);
        scene.listener = None;
        let ends = "[receive {'EXIT', Pid, A} -> A end, receive {'DOWN', M, _, _, B} -> B end, receive {C, N} -> C end]";
        assert_eq!(shell.ask(ends), "[noconnection,noconnection,nodedown]");
        wait_until("epmd forgets the name", || !epmd.knows("shop"));

        // The next incarnation of the same name has different pids.
        let listener = scene.builder(epmd.port).expose::<Cart>().open();
        let _listener = scene
            .runtime
            .block_on(listener)
            .expect("an Erlang listener");
        shell.check(&[
            ("Call({a, {add_item, a, 1}})", "2"),
            (
                "gen_server:call(Pid, {a, show}, infinity)",
                "{exit,{noproc,…",
            ),
            ("monitor_node(N, true)", "true"),
        ]);
        scene
            .runtime
            .block_on(scene.node.leave())
            .expect("it leaves");
        assert_eq!(shell.ask("receive {Down, N} -> Down end"), "nodedown");
    });
}

#[test]
#[ignore = "slow"]
fn a_spawned_function_is_a_process_that_links_and_monitors_see_end() {
    with_shell(|_, _, shell| {
        shell.check(&[
            ("process_flag(trap_exit, true), Linked = spawn_link(N, lab, pay, []), receive {'EXIT', Linked, A} -> A end", "{undef,[{lab,pay,[],[]}]}"),
            ("Pid = spawn(N, lab, wait, []), link(Pid), M = monitor(process, Pid), rpc:call(N, lab, echo, [1])", "1"),
            ("process_info(self(), messages)", "{messages,[]}"),
            ("rpc:cast(N, lab, open, [1]), [receive {'EXIT', Pid, B} -> B end, receive {'DOWN', M, _, Pid, C} -> C end]", "[normal,normal]"),
            ("link(Pid), receive {'EXIT', Pid, D} -> D end", "noproc"),
            ("Many = spawn(N, lab, wait, []), [monitor(process, Many) || _ <- lists:seq(1, 17)], receive {_, _, _, Many, E} -> E end", "system_limit"),
        ]);
    });
}

#[test]
#[ignore = "slow"]
fn ticks_keep_a_connection_that_is_idle_and_one_under_backpressure() {
    let Some(epmd) = Epmd::start() else { return };
    let scene = Scene::open(epmd.port);
    let options = ["-kernel", "net_ticktime", "8"];
    let [mut idle, mut full] = ["idle", "full"].map(|name| scene.shell(&epmd, name, &options));
    assert_eq!(idle.ask("net_adm:ping(N), monitor_node(N, true)"), "true");
    full.check(&[
        ("net_adm:ping(N), monitor_node(N, true), [gen_server:cast({lab, N}, wait) || _ <- lists:seq(1, 2000)], ok", "ok"),
        // Erlang drops a silent node after 6 to 10 s.
        ("receive Down -> Down after 11000 -> up end", "up"),
    ]);
    idle.check(&[
        ("process_info(self(), messages)", "{messages,[]}"),
        ("rpc:call(N, lab, open, [2000])", "ok"),
    ]);
    assert_eq!(
        full.ask("gen_server:call({lab, N}, {echo, 1}, infinity)"),
        "1"
    );
}

#[test]
#[ignore = "slow"]
fn casts_count_although_their_sender_has_hung_up() {
    with_shell(|epmd, scene, shell| {
        let casts = "gen_server:cast({lab, N}, wait), gen_server:cast({lab, N}, {open, 2}), rpc:call(N, lab, echo, [1]), disconnect_node(N)";
        assert_eq!(shell.ask(casts), "true");
        // The first cast consumes the permit that we add. Both waits return only if the second cast
        // is executed.
        let after =
            "rpc:call(N, lab, open, [1]), rpc:call(N, lab, wait, []), rpc:call(N, lab, wait, [])";
        assert_eq!(scene.shell(epmd, "second", &[]).ask(after), "ok");
    });
}

#[test]
#[ignore = "slow"]
fn a_listener_registers_when_epmd_comes_when_it_comes_back_and_when_its_name_is_free() {
    let Some(mut epmd) = Epmd::start() else {
        return;
    };
    epmd.stop();
    let mut first = Scene::open(epmd.port);
    for _ in 0..2 {
        epmd.stop();
        epmd.start_again();
        wait_until("epmd knows the node", || epmd.knows("shop"));
    }
    let second = Scene::open(epmd.port);
    let mut shell = first.shell(&epmd, "shell", &[]);
    shell.check(&[
        ("[Call({a, {add_item, a, 1}}) || _ <- [1, 2]]", "[1,2]"),
        ("monitor_node(N, true)", "true"),
    ]);
    first.listener = None;
    assert_eq!(shell.ask("receive {Down, N} -> Down end"), "nodedown");
    wait_until("the second node has the name", || {
        shell.ask("net_adm:ping(N)") == "pong"
    });
    assert_eq!(shell.ask("Call({a, {add_item, a, 1}})"), "1");
    drop(second);
}

#[test]
#[ignore = "slow"]
fn a_closing_listener_executes_and_answers_what_it_has_read() {
    with_shell(|_, scene, shell| {
        let asked = "monitor_node(N, true), gen_server:cast({lab, N}, wait), Last = gen_server:send_request({lab, N}, {echo, 1}), net_adm:ping(N)";
        assert_eq!(shell.ask(asked), "pong");
        let mut closed = Box::pin(scene.listener.take().expect("an Erlang listener").close());
        assert!(closed.as_mut().now_or_never().is_none());
        scene.gate.add_permits(1);
        scene.runtime.block_on(closed);
        let ends = "{gen_server:wait_response(Last, infinity), receive {Down, N} -> Down end}";
        assert_eq!(shell.ask(ends), "{{reply,1},nodedown}");
    });
}
