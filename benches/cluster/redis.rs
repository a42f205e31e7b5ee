//! Redis with one replica, and its clients. A connection sends up to 256 increments and one `WAIT`
//! in a pipeline, so an increment counts when the replica has it. Nothing is written to disk.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use statekeeper_harness::bench::load::{PLAYERS, Sample, Workload, measure};
use statekeeper_harness::bench::node::{answer_lines, unknown};
use statekeeper_harness::bench::player::name;
use statekeeper_harness::bench::{Res, json};
use statekeeper_harness::process::KillOnDrop;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

pub(crate) const PROGRAM: &str = "redis-server";
/// The most increments for one `WAIT`.
const PIPELINE_MAX: usize = 256;

/// The increments that the clients of this process have made.
static GIVEN: AtomicU64 = AtomicU64::new(0);

/// Starts a server: the primary, or a replica of the one at `primary`.
pub(crate) fn server(dir: &Path, port: u16, primary: Option<u16>) -> KillOnDrop {
    let mut command = Command::new(PROGRAM);
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
    command.args(["--save", "", "--repl-diskless-sync-delay", "0"]);
    if let Some(primary) = primary {
        command.args(["--replicaof", "127.0.0.1", &primary.to_string()]);
    }
    KillOnDrop::spawn(command.current_dir(dir).stdout(Stdio::null()))
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) async fn open(port: u16) -> Res<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends commands that each answer with an integer. Returns the last answer.
    pub(crate) async fn run(&mut self, commands: &str, count: usize) -> Res<u64> {
        self.0.write_all(commands.as_bytes()).await?;
        let mut line = String::new();
        for _ in 0..count {
            line.clear();
            self.0.read_line(&mut line).await?;
            if !line.starts_with(':') {
                return Err(format!("Redis answers {line:?}").into());
            }
        }
        Ok(line[1..].trim().parse()?)
    }
}

struct Pipelines {
    /// The command that increments each player.
    increments: Vec<String>,
    idle: Mutex<Vec<Connection>>,
    pipeline: usize,
}

impl Workload for Pipelines {
    async fn request(&self, at: usize) -> Res<()> {
        let mut connection = self.idle.lock().await.pop().ok_or("no connection")?;
        let players = (0..self.pipeline).map(|n| (at + n * 7_919) % PLAYERS);
        let mut commands = String::from_iter(players.map(|at| &*self.increments[at]));
        commands += "WAIT 1 0\r\n";
        connection.run(&commands, self.pipeline + 1).await?;
        GIVEN.fetch_add(self.pipeline as u64, Relaxed);
        self.idle.lock().await.push(connection);
        Ok(())
    }
}

/// Runs the clients of the primary at that port.
pub(crate) async fn clients(port: u16) -> Res<()> {
    let mut control = Connection::open(port).await;
    for _ in 0..100 {
        if control.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            control = Connection::open(port).await;
        }
    }
    let mut control = control?;
    control.run("INCR ready\r\nWAIT 1 0\r\n", 2).await?;
    answer_lines(async |words| match *words {
        ["measure", _, in_flight, ms] => {
            json(&measure_pipelines(port, in_flight.parse()?, ms.parse()?).await?)
        }
        ["allocations"] => Ok("null".into()),
        ["check"] => {
            let mut sum = 0;
            for at in 0..PLAYERS {
                let read = format!("INCRBY {} 0\r\n", name("p", at));
                sum += control.run(&read, 1).await?;
            }
            Ok(match GIVEN.load(Relaxed) {
                given if given == sum => "right".into(),
                given => format!("wrong {sum} points of {given}"),
            })
        }
        _ => Err(unknown(words)),
    })
    .await
}

/// Measures with as few connections as hold `in_flight` increments.
async fn measure_pipelines(port: u16, in_flight: usize, ms: u64) -> Res<Sample> {
    let pipeline = in_flight.min(PIPELINE_MAX);
    let connections = in_flight.div_ceil(PIPELINE_MAX);
    let increment = |at| format!("*2\r\n$4\r\nINCR\r\n$16\r\n{}\r\n", name("p", at));
    let mut idle = Vec::new();
    for _ in 0..connections {
        idle.push(Connection::open(port).await?);
    }
    let pipelines = Pipelines {
        increments: (0..PLAYERS).map(increment).collect(),
        idle: Mutex::new(idle),
        pipeline,
    };
    let mut sample = measure(connections, ms, pipelines).await?;
    sample.count *= pipeline as u64;
    sample.uncounted *= pipeline as u64;
    Ok(sample)
}
