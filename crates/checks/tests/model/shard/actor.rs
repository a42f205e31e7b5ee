//! The actor of the model. Its state counts the calls that changed it, and the production
//! [`Backup`] keeps its versions, its dedup window and its timers.

use std::collections::VecDeque;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::dedup::DEDUP_WINDOW_LEN;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{Ran, Request};
use statekeeper_protocol::shard::{
    Backup, Cast, FailureKind, FinalSnapshot, Input, Retry, StateChange, TimerChange, requests,
};
use statekeeper_protocol::snapshot::VERSIONED;
use statekeeper_protocol::stub::OFFLOAD_BYTES_MIN;
use statekeeper_protocol::timer::StoredTimer;
use statekeeper_protocol::types::{ActorKind, DurabilityMode, Epoch, Key};

use crate::data::harness::net::{KEY, Val};

/// When the timer is due. A tick of the model takes as long, so that each tick can fire it.
pub const DUE_MS: u64 = 1_000;

/// The operation that the timer's call counts.
pub const FIRED: u8 = 7;

/// The operation that the repeating timer counts. Its first round fails; the second one counts, and
/// cancels the timer.
pub const ROUND: u8 = 6;

/// The prefix of a state of schema version 1.
const MIGRATED: [u8; 5] = [VERSIONED, 1, 0, 0, 0];

/// The suffix of a large state.
const PADDING: [u8; OFFLOAD_BYTES_MIN] = [0; OFFLOAD_BYTES_MIN];

/// What the handler does with a call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Call {
    /// Changes the state.
    Add,
    /// Changes the state, and pads it from now on, so that it can be offloaded.
    Enlarge,
    /// Changes nothing.
    Read,
    /// Changes the state, and casts the new state to another actor.
    AddAndCast,
    /// Changes the state, and sets the timer.
    AddAndSetTimer,
    /// Changes the state, and sets two named timers for the same time. One of them repeats.
    AddAndSetTimers,
    /// Changes the state, and stores it in schema version 1 from now on. Like an import, it does so
    /// on any node.
    Migrate,
    /// Calls another actor with the state that the handler started with.
    Tell,
}

/// The request for the call with this number.
pub fn request(op: u8) -> Request {
    requests::plain(Blob::from(&[0, op]))
}

/// The state in a serialized backup.
pub fn state_in(data: &[u8]) -> Val {
    state_of(&Backup::read(data, 0).expect("a backup"))
}

fn state_of(backup: &Backup) -> Val {
    let decode = |state: &Blob| {
        let state = state.strip_prefix(&MIGRATED).unwrap_or(state);
        Val::decode(state.strip_suffix(&PADDING).unwrap_or(state))
    };
    backup.state().map_or(Val::default(), decode)
}

/// A running actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Actor {
    pub gen_: Epoch,
    pub queue: VecDeque<Request>,
    backup: Backup,
    /// The token and the request of the handler that waits for the backup.
    waiting: Option<(u64, Request)>,
    is_migrated: bool,
    is_large: bool,
}

impl Actor {
    pub fn start(gen_: Epoch, ver: u64, data: &[u8], planted: Planted) -> Self {
        let backup = Backup::read(data, ver).expect("a backup");
        Self {
            gen_,
            queue: VecDeque::new(),
            is_migrated: backup.state().is_some_and(|it| it.starts_with(&MIGRATED)),
            is_large: backup.state().is_some_and(|it| it.ends_with(&PADDING)),
            backup: backup.for_checks(DEDUP_WINDOW_LEN as u8, planted),
            waiting: None,
        }
    }

    pub fn state(&self) -> Val {
        state_of(&self.backup)
    }

    pub fn is_migrated(&self) -> bool {
        self.is_migrated
    }

    pub fn final_snapshot(&self) -> Option<FinalSnapshot> {
        self.backup.final_snapshot(|| 0)
    }

    /// Handles the next request, unless a handler is waiting. Returns the inputs for the shard. A
    /// handler that begins to wait takes `token`.
    pub fn handle_next(&mut self, calls: &[Call], token: u64) -> Option<Vec<Input>> {
        if self.waiting.is_some() {
            return None;
        }
        let request = self.queue.pop_front()?;
        let input = if let Some(retry) = self.backup.deduplicate(&request) {
            self.ran(match retry {
                Retry::Replied(reply) => Ran::Done { reply, data: None },
                Retry::Executed | Retry::Failed | Retry::Abandoned | Retry::Unknown => Ran::Unknown,
            })
        } else if requests::time_of(request.call()).is_some() {
            return Some(self.fire(&request));
        } else if requests::watcher(&request).is_some() {
            self.reply(&request, None, Vec::new())
        } else {
            return Some(self.handle_call(request, calls, token));
        };
        Some(vec![input])
    }

