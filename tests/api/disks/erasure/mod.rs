//! The command `erase`. Each test puts secrets on the disks, and then searches every byte of the
//! data directory for them. This file has that search, and the actor with events and sends.

mod obstacles;
mod records;
mod space;

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use statekeeper::config::Config;
use statekeeper::{
    Answer, CallError, Context, GenServer, History, Node, NodeBuilder, ReplyTo, Retention,
    SendResult, Server,
};
use statekeeper_harness::{WAIT_TIMEOUT, until};
use tokio::time::timeout;

use super::{files_in, with_disk};
use crate::actors::Res;
use crate::actors::exports::command;
use crate::actors::gate::Gate;
use crate::actors::text::{self, Text};

/// Tombstones end only if all disks write several checkpoints within this time.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// How many events a diary keeps. They fill several pages.
const RETAINED: usize = 200;

/// An actor whose state counts the sends and the results that it has got.
#[derive(Clone, Default)]
struct Diary {
    sends: Arc<Gate>,
    results: Arc<Gate>,
}

#[derive(Serialize, Deserialize)]
enum DiaryCall {
    /// Emits this text as often as a diary retains it.
    Fill(String, ReplyTo<()>),
    Delete(ReplyTo<()>),
    /// Sends this text to the diary `receiver`.
    SendAndDelete(String, ReplyTo<()>),
    /// Sends this text to the diary `receiver`, and asks for the result.
    AskAndDelete(String, ReplyTo<()>),
    Receive(String, ReplyTo<String>),
    TakeResult(SendResult<String>),
}

impl History for Diary {
    type Event = String;
    const RETENTION: Retention = Retention::UNLIMITED.count(RETAINED as u64);
}

impl GenServer for Diary {
    const NAME: &'static str = "diary";
    type State = u64;
    type Call = DiaryCall;

    async fn init(&self, _: &Context<Self>) -> Res<u64> {
        Ok(0)
    }

    async fn handle_call(
        &self,
        cx: &Context<Self>,
        call: DiaryCall,
        count: &mut u64,
    ) -> Res<Answer> {
        match call {
            DiaryCall::Fill(text, to) => {
                for _ in 0..RETAINED {
                    cx.emit(&format!("{text:200}"))?;
                }
                to.reply(&())
            }
            DiaryCall::Delete(to) => {
                cx.delete();
                to.reply(&())
            }
            DiaryCall::SendAndDelete(text, to) => {
                cx.send::<Self>("receiver", DiaryCall::Receive(text, ReplyTo::NOBODY))?;
                cx.delete();
                to.reply(&())
            }
            DiaryCall::AskAndDelete(text, to) => {
                let ask = |to| DiaryCall::Receive(text, to);
                cx.send_with_result::<Self, _>("receiver", ask, DiaryCall::TakeResult)?;
                cx.delete();
                to.reply(&())
            }
            DiaryCall::Receive(text, _) if text == secret("unwelcome") => Err(text.into()),
            DiaryCall::Receive(_, to) if self.sends.arrive() => {
                *count += 1;
                to.reply(&secret("result"))
            }
            DiaryCall::TakeResult(result) if self.results.arrive() => {
                *count += u64::from(result.into_result()? == secret("result"));
                Ok(Answer::NONE)
            }
            DiaryCall::Receive(..) | DiaryCall::TakeResult(_) => Err(CallError::Overloaded.into()),
        }
    }
}

/// A node with a disk, counters and texts. It passivates no idle actor.
fn erasing(mut config: Config) -> NodeBuilder {
    config.idle = Duration::ZERO;
    with_disk(config).register(Text).grace_period(GRACE_PERIOD)
}

/// A text that [`secrets_in`] finds under this name.
fn secret(name: &str) -> String {
    format!("<secret {name}>")
}

/// The names of all secrets in these files.
fn secrets_in(files: &[PathBuf]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for file in files.iter().filter(|file| file.is_file()) {
        let bytes = match fs::read(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.expect("a readable file"),
        };
        // The search for one character is fast even without the optimiser.
        let text = String::from_utf8_lossy(&bytes);
        let found = text
            .split('<')
            .filter_map(|tail| tail.strip_prefix("secret ")?.split_once('>'));
        names.extend(found.map(|(name, _)| name.to_owned()));
    }
    names
}

/// Waits until the files below `dir` have all these secrets.
async fn until_stored(dir: &Path, names: &[&str]) {
    until(&format!("{} has {names:?}", dir.display()), async || {
        let found = secrets_in(&files_in(dir));
        names.iter().all(|name| found.contains(*name))
    })
    .await;
}

/// Checks that the files below `dir` have no other secrets than these.
#[track_caller]
fn assert_only(dir: &Path, names: &[&str]) {
    for file in files_in(dir) {
        let mut found = secrets_in(std::slice::from_ref(&file));
        found.retain(|name| !names.contains(&name.as_str()));
        assert!(found.is_empty(), "{} has {found:?}", file.display());
    }
}

/// Stores a secret, and returns the previous text.
async fn swap(text: &Server<Text>, name: &str) -> Result<String, CallError> {
    text.call(|to| text::Call::Swap(secret(name), to)).await
}

/// Runs `erase --wait` with these options. Returns its lines as one text.
async fn erase(node: &Node, options: &str) -> Result<String, String> {
    let line = format!("erase --wait {options}");
    let Ok(answer) = timeout(WAIT_TIMEOUT, command(node, line.trim_end())).await else {
        panic!("no end: {:?}", command(node, "erase --status").await);
    };
    let lines = answer?.join("\n");
    assert!(lines.starts_with("done: "), "{lines}");
    Ok(lines)
}

/// Like [`erase`], but returns when the status has this text. The erasure goes on.
async fn erase_until(node: &Node, options: &str, text: &str) {
    let is_reported = async || {
        let status = command(node, "erase --status").await;
        status.is_ok_and(|lines| lines.concat().contains(text))
    };
    tokio::select! {
        biased;
        result = erase(node, options) => panic!("the status never had '{text}': {result:?}"),
        () = until(text, is_reported) => {}
    }
}
