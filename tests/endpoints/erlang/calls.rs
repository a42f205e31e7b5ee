//! Calls from Erlang: their conversion, their order, and their failures.

use std::thread;

use statekeeper::erlang::Erlang;
use statekeeper::testing::Cluster;
use statekeeper_harness::erlang::{Epmd, has};
use statekeeper_harness::sandbox::run;

use super::{Call, Cart, Scene, with_shell};
use crate::actors::auction::Auction;
use crate::actors::steady;

#[test]
fn erlang_terms_become_the_calls_of_an_actor_and_its_replies_become_erlang_terms() {
    with_shell(|_, _, shell| {
        shell.check(&[
            (r#"Call({<<"ann">>, {add_item, <<"tea">>, 2}})"#, "2"),
            (r#"Call({"ann", {'AddItem', tea, 3}})"#, "5"),
            (r#"Call({ann, #{add_item => [<<"jam">>, 1]}})"#, "1"),
            ("Call({ann, {take, jam}})", "{ok,1}"),
            ("Call({ann, {take, #{item => jam}}})", r#"{error,<<"no jam">>}"#),
            (
                r#"Call({ann, show}) =:= #{<<"items">> => #{<<"tea">> => 5}, <<"notes">> => [], <<"coupon">> => nil}"#,
                "true",
            ),
            (r#"Call({7, {add_item, a, 1}}), Call({<<"7">>, {add_item, a, 1}})"#, "2"),
            (r#"Call({[252], {add_item, a, 1}}), Call({<<252/utf8>>, {add_item, a, 1}})"#, "2"),
            ("rpc:call(N, lab, sum, [[-1, 5, 1 bsl 40]])", "1099511627780"),
        ]);
    });
}

#[test]
fn each_term_of_erlang_comes_back_as_it_was() {
    let terms = r#"[0, -1, 255, 256, -(1 bsl 31), 1 bsl 31, -(1 bsl 127), 1 bsl 127, 1 bsl 3000, -0.5, 1.0e300, '', list_to_atom([252, 8364]),
        <<>>, <<1:3>>, "text", [-1, 5], [a | b], {}, list_to_tuple(lists:seq(1, 300)), maps:from_list([{K, K} || K <- lists:seq(1, 99)]),
        self(), make_ref(), hd(erlang:ports()), fun lists:sum/1, fun() -> N end]"#;
    with_shell(|_, _, shell| {
        let changed = format!("[T || T <- {terms}, rpc:call(N, lab, echo, [T]) =/= T]");
        assert_eq!(shell.ask(&changed), "[]");
    });
}

#[test]
fn each_failure_says_whether_anything_was_done_and_the_connection_stays() {
    with_shell(|_, _, shell| {
        shell.check(&[
            ("monitor_node(N, true)", "true"),
            ("Call({a, crash})", r#"{exit,{{not_done,crashed,<<"cart 'sha256:ca978112ca' on …on purpose…">>},{gen_server,call,…"#),
            ("Call({a, fail})", r#"{exit,{{not_done,failed,<<"…no luck">>},…"#),
            ("Call({a, pay})", "{exit,{{not_done,bad_call,<<…`pay`, expected one of `AddItem`…"),
            ("Call({a, {add_item, a, -1}})", "{exit,{{not_done,bad_call,<<…`add_item[1]`: expected an integer from 0 to…"),
            ("Call({a, {add_item, self(), 1}})", "{exit,{{not_done,bad_call,<<…no value for #Pid…"),
            (r#"Call({a, {add_item, "tea", 1}})"#, "{exit,{{not_done,bad_call,<<…as a binary…"),
            ("gen_server:stop({cart, N})", "{exit,{{not_done,bad_call,<<…`sys`…"),
            ("Call(show)", "{exit,{{not_done,bad_call,<<…takes {Key, Call}…"),
            ("Call({1.5, show})", "{exit,{{not_done,bad_call,<<\"1.5 is not a valid key…"),
            ("Call({<<>>, show})", "{exit,{{not_done,bad_request,<<\"bad name…"),
            ("Call({a, {note, 1}})", "{exit,{{done,answer_lost,…"),
            ("gen_server:call({shelf, N}, a)", "{exit,{noproc,…"),
            ("gen_server:call({lab, N}, {pay, 1})", "{exit,{{undef,[{lab,pay,[1],[]}]},…"),
            ("rpc:call(N, os, getenv, [])", "{badrpc,{'EXIT',{undef,[{os,getenv,[],[]}]}}}"),
            ("rpc:call(N, cart, show, [])", "{badrpc,{'EXIT',{undef,…"),
            ("erpc:call(N, lab, panic, [])", "{exit,{exception,{unknown,crashed,…"),
            ("erpc:call(N, lab, nan, [])", "{exit,{exception,{done,answer_lost,…not finite…"),
            // OTP 25 has the first form.
            (
                "case gen_server:multi_call([N], cart, {a, fail}) of {[{N, {error, {not_done, _, _}}}], []} -> ok; {[], [N]} -> ok end",
                "ok",
            ),
            ("Large = binary:copy(<<0>>, 3000000), Deep = lists:foldl(fun(_, T) -> {T} end, a, lists:seq(1, 99)), ok", "ok"),
            ("[element(2, element(1, element(2, catch Call({a, T})))) || T <- [Large, Deep]]", "[too_large,too_large]"),
            ("rpc:call(N, lab, echo, [Large])", "{badrpc,{'EXIT',system_limit}}"),
            ("Call({a, {add_item, a, 1}})", "1"),
            ("process_info(self(), messages)", "{messages,[]}"),
        ]);
    });
}

#[test]
fn a_call_with_an_id_counts_once_whether_it_comes_from_erlang_or_rust() {
    with_shell(|_, scene, shell| {
        shell.check(&[
            (
                "Id = make_ref(), [Call({a, {add_item, a, 1}, Id}) || _ <- [1, 2]]",
                "[1,1]",
            ),
            (r#"Call({a, {add_item, a, 1}, <<"order-7">>})"#, "2"),
            ("[Call({b, {add_item, a, 1}, nil}) || _ <- [1, 2]]", "[1,2]"),
        ]);
        let cart = scene.node.actor::<Cart>("a").with_id("order-7");
        let again = cart.call(|to| Call::AddItem("a".to_owned(), 1, to));
        assert_eq!(scene.runtime.block_on(again), Ok(2));
    });
}

#[test]
fn the_casts_and_calls_of_one_process_keep_their_order_through_any_node() {
    let Some(epmd) = Epmd::start() else { return };
    let scene = Scene::open(epmd.port);
    let cluster = Cluster::start(3, |config| steady(config).register(Cart));
    let cluster = scene.runtime.block_on(cluster).expect("a cluster");
    let listener = Erlang::new(&cluster.node(0))
        .expose::<Cart>()
        .epmd_port(epmd.port);
    let listener = listener.cookie_file(scene.sandbox.path("home/.erlang.cookie"));
    let listener = scene
        .runtime
        .block_on(listener.open())
        .expect("an Erlang listener");
    let far = cluster.node(1).actor::<Cart>("far");
    let made = far.call(|to| Call::AddItem("a".to_owned(), 1, to));
    assert_eq!(scene.runtime.block_on(made), Ok(1));
    // These casts exceed the listener's backpressure limit.
    let notes = format!(
        r#"Cart = {{cart, '{}'}}, Notes = lists:seq(1, 700),
        [gen_server:cast(Cart, {{Key, {{note, I}}}}) || I <- Notes, Key <- [near, far]],
        [maps:get(<<"notes">>, gen_server:call(Cart, {{Key, show}}, infinity)) =:= Notes || Key <- [near, far]]"#,
        cluster.node(0).name()
    );
    // The hosts of this cluster are addresses at which our epmd does not listen.
    let port = listener.addr().port().to_string();
    let options = ["-dist_listen", "false", "-erl_epmd_port", &port];
    let mut shell = scene.shell(&epmd, "shell@127.0.0.1", &options);
    assert_eq!(shell.ask(&notes), "[true,true]");
}

#[test]
#[ignore = "slow"]
fn requests_that_wait_for_later_replies_hold_up_neither_their_sender_nor_its_node() {
    let Some(epmd) = Epmd::start() else { return };
    let scene = Scene::open(epmd.port);
    let cluster = Cluster::start(2, |config| steady(config).register(Auction::actor()));
    let cluster = scene.runtime.block_on(cluster).expect("a cluster");
    let listener = Erlang::new(&cluster.node(0)).expose::<Auction>();
    let listener = listener.cookie_file(scene.sandbox.path("home/.erlang.cookie"));
    let listener = scene.runtime.block_on(listener.epmd_port(epmd.port).open());
    let listener = listener.expect("an Erlang listener");
    // These requests exceed the listener's backpressure limit.
    let winners = format!(
        r#"Auction = {{auction, '{}'}}, Ask = {{lamp, {{winner, #{{within_ms => 3600000}}}}}},
        gen_server:cast(Auction, Ask), Requests = [gen_server:send_request(Auction, Ask) || _ <- lists:seq(1, 1100)],
        gen_server:call(Auction, {{lamp, {{close, #{{name => <<"ann">>}}}}}}, infinity),
        lists:usort([gen_server:wait_response(Request, infinity) || Request <- Requests])"#,
        cluster.node(0).name()
    );
    let port = listener.addr().port().to_string();
    let options = ["-dist_listen", "false", "-erl_epmd_port", &port];
    let mut shell = scene.shell(&epmd, "shell@127.0.0.1", &options);
    assert_eq!(shell.ask(&winners), r#"[{reply,<<"ann">>}]"#);
}

#[test]
fn a_slow_call_holds_up_only_its_own_sender_and_a_late_answer_reaches_no_mailbox() {
    with_shell(|_, _, shell| {
        shell.check(&[
            ("net_adm:ping(N)", "pong"),
            ("gen_server:call({lab, N}, wait, 10)", "{exit,{timeout,…"),
            ("Behind = gen_server:send_request({lab, N}, {echo, behind}), Call({a, {add_item, a, 1}})", "1"),
            ("gen_server:wait_response(Behind, 100)", "timeout"),
            ("rpc:call(N, lab, open, [1])", "ok"),
            ("gen_server:wait_response(Behind, infinity)", "{reply,behind}"),
            ("process_info(self(), messages)", "{messages,[]}"),
        ]);
    });
}

#[test]
#[ignore = "slow"]
fn several_shells_with_many_callers_get_an_exact_total() {
    let callers = "Me = self(), Callers = [spawn(fun() -> [Call({a, {add_item, a, 1}}) || _ <- lists:seq(1, 100)], Me ! self() end)
        || _ <- lists:seq(1, 8)], length([receive C -> C end || C <- Callers])";
    with_shell(|epmd, scene, shell| {
        // The last shell gets its name from the listener.
        let others = ["second", "third", "undefined"].map(|name| scene.shell(epmd, name, &[]));
        thread::scope(|threads| {
            for mut other in others {
                threads.spawn(move || {
                    other.check(&[("net_kernel:connect_node(N)", "true"), (callers, "8")])
                });
            }
        });
        assert_eq!(shell.ask("Call({a, {add_item, a, 0}})"), "2400");
    });
}

#[test]
fn elixir_calls_an_actor_by_type_key_and_call() {
    let Some(epmd) = Epmd::start().filter(|_| has("elixir")) else {
        return;
    };
    let scene = Scene::open(epmd.port);
    let script = format!(
        r#"carts = {{:cart, :"{}"}}
        GenServer.cast(carts, {{"ann", {{:add_item, "tea", 2}}}})
        IO.inspect(GenServer.call(carts, {{"ann", {{:take, %{{item: "tea"}}}}}}, :infinity))
        IO.inspect(GenServer.call(carts, {{"ann", :show}}, :infinity))"#,
        scene.node.name()
    );
    let mut elixir = epmd.command(&scene.sandbox, "elixir");
    elixir.args(["--sname", "shell", "-e", &script]);
    let ended = run(elixir, "");
    let wanted = "{:ok, 2}\n%{\"coupon\" => nil, \"items\" => %{}, \"notes\" => []}\n";
    assert_eq!(ended.stdout, wanted, "{ended:?}");
}
