//! Nodes built on the library that log as the guide recommends. Each re-executes the running test.

use std::env;
use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io::{BufRead, Write, stdin};
use std::path::PathBuf;
use std::process::{ChildStdin, Stdio};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{reexec, wait_for};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;

use crate::system::processes::network::own_tls;

/// The variable that names the node that a process is to run.
const NAME: &str = "LOGGING_NODE";
/// The variable that names the file for the node's answers, since its output may be broken.
const ANSWERS: &str = "LOGGING_ANSWERS";

/// The variable with the node's listen address.
const LISTEN: &str = "LOGGING_LISTEN";

struct Sum;

#[derive(Serialize, Deserialize)]
enum Call {
    Add(i64, ReplyTo<i64>),
    /// Adds 100 after that many milliseconds.
    Later(u64, ReplyTo<i64>),
    /// Blocks its thread for that many milliseconds.
    Block(u64, ReplyTo<i64>),
}

impl GenServer for Sum {
    const NAME: &'static str = "sum";
    type State = i64;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<i64, BoxError> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: Call,
        sum: &mut i64,
    ) -> Result<Answer, BoxError> {
        let to = match call {
            Call::Add(n, to) => {
                *sum += n;
                to
            }
            Call::Later(ms, to) => {
                cx.send_after(Duration::from_millis(ms), Call::Add(100, ReplyTo::NOBODY))?;
                to
            }
            Call::Block(ms, to) => {
                thread::sleep(Duration::from_millis(ms));
                to
            }
        };
        to.reply(sum)
    }
}

/// Runs a node, if this process was started as one. Each line of the input is a command, and each
/// answer is a line in a file:
///
/// - `KEY` adds 1.
/// - `KEY MS` adds 100 after that time.
/// - `KEY MS block` makes a handler block a worker for that time, and does not wait for it.
/// - `tls PROVIDER` makes an HTTPS request to the node, with the application's own TLS.
pub(crate) fn is_node() -> bool {
    let Ok(name) = env::var(NAME) else {
        return false;
    };
    serve(name).expect("a node");
    true
}

#[tokio::main]
async fn serve(name: String) -> Result<(), BoxError> {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_span_events(FmtSpan::CLOSE)
        .with_ansi(false)
        .init();
    let mut config = Config::new(name);
    config.listen = Some(env::var(LISTEN)?.parse()?);
    config.connect = ["a", "b", "c", "d"].map(str::to_owned).into();
    config.idle = Duration::from_millis(500);
    let node = Node::builder(config)
        .no_disk()
        .register(Sum)
        .start()
        .await?;
    let mut answers = OpenOptions::new()
        .create(true)
        .append(true)
        .open(env::var(ANSWERS)?)?;
    for line in stdin().lock().lines() {
        let line = line?;
        let (key, later) = line.split_once(' ').unwrap_or((&line, ""));
        let actor = node.actor::<Sum>(key);
        if key == "tls" {
            writeln!(answers, "{}", own_tls::request(&node, later).await?)?;
            continue;
        }
        if let Some(ms) = later.strip_suffix(" block") {
            let ms = ms.parse()?;
            tokio::spawn(async move { actor.call(|to| Call::Block(ms, to)).await });
            writeln!(answers, "it blocks")?;
            continue;
        }
        let sum = match later.parse() {
            Ok(ms) => actor.call(|to| Call::Later(ms, to)).await,
            Err(_) => actor.call(|to| Call::Add(1, to)).await,
        };
        writeln!(answers, "{sum:?}")?;
    }
    Ok(())
}

/// A process with a node that logs.
pub(crate) struct LoggingNode {
    process: KillOnDrop,
    input: ChildStdin,
    answers: PathBuf,
    asked: usize,
}

impl LoggingNode {
    /// Re-executes the running test as a node. `log` holds its standard output and standard error.
    pub(crate) fn start(
        sandbox: &Sandbox,
        name: &str,
        envs: &[(&str, &OsStr)],
        log: [Stdio; 2],
    ) -> Self {
        let answers = sandbox.path(&format!("answers-{name}"));
        // An earlier node of that name may have left answers.
        let _ = fs::remove_file(&answers);
        let port = 21_500 + u16::from(name.as_bytes()[0] - b'a');
        let [stdout, stderr] = log;
        let mut command = sandbox.isolate(reexec::again(&reexec::this_test()));
        command
            .env(NAME, name)
            .env(LISTEN, sandbox.addr(port).to_string())
            .env(ANSWERS, &answers)
            .envs(envs.iter().copied())
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(stderr);
        let mut process = KillOnDrop::spawn(&mut command);
        let input = process.0.stdin.take().expect("a pipe");
        Self {
            process,
            input,
            answers,
            asked: 0,
        }
    }

    /// Sends a line, and returns the answer.
    pub(crate) fn ask(&mut self, line: &str) -> String {
        writeln!(self.input, "{line}").expect("the process reads");
        self.asked += 1;
        let asked = self.asked;
        wait_for(&format!("an answer to '{line}'"), || {
            assert!(self.runs(), "the process has ended");
            let answers = fs::read_to_string(&self.answers).unwrap_or_default();
            let mut lines = answers.split_inclusive('\n');
            let line = lines.nth(asked - 1)?.strip_suffix('\n')?;
            Some(line.to_owned())
        })
    }

    /// Whether the process still runs.
    pub(crate) fn runs(&mut self) -> bool {
        self.process.exit_status().is_none()
    }
}

/// Sends both outputs to the node's log file in the sandbox.
pub(crate) fn to_file(sandbox: &Sandbox, name: &str) -> [Stdio; 2] {
    let log = sandbox.open_log(name);
    [log.try_clone().expect("another handle").into(), log.into()]
}
