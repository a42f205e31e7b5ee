//! An export that is truncated, or that was made while nodes were missing, never passes for a
//! complete one.

use std::fs;

use statekeeper::BoxError;
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::sandbox::Sandbox;

use super::{RECORDED, Safe, actors, eval, import, player, program};

type Res = Result<(), BoxError>;

/// The export of a cluster with three players.
fn export_of_three() -> Result<String, BoxError> {
    let cluster = Cluster::start(2);
    let lines = player("ann", 1) + &player("bob", 2) + &player("cy", 3);
    import(&cluster.sandbox, "a", &lines, "")?;
    Ok(eval(&cluster.sandbox, "a", "export -")? + "\n")
}

#[test]
#[ignore = "slow"]
fn a_truncated_export_is_an_error_unless_the_option_accepts_it() -> Res {
    let (whole, cluster) = (export_of_three()?, Cluster::start(2));
    let lines: Vec<&str> = whole.split_inclusive('\n').collect();
    let sandbox = &cluster.sandbox;
    for (text, why) in [
        (lines[..2].concat(), "the last line"),
        (whole[..whole.len() - 5].to_owned(), "the last line"),
        ([lines[0], "\n", lines[2]].concat(), "only 2 of 3"),
    ] {
        let error = import(sandbox, "a", &text, "").expect_err("it is incomplete");
        assert!(
            error.starts_with("error: nothing was imported, in.jsonl is incomplete: ")
                && error.contains(why)
                && error.contains("--allow-incomplete"),
            "{error}"
        );
    }

    let pipe = |line, input| sandbox.run(&["--remsh", "a", "--eval", line], input);
    let piped = pipe("import -", lines[0]);
    let reported = "error: imported 1 actor; standard input is incomplete: ";
    assert!(
        piped.code == Some(1) && piped.stderr.starts_with(reported),
        "{piped:?}"
    );
    let piped = pipe("import --allow-incomplete -", lines[0]);
    assert!(
        piped.code == Some(0) && piped.stderr.starts_with("warning: "),
        "{piped:?}"
    );

    let done = import(
        sandbox,
        "a",
        &lines[..2].concat(),
        "--allow-incomplete --replace",
    )?;
    assert_eq!(done, "imported 1 actor, and replaced 1");
    let from_windows = format!("\u{feff}{}", whole.replace('\n', "\r\n"));
    let done = import(sandbox, "a", &from_windows, "--replace")?;
    assert_eq!(done, "imported 1 actor, and replaced 2");
    let misspelt = import(sandbox, "a", &whole, "--allow").expect_err("no such option");
    assert!(misspelt.contains("Usage: cluster import"), "{misspelt}");

    let empty = pipe("import -", "\n");
    empty.assert_stdout(0, "imported 0 actors\n");
    assert!(
        empty.stderr.starts_with("warning: standard input is empty"),
        "{empty:?}"
    );
    Ok(())
}

/// Answers like a node whose first export page lacks the actors of two missing nodes.
fn with_missing_nodes(request: TransferRequest, mut reply: TransferReply) -> TransferReply {
    if let (TransferRequest::Export { from: None, .. }, TransferReply::Exported { missing, .. }) =
        (request, &mut reply)
    {
        *missing = vec!["app@h2".to_owned(), "app@h3".to_owned()];
    }
    reply
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_export_without_some_nodes_is_written_and_fails_and_so_does_its_import() -> Res {
    let sandbox = Sandbox::new();
    let nodes = program(&sandbox, ["a", "b"], |_, node| node.register(Safe)).await?;
    super::proxy::intercept(&nodes[0], with_missing_nodes);
    import(&sandbox, "a", RECORDED, "")?;
    for (file, to) in [("-", "standard output"), ("all.jsonl", "all.jsonl")] {
        let error = eval(&sandbox, "a", &format!("export {file}")).expect_err("it is incomplete");
        let reported = format!(
            "error: exported 1 actor to {to}, but the export is incomplete: these nodes are missing: app@h2, app@h3; start them"
        );
        assert!(
            error.starts_with(&reported) && error.contains("--export-stores"),
            "{error}"
        );
    }
    let lines = fs::read_to_string(sandbox.path("all.jsonl"))?;
    assert_eq!(actors(&lines), actors(RECORDED));
    let error = import(&sandbox, "a", &lines, "").expect_err("it is incomplete");
    assert!(
        error.contains("exported without app@h2, app@h3;"),
        "{error}"
    );
    import(&sandbox, "a", &lines, "--allow-incomplete")?;
    Ok(())
}
