//! The server of the model. Its state counts the calls that changed it, and the program's [`Backup`] keeps its versions, its retries and
//! its timer.

use std::collections::VecDeque;

use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::defect::Planted;
use statekeeper::protocol::engine::{Ran, Request};
use statekeeper::protocol::part::{
    Backup, Cast, Change, Input, LastWords, NewTimer, Retry, requests,
};
use statekeeper::protocol::ring::RING_LEN;
use statekeeper::protocol::snapshot::Timer;
use statekeeper::protocol::types::{Epoch, Key, Kind};

use crate::model::net::{KEY, Val};

/// When the timer is due. A tick of the model takes as long, so that each one can ring it.
pub const DUE_MS: u64 = 1_000;

/// The operation that the call of the timer counts.
pub const RUNG: u8 = 7;

/// What the handler does with a call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Call {
    /// It changes the state.
    Add,
    /// It changes the state, and casts the new one to another server.
    AddAndCast,
    /// It changes the state, and sets the timer.
    AddAndSetTimer,
    /// It calls another server with the state that it began with.
    Tell,
}

/// The request for the call with this number.
pub fn request(op: u8) -> Request {
    requests::plain(Blob::from(&[0, op]))
}

/// The state in an encoded backup.
pub fn state_in(data: &[u8]) -> Val {
    state_of(&Backup::read(data, 0).expect("a backup"))
}

fn state_of(backup: &Backup) -> Val {
    backup
        .state()
        .map_or(Val::default(), |state| Val::decode(state))
}

/// A running server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Server {
    pub gen_: Epoch,
    pub queue: VecDeque<Request>,
    backup: Backup,
    /// The token and the request of the handler that waits for the backup.
    waiting: Option<(u64, Request)>,
}

impl Server {
    pub fn start(gen_: Epoch, ver: u64, data: &[u8], planted: Planted) -> Self {
        let backup = Backup::read(data, ver).expect("a backup");
        Self {
            gen_,
            queue: VecDeque::new(),
            backup: backup.for_checks(RING_LEN as u8, planted),
            waiting: None,
        }
    }

    pub fn state(&self) -> Val {
        state_of(&self.backup)
    }

    pub fn last_words(&self) -> Option<LastWords> {
        self.backup.last_words(|| 0)
    }

    /// Handles the next request, unless a handler waits. Returns the inputs for the part. A handler that begins to wait takes `token`.
    pub fn handle_next(&mut self, calls: &[Call], token: u64) -> Option<Vec<Input>> {
        if self.waiting.is_some() {
            return None;
        }
        let request = self.queue.pop_front()?;
        let input = if let Some(retry) = self.backup.of_retry(&request) {
            self.ran(match retry {
                Retry::Replied(reply) => Ran::Done { reply, data: None },
                Retry::CarriedOut | Retry::Failed | Retry::Unknown => Ran::Unknown,
            })
        } else if let Some(at_ms) = requests::time_of(request.call()) {
            let op = self.backup.due_timer(at_ms).map(|timer| timer.call[0]);
            self.backup.end_timer();
            self.reply(&request, op, NewTimer::Same)
        } else if requests::watcher(&request).is_some() {
            self.reply(&request, None, NewTimer::Same)
        } else {
            return Some(self.handle_call(request, calls, token));
        };
        Some(vec![input])
    }

    /// Lets the handler with this token go on. None if that handler belonged to an earlier server.
    pub fn resume(&mut self, token: u64) -> Option<Input> {
        let (_, request) = self.waiting.take_if(|(of, _)| *of == token)?;
        Some(self.reply(&request, None, NewTimer::Same))
    }

    fn handle_call(&mut self, request: Request, calls: &[Call], token: u64) -> Vec<Input> {
        let (op, key, gen_) = (request.call()[1], KEY.clone(), self.gen_);
        match calls[usize::from(op)] {
            Call::Add => vec![self.reply(&request, Some(op), NewTimer::Same)],
            Call::AddAndCast => {
                let ran = self.reply(&request, Some(op), NewTimer::Same);
                let casts = vec![Cast {
                    key: Key::new(Kind::of("model"), "other"),
                    request: requests::plain(self.state().encode()),
                }];
                let ver = self.backup.ver();
                vec![
                    ran,
                    Input::Casts {
                        key,
                        gen_,
                        ver,
                        casts,
                    },
                ]
            }
            Call::AddAndSetTimer => {
                let timer = Box::new(Timer::new(DUE_MS, DUE_MS, Blob::from(&[RUNG])));
                vec![self.reply(&request, Some(op), NewTimer::Is(Some(timer)))]
            }
            Call::Tell => {
                self.waiting = Some((token, request));
                let ver = self.backup.ver();
                vec![Input::AwaitBackup {
                    token,
                    key,
                    gen_,
                    ver,
                }]
            }
        }
    }

    /// Counts `op`, if there is one, and replies with the state.
    fn reply(&mut self, request: &Request, op: Option<u8>, timer: NewTimer) -> Input {
        let mut state = self.state();
        let change = op.map_or(Change::None, |op| {
            state.add(op);
            Change::State(state.encode())
        });
        let reply = state.encode();
        let written = self.backup.write(request, &reply, change, timer, || 0);
        let data = written.expect("the backup is small");
        self.ran(Ran::Done { reply, data })
    }

    fn ran(&self, ran: Ran) -> Input {
        Input::Ran {
            key: KEY.clone(),
            gen_: self.gen_,
            ran,
            direct: None,
        }
    }
}
