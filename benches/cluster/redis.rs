//! Redis with one replica, and its clients. A connection sends up to 256 increments and one `WAIT`
//! in a pipeline, so an increment counts when the replica has it. Nothing is written to disk.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::harness::Res;
use crate::harness::load::{Give, PLAYERS, closed_loop, order};
use crate::harness::player::name;
use crate::harness::process::{KillOnDrop, lines};

pub(crate) const PROGRAM: &str = "redis-server";
/// The most increments for one `WAIT`.
const PIPELINE_MAX: usize = 256;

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

struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn open(port: u16) -> Res<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends commands that each answer with an integer. Returns the last answer.
    async fn run(&mut self, commands: &str, count: usize) -> Res<u64> {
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

struct Clients {
    /// The command that increments each player.
    increments: Vec<String>,
    idle: Mutex<Vec<Connection>>,
    pipeline: usize,
    given: Arc<AtomicU64>,
}

impl Give for Clients {
    async fn give(&self, at: usize) -> Res<()> {
        let mut connection = self.idle.lock().await.pop().ok_or("no connection")?;
        let players = (0..self.pipeline).map(|n| (at + n * 7_919) % PLAYERS);
        let mut commands = String::from_iter(players.map(|at| &*self.increments[at]));
        commands += "WAIT 1 0\r\n";
        connection.run(&commands, self.pipeline + 1).await?;
        self.given.fetch_add(self.pipeline as u64, Relaxed);
        self.idle.lock().await.push(connection);
        Ok(())
    }
}

/// Runs the clients of the primary at that port, until the input ends.
pub(crate) async fn clients(port: u16) -> Res<()> {
    let mut control = Connection::open(port).await;
    for _ in 0..100 {
        if control.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            control = Connection::open(port).await;
        }
    }
    let (mut control, given) = (control?, Arc::new(AtomicU64::new(0)));
    control.run("INCR ready\r\nWAIT 1 0\r\n", 2).await?;
    println!("up");
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        match &*line {
            "allocations" => println!("-"),
            "check" => {
                let mut sum = 0;
                for at in 0..PLAYERS {
                    sum += control
                        .run(&format!("INCRBY {} 0\r\n", name("p", at)), 1)
                        .await?;
                }
                match given.load(Relaxed) {
                    given if given == sum => println!("right"),
                    given => println!("wrong {sum} points of {given}"),
                }
            }
            _ => {
                let (_, in_flight, wait) = order(&line)?;
                let (pipeline, count) = (
                    in_flight.min(PIPELINE_MAX),
                    in_flight.div_ceil(PIPELINE_MAX),
                );
                let mut increments = vec![String::new(); PLAYERS];
                for (at, command) in increments.iter_mut().enumerate() {
                    write!(command, "*2\r\n$4\r\nINCR\r\n$16\r\n{}\r\n", name("p", at))?;
                }
                let mut idle = Vec::new();
                for _ in 0..count {
                    idle.push(Connection::open(port).await?);
                }
                let (idle, given) = (Mutex::new(idle), Arc::clone(&given));
                let clients = Clients {
                    increments,
                    idle,
                    pipeline,
                    given,
                };
                let mut sample = closed_loop(count, wait, Arc::new(clients)).await?;
                sample.count *= pipeline as u64;
                sample.uncounted *= pipeline as u64;
                println!("{sample}");
            }
        }
    }
    Ok(())
}
