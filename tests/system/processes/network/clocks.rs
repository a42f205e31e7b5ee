//! Clock skew and clock jumps. A preloaded library shifts the wall clocks of the processes.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use crate::system::processes::operation::logging::{LoggingNode, is_node, to_file};

/// The source of the library.
const SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/system/processes/network/clock.c"
);
const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Nodes whose clocks can be shifted.
struct Clocks {
    sandbox: Sandbox,
    library: PathBuf,
}

impl Clocks {
    fn new() -> Self {
        let sandbox = Sandbox::new();
        let library = sandbox.path("clock.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).arg(&library);
        let compiled = compiler.args([SOURCE, "-ldl"]).status();
        assert!(compiled.expect("a C compiler").success());
        Self { sandbox, library }
    }

    /// Sets the clock of a node that many seconds ahead of real time.
    fn set(&self, name: &str, ahead: i64) {
        // Replace the file atomically, so that the process never reads half of it.
        let (file, draft) = (self.file(name), self.sandbox.path("draft"));
        fs::write(&draft, ahead.to_string()).expect("a file");
        fs::rename(draft, file).expect("a file");
    }

    fn file(&self, name: &str) -> PathBuf {
        self.sandbox.path(&format!("clock-{name}"))
    }

    fn start(&self, name: &str, ahead: i64) -> LoggingNode {
        self.set(name, ahead);
        let file = self.file(name);
        let os = |path: &Path| path.as_os_str().to_owned();
        let envs = [
            ("RUST_LOG", OsStr::new("info")),
            ("LD_PRELOAD", &os(&self.library)),
            ("CLOCK_SHIFT", &os(&file)),
        ];
        let log = to_file(&self.sandbox, name);
        LoggingNode::start(&self.sandbox, name, &envs, log)
    }

    /// How often that text occurs in the log of a node.
    fn count_in_log(&self, name: &str, text: &str) -> usize {
        self.sandbox.log(name).matches(text).count()
    }
}

fn serves(node: &mut LoggingNode) {
    wait_until("it serves", || node.ask("first").starts_with("Ok"));
}

#[test]
#[ignore = "slow"]
fn both_logs_tell_once_that_two_clocks_differ_and_that_they_agree_again() {
    if is_node() {
        return;
    }
    let clocks = Clocks::new();
    let (mut a, _b) = (clocks.start("a", 0), clocks.start("b", 0));
    serves(&mut a);
    let (ahead, behind) = ("clock is ahead of ours", "clock is behind ours");
    clocks.set("b", HOUR);
    wait_until("both tell", || {
        clocks.count_in_log("a", ahead) + clocks.count_in_log("b", behind) == 2
    });
    clocks.set("b", 0);
    wait_until("both tell that it is over", || {
        let over = "the clocks agree again";
        clocks.count_in_log("a", over) + clocks.count_in_log("b", over) == 2
    });
    assert_eq!(
        clocks.count_in_log("a", ahead) + clocks.count_in_log("b", behind),
        2
    );
    assert_eq!(
        clocks.count_in_log("a", behind) + clocks.count_in_log("b", ahead),
        0
    );
}

#[test]
#[ignore = "slow"]
fn a_node_serves_again_whose_clock_was_wrong() {
    if is_node() {
        return;
    }
    let clocks = Clocks::new();
    let (mut a, mut b) = (clocks.start("a", 0), clocks.start("b", -50 * YEAR));
    serves(&mut a);
    serves(&mut b);
    for ahead in [0, 90 * YEAR, 0] {
        drop(b);
        b = clocks.start("b", ahead);
        serves(&mut b);
        assert!(a.ask("a").starts_with("Ok"));
    }
}

#[test]
#[ignore = "slow"]
fn a_timer_that_was_set_by_a_clock_far_ahead_comes_in_time() {
    if is_node() {
        return;
    }
    let clocks = Clocks::new();
    let [mut a, mut b] = ["a", "b"].map(|name| clocks.start(name, 90 * YEAR));
    serves(&mut a);
    serves(&mut b);
    let keys = ["one", "two", "three", "four"];
    for key in keys {
        assert_eq!(a.ask(&format!("{key} 3000")), "Ok(0)");
    }
    clocks.set("a", 0);
    clocks.set("b", 0);
    for key in keys {
        let mut asked = 0;
        wait_until("the timer comes", || {
            asked += 1;
            b.ask(key) == format!("Ok({})", 100 + asked)
        });
    }
}
