//! Measures calls to an actor with a large state: one MiB of text. A write changes 100 bytes of it,
//! and a read returns 8. The owner and the keeper are two processes, and a third node calls as
//! well.
//!
//! `cargo bench --bench large`

#[allow(dead_code, reason = "other benches use more of it")]
mod support;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, BoxError, Context, GenServer, Node, ReplyTo, Status};
use support::process::{Process, lines, wire_bytes};
use support::{Res, node};

const BYTES: usize = 1024 * 1024;
const WRITTEN: usize = 100;
const READ: usize = 8;

/// For how long calls are counted.
const TIME: Duration = Duration::from_secs(2);

struct Document;

#[derive(Serialize, Deserialize)]
enum Call {
    Write(usize, char, ReplyTo<()>),
    Read(usize, ReplyTo<String>),
}

impl GenServer for Document {
    const NAME: &'static str = "document";
    type State = String;
    type Call = Call;

    async fn init(&self, _: &Context<Self>) -> Result<String, BoxError> {
        Ok("-".repeat(BYTES))
    }

    async fn handle_call(
        &self,
        _: &Context<Self>,
        call: Call,
        text: &mut String,
    ) -> Result<Answer, BoxError> {
        match call {
            Call::Write(at, letter, to) => {
                let letters = letter.to_string().repeat(WRITTEN);
                text.replace_range(at..at + WRITTEN, &letters);
                to.reply(&())
            }
            Call::Read(at, to) => Ok(to.reply(&text[at..at + READ].to_owned())?.unchanged()),
        }
    }
}

fn main() -> ExitCode {
    support::main(run_role, measure)
}

fn measure() -> Res<()> {
    let dir = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(Process::start(node(name, dir.path(), None)?)?);
    }
    for node in &mut nodes[1..] {
        node.order("connect a", "connected")?;
    }
    println!("| a call, one at a time | calls/s | bytes on the wire |");
    println!("| --- | --- | --- |");
    for (name, node, what) in [
        ("write 100 bytes of 1 MiB", 0, "write"),
        ("the same with an id, through a third node", 2, "write once"),
        ("read 8 bytes of 1 MiB", 0, "read"),
        ("the same through another node", 1, "read"),
        ("the same through a third node", 2, "read"),
    ] {
        let before = wire_bytes()?;
        let count: f64 = nodes[node].ask(what)?.parse()?;
        let bytes = (wire_bytes()? - before) as f64 / count;
        println!(
            "| {name} | {:.0} | {bytes:.0} |",
            count / TIME.as_secs_f64()
        );
    }
    Ok(())
}

async fn run_role(name: String) -> Res<()> {
    let node = Node::builder(name).register(Document).start().await?;
    println!("up");
    let document = node.server::<Document>("one");
    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        if let Some(peer) = line.strip_prefix("connect ") {
            node.connect(peer).await?;
            println!("connected");
            continue;
        }
        node.wait_for(|view| view.members.len() == 3 && view.status == Status::Serving)
            .await;
        let (begun, mut count) = (Instant::now(), 0);
        while begun.elapsed() < TIME {
            let at = count * 7_919 % (BYTES - WRITTEN);
            let letter = char::from(b'a' + (count % 26) as u8);
            match &*line {
                "write" => document.call(|to| Call::Write(at, letter, to)).await?,
                "write once" => {
                    let document = document.clone().with_id(count);
                    document.call(|to| Call::Write(at, letter, to)).await?;
                }
                _ => drop(document.call(|to| Call::Read(at, to)).await?),
            }
            count += 1;
        }
        println!("{count}");
    }
    node.leave().await?;
    Ok(())
}