    /// Resumes the handler with this token. None if that handler belonged to an earlier activation.
    pub fn resume(&mut self, token: u64) -> Option<Input> {
        let (_, request) = self.waiting.take_if(|(of, _)| *of == token)?;
        Some(self.reply(&request, None, Vec::new()))
    }

    fn handle_call(&mut self, request: Request, calls: &[Call], token: u64) -> Vec<Input> {
        let (op, key, gen_) = (request.call()[1], KEY.clone(), self.gen_);
        match calls[usize::from(op)] {
            Call::Add => vec![self.reply(&request, Some(op), Vec::new())],
            Call::Read => vec![self.reply(&request, None, Vec::new())],
            Call::Enlarge => {
                self.is_large = true;
                vec![self.reply(&request, Some(op), Vec::new())]
            }
            Call::Migrate => {
                self.is_migrated = true;
                vec![self.reply(&request, Some(op), Vec::new())]
            }
            Call::AddAndCast => {
                let ran = self.reply(&request, Some(op), Vec::new());
                let other = Key::new(ActorKind::of("model"), "other");
                vec![
                    ran,
                    self.cast(other, requests::plain(self.state().encode())),
                ]
            }
            Call::AddAndSetTimers => {
                let set = |(name, op, every): (&str, u8, u64)| {
                    TimerChange::Set(StoredTimer {
                        name: name.into(),
                        every,
                        ..StoredTimer::new(DUE_MS - 1, DUE_MS, Blob::from(&[op]))
                    })
                };
                let timers = [("once", FIRED, 0), ("rounds", ROUND, DUE_MS)].map(set);
                vec![self.reply(&request, Some(op), timers.into())]
            }
            Call::AddAndSetTimer => {
                let timer = StoredTimer::new(DUE_MS, DUE_MS, Blob::from(&[FIRED]));
                vec![self.reply(&request, Some(op), vec![TimerChange::Set(timer)])]
            }
            Call::Tell => {
                self.waiting = Some((token, request));
                let ver = self.backup.ver();
                vec![Input::AwaitBackup {
                    token,
                    key,
                    gen_,
                    ver,
                    mode: DurabilityMode::Default,
                }]
            }
        }
    }

    fn fire(&mut self, request: &Request) -> Vec<Input> {
        let Some(timer) = self.backup.due_timer(request).cloned() else {
            return vec![self.reply(request, None, Vec::new())];
        };
        self.backup.end_timer();
        let ran = match timer.call[0] {
            ROUND if timer.time() < DUE_MS => {
                let reply = self.state().encode();
                let data = self
                    .backup
                    .fail(request, &reply, FailureKind::Final, "", || 0);
                self.ran(Ran::Done { reply, data })
            }
            ROUND => self.reply(request, Some(ROUND), vec![TimerChange::Cancel(timer.name)]),
            op => self.reply(request, Some(op), Vec::new()),
        };
        // A timer that a planted defect keeps would fire for ever.
        let next = self
            .backup
            .next_timer_request(request)
            .filter(|_| !self.state().has_duplicate());
        let next = next.map(|next| self.cast(KEY.clone(), next));
        [ran].into_iter().chain(next).collect()
    }

    fn cast(&self, key: Key, request: Request) -> Input {
        Input::Casts {
            key: KEY.clone(),
            gen_: self.gen_,
            ver: self.backup.ver(),
            casts: vec![Cast { key, request }],
        }
    }

    /// Counts `op`, if there is one, and replies with the state.
    fn reply(&mut self, request: &Request, op: Option<u8>, timer: Vec<TimerChange>) -> Input {
        let mut state = self.state();
        let change = op.map_or(StateChange::None, |op| {
            state.add(op);
            let version: &[u8] = if self.is_migrated { &MIGRATED } else { &[] };
            let padding: &[u8] = if self.is_large { &PADDING } else { &[] };
            StateChange::State([version, &state.encode(), padding].concat().into())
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
