//! Tests that need a process of their own: for a global subscriber, a panic hook, or a node that is
//! neither solo nor in a test cluster.

use std::env;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{WAIT_TIMEOUT, lock, reexec};
use tokio::runtime;

/// The variable that tells a child process to run the body of the test.
const INSIDE: &str = "STATEKEEPER_TEST_INSIDE";

/// Re-executes the calling test in a sandbox, and runs `body` there, with one worker thread.
#[track_caller]
pub(crate) fn alone(body: impl Future<Output = ()>) {
    if env::var_os(INSIDE).is_some() {
        let mut runtime = runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let in_time = runtime.block_on(async { tokio::time::timeout(WAIT_TIMEOUT, body).await });
        return in_time.expect("the test takes too long");
    }
    let sandbox = Sandbox::new();
    let mut inside = sandbox.isolate(reexec::again(&reexec::this_test()));
    inside.env(INSIDE, "1");
    let ended = run(inside, "");
    // The exit code is not enough: it is also zero if no test has this name.
    let (stdout, stderr) = (ended.stdout, ended.stderr);
    assert!(stdout.contains("1 passed"), "{stdout}\n{stderr}");
}

/// A writer that keeps the log of a subscriber for the test.
#[derive(Clone, Default, Debug)]
pub(crate) struct Log(Arc<Mutex<String>>);

impl Log {
    pub(crate) fn lines_with(&self, text: &str) -> Vec<String> {
        let log = lock(&self.0);
        let lines = log.lines().filter(|line| line.contains(text));
        lines.map(str::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        *lock(&self.0) += &String::from_utf8_lossy(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
