//! Imports of files that other tools have written or reformatted.

use std::fs;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use serde_json::Value;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;

use super::{actors, eval, import, player};

#[test]
#[ignore = "slow"]
fn an_export_that_another_tool_has_saved_gives_the_same_actors() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let clean = player("1001", 5) + &player("zoë 😀", 100_000_000_000_000_000);
    import(sandbox, "a", &clean, "").expect("it is imported");
    let export = || eval(sandbox, "a", "export -").expect("it is exported");
    let lines = export();
    let parsed = lines.lines().map(serde_json::from_str);
    let parsed: Vec<Value> = parsed.collect::<Result<_, _>>().expect("it is JSON");
    let array = Value::from(parsed.clone());
    let windows = format!("\u{feff}{}", lines.replace('\n', "\r\n"));
    let numbers = lines.replace(":5}", ":5.0}").replace("\"1001\"", "1001");
    let texts = [
        numbers.replace("100000000000000000", "1e+17"),
        lines.replace(":5}", ":\"5\"}").replace(":[]", ":null"),
        array.to_string(),
        format!("{array:#}"),
        parsed.iter().map(|it| format!("{it:#}\n")).collect(),
    ];
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        let zeros = player("1001", 0) + &player("zoë 😀", 0);
        import(sandbox, "a", &zeros, "--replace").expect("it is imported");
        fs::write(sandbox.path("other.json"), &file).expect("a file");
        let done = eval(sandbox, "b", "import other.json --replace");
        assert_eq!(done.as_deref(), Ok("imported 0 actors, and replaced 2"));
        assert_eq!(actors(&export()), actors(&lines));
    }
    let unmarked: Vec<u8> = lines.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(sandbox.path("other.json"), unmarked).expect("a file");
    let refusal = eval(sandbox, "b", "import other.json --replace").expect_err("it is refused");
    assert!(refusal.contains("save it as UTF-8"), "{refusal}");
    let truncated = import(sandbox, "a", &format!("[{},", player("new", 1)), "");
    assert!(truncated.is_err_and(|it| it.contains("nothing was imported")));
}

#[test]
#[ignore = "slow"]
fn an_unclear_value_is_named_with_its_line_and_field() {
    let cluster = Cluster::start(2);
    let bad = |points| player("bad", 7).replace('7', points);
    let lines = player("ann", 5) + &bad("\"five\"") + &bad("2.5") + &bad("null");
    let error = import(&cluster.sandbox, "a", &lines, "").expect_err("it is refused");
    let refusals = Vec::from_iter(error.split("line ").skip(1));
    let found = [(2, "the string \"five\""), (3, "2.5"), (4, "null")];
    assert_eq!(refusals.len(), found.len(), "{error}");
    for (refusal, (line, found)) in refusals.into_iter().zip(found) {
        let cause = format!("`points`: expected an integer of 64 bits, found {found}");
        let is_named = refusal.starts_with(&format!("{line}: ")) && refusal.contains(&cause);
        assert!(is_named, "{error}");
    }
    assert_eq!(cluster.node("a").points("ann"), 5);
}

/// A socket cannot be opened as `/dev/stdin`. Neither can the pipe of another user.
#[test]
#[ignore = "slow"]
fn standard_input_may_be_a_socket() {
    let cluster = Cluster::start(2);
    let (mut ours, theirs) = UnixStream::pair().expect("sockets");
    ours.write_all(player("ann", 5).as_bytes()).expect("a line");
    drop(ours);
    let mut command = cluster.sandbox.command(binary());
    command.args(["--remsh", "a", "--eval", "import -"]);
    let ended = command.stdin(OwnedFd::from(theirs)).output();
    assert!(
        ended.as_ref().is_ok_and(|it| it.status.success()),
        "{ended:?}"
    );
    assert_eq!(cluster.node("b").points("ann"), 5);
}
