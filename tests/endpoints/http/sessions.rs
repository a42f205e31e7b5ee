//! The example `sessions`, used by its Python client.

#[path = "../../../examples/sessions/store.rs"]
mod store;

use std::process::Command;

use statekeeper::testing::Cluster;
use statekeeper_harness::http::write_token;
use statekeeper_harness::skipped::skipped;
use tokio::runtime::Runtime;

use super::{Api, MOUNT};
use store::Session;

use crate::actors::steady;

#[test]
fn a_program_in_python_keeps_its_sessions_although_its_first_node_is_lost() {
    let runtime = Runtime::new().expect("a runtime");
    let cluster = Cluster::start(3, |config| steady(config).register_shared(Session::actor()));
    let cluster = runtime.block_on(cluster).expect("a cluster");
    let api = |node| Api::open(&runtime, &cluster.node(node), |it| it.expose::<Session>());
    let urls = [0, 1, 2].map(|node| format!("http://{}{MOUNT}", api(node).0));
    runtime.block_on(cluster.kill(0));
    let home = tempfile::tempdir().expect("a directory");
    write_token(&home.path().join("token"));
    let mut client = Command::new("python3");
    client.env("STATEKEEPER_HTTP_TOKEN_FILE", home.path().join("token"));
    client.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/examples/sessions/client.py"
    ));
    let Ok(ran) = client
        .args(urls)
        .env("HOME", home.path())
        .env("no_proxy", "*")
        .output()
    else {
        return skipped(
            "the client of the example `sessions`",
            "python3 is not installed",
        );
    };
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert!(
        ran.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&ran.stderr)
    );
    let shown =
        format!("$ examples/sessions/client.py http://127.0.0.1:830{{1,2,3}}\n{printed}```");
    assert!(
        include_str!("../../../docs/build/examples.md").contains(&shown),
        "{printed}"
    );
}
