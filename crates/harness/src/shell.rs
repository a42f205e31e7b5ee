//! A client of a node's shell in `--concurrent` mode. Requests are pipelined: each has the number
//! of its input line, and its reply may arrive late, after the caller has moved on.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{mem, thread};

use super::lock;

/// How many exchanges a failed test shows.
const EXCHANGES_SHOWN: usize = 40;

/// The outcome of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The caller's tag for the request.
    pub tag: usize,
    pub lines: Vec<String>,
    /// Output since the previous reply that belongs to no request, such as the last line of a node
    /// that leaves.
    pub unnumbered: Vec<String>,
    /// False if the process exited before the last line.
    pub is_complete: bool,
}

pub struct Shell {
    stdin: Mutex<Option<ChildStdin>>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    has_ended: bool,
    sent: u64,
    open: BTreeMap<u64, Request>,
    unnumbered: Vec<String>,
    transcript: VecDeque<String>,
}

struct Request {
    line: String,
    reply: Reply,
    to: Sender<Reply>,
}

impl Shell {
    /// Takes the pipes of the child.
    pub fn of(child: &mut Child) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let (stdout, shared) = (child.stdout.take().expect("a pipe"), Arc::clone(&state));
        thread::spawn(move || read_replies(stdout, &shared));
        let stdin = Mutex::new(child.stdin.take());
        Self { stdin, state }
    }

    /// Sends a request. Exactly one reply goes to `to`.
    pub fn send(&self, line: &str, tag: usize, to: &Sender<Reply>) {
        let request = Request {
            line: line.to_owned(),
            reply: Reply {
                tag,
                ..Reply::default()
            },
            to: to.clone(),
        };
        // Requests must be written in the order of their numbers.
        let mut stdin = lock(&self.stdin);
        let mut state = lock(&self.state);
        let Some(stdin) = stdin.as_mut().filter(|_| !state.has_ended) else {
            return state.finish(request);
        };
        state.sent += 1;
        let number = state.sent;
        state.open.insert(number, request);
        drop(state);
        // If the process has exited, the end of its output reports that.
        let _ = stdin.write_all(format!("{line}\n").as_bytes());
    }

    /// Sends a request, and returns the channel of its reply.
    pub fn request(&self, line: &str) -> Receiver<Reply> {
        let (to, replies) = channel();
        self.send(line, 0, &to);
        replies
    }

    /// The lines of a command's answer. None if the process has exited, or does not answer in time.
    pub fn ask_within(&self, line: &str, timeout: Duration) -> Option<Vec<String>> {
        let reply = self.request(line).recv_timeout(timeout).ok()?;
        reply.is_complete.then_some(reply.lines)
    }

    pub fn end_input(&self) {
        *lock(&self.stdin) = None;
    }

    pub fn has_ended(&self) -> bool {
        lock(&self.state).has_ended
    }

    /// The last exchanges.
    pub fn transcript(&self) -> String {
        lock(&self.state).transcript.make_contiguous().join("\n")
    }
}

impl State {
    /// Takes a line of output: "17- one line", "17: the last one", or a line without a number.
    fn take(&mut self, line: &str) {
        let (number, tail) = line.split_at(line.find(['-', ':']).unwrap_or(0));
        let open = number
            .parse()
            .ok()
            .and_then(|it| self.open.remove_entry(&it));
        let Some((number, mut request)) = open else {
            return self.unnumbered.push(line.to_owned());
        };
        let (mark, text) = (&tail[..1], tail.get(2..).unwrap_or_default());
        // A line without a command has an empty reply.
        if mark == "-" || !text.is_empty() {
            request.reply.lines.push(text.to_owned());
        }
        request.reply.is_complete = mark == ":";
        if request.reply.is_complete {
            self.finish(request);
        } else {
            self.open.insert(number, request);
        }
    }

    fn finish(
        &mut self,
        Request {
            line,
            mut reply,
            to,
        }: Request,
    ) {
        reply.unnumbered = mem::take(&mut self.unnumbered);
        if self.transcript.len() == EXCHANGES_SHOWN {
            self.transcript.pop_front();
        }
        let shown = [&reply.lines[..], &reply.unnumbered]
            .concat()
            .join("\n      ");
        self.transcript.push_back(format!("> {line} => {shown}"));
        // The caller may have stopped waiting.
        let _ = to.send(reply);
    }
}

fn read_replies(stdout: ChildStdout, state: &Mutex<State>) {
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        lock(state).take(&line);
    }
    let mut state = lock(state);
    state.has_ended = true;
    for request in mem::take(&mut state.open).into_values() {
        state.finish(request);
    }
}
