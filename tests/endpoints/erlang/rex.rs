//! Calls through `rex`, the RPC server: from `erl_call`, and from some functions of `rpc`.

use statekeeper_harness::erlang::{Epmd, has};
use statekeeper_harness::sandbox::run;

use super::{Scene, with_shell};

#[test]
fn erl_call_gets_its_answer_or_an_error_that_it_can_print() {
    let Some(epmd) = Epmd::start().filter(|_| has("erl_call")) else {
        return;
    };
    let scene = Scene::open(epmd.port);
    let erl_call = |options: &[&str], input: &str| {
        let mut command = epmd.command(&scene.sandbox, "erl_call");
        command.args(["-sname", "shop"]).args(options);
        let ended = run(command, input);
        format!("{}{}", ended.stdout, ended.stderr)
    };
    for (apply, wanted) in [
        ("lab sum [[1000, 2]]", "1002"),
        ("gen_server call [cart, {ann, {add_item, tea, 2}}]", "2"),
        ("gen_server call [shelf, a]", "{badrpc, {'EXIT', noproc}}"),
        (
            "lab pay",
            "{badrpc, {'EXIT', {undef, [{lab, pay, [], []}]}}}",
        ),
        (
            "lab panic",
            r#"{badrpc, {'EXIT', {unknown, crashed, "the function that answers Erlang has panicked; see the log of the node"}}}"#,
        ),
    ] {
        assert_eq!(erl_call(&["-a", apply], "").trim(), wanted);
    }
    for option in ["-r", "-fetch_stdout"] {
        assert_eq!(erl_call(&[option, "-a", "lab echo [a]"], "").trim(), "a");
    }
    let evaluated = erl_call(&["-e"], "1 + 1.\n");
    assert!(evaluated.contains("{undef, [{erl_eval,"), "{evaluated}");
}

#[test]
fn each_request_to_rex_is_executed_or_refused() {
    with_shell(|_, _, shell| {
        shell.check(&[
            ("Rex = fun(M) -> {rex, N} ! M, receive R -> R end end, Rex({self(), {call, lab, echo, [1], user}})", "{rex,1}"),
            ("Rex({self(), {call, lab, echo, [<<0:16000000>>], user}})", "{rex,{badrpc,{'EXIT',{not_done,too_large,…"),
            ("Rex({self(), dance})", "{rex,{badrpc,{'EXIT',{not_done,bad_call,\"'rex' takes …, not dance\"}}}}"),
            ("Rex(dance)", "{rex,{badrpc,{'EXIT',{not_done,bad_call,…"),
            ("rpc:block_call(N, lab, echo, [1])", "1"),
            ("[rpc:block_call(N, lab, F, []) =:= rpc:call(N, lab, F, []) || F <- [pay, panic]]", "[true,true]"),
            ("rpc:eval_everywhere([N], lab, open, [1]), rpc:call(N, lab, wait, [])", "ok"),
            ("[rpc:sbcast([N], cart, M) =:= {[], [N]} || M <- [a, <<0:16000000>>]]", "[true,true]"),
            ("process_info(self(), messages)", "{messages,[]}"),
        ]);
    });
}
