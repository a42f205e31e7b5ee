//! The driver of one node: it samples the memory, runs and evicts the actors, and has a disk.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::{
    BarrierProgress, CallAnswer, Msg, Offloaded, Ran, Request, WorkClass,
};
use statekeeper_protocol::memory::{MemoryLedger, Usage};
use statekeeper_protocol::shard::{
    Deadline, Effect, FrameHead, Input, Leased, OpenLinks, Settings, Shard, ShardFrame, TICK_MS,
};
use statekeeper_protocol::snapshot::{Snapshot, SnapshotContent};
use statekeeper_protocol::stub::Stub;
use statekeeper_protocol::types::{Epoch, Key, NodeId};
use statekeeper_protocol::view::View;
use statekeeper_protocol::{SHARDS, codec};

pub const BUDGET: u64 = 5_000_000;
pub const STEP_MS: u64 = 10;

/// The memory of an active actor without its state.
const ACTOR_BYTES: usize = 10_000;

pub struct Frame {
    from: NodeId,
    to: NodeId,
    shard: usize,
    head: FrameHead,
    messages: Vec<Msg>,
}

pub struct Node {
    pub id: NodeId,
    pub ledger: MemoryLedger,
    /// How long a write of the disk takes.
    pub disk_ms: u64,
    /// Whether the application takes nearly all memory.
    pub is_exhausted: bool,
    /// The actors whose handlers have run.
    pub handled: Vec<Key>,
    shards: Vec<Shard>,
    /// The active actors with their memory, the oldest first.
    active: VecDeque<(Key, Epoch, u64)>,
    /// The inputs of each shard, by their time.
    due: BTreeMap<u64, Vec<(usize, Input)>>,
    /// The calls that are repeated until they get a reply, by token.
    calls: BTreeMap<u64, (Key, WorkClass)>,
    last_token: u64,
    open_barriers: usize,
    /// The snapshots on the disk. The offset in a stub is an index.
    values: Vec<Blob>,
    writes_until_ms: u64,
    handler_ms: u64,
    now_ms: u64,
}

impl Node {
    pub fn new(id: &NodeId, view: &View, handler_ms: u64, planted: Planted) -> Self {
        let shard = |index| {
            Shard::new(
                id.clone(),
                view.clone(),
                Settings {
                    index,
                    planted,
                    ..Settings::default()
                },
            )
        };
        let mut ledger = MemoryLedger::default();
        ledger.install(id, view);
        Self {
            id: id.clone(),
            ledger,
            disk_ms: STEP_MS,
            is_exhausted: false,
            handled: Vec::new(),
            shards: (0..SHARDS as u16).map(shard).collect(),
            active: VecDeque::new(),
            due: BTreeMap::new(),
            calls: BTreeMap::new(),
            last_token: 0,
            open_barriers: 0,
            values: Vec::new(),
            writes_until_ms: 0,
            handler_ms,
            now_ms: 0,
        }
    }

    /// Stores a record of the first epoch, and offloads it.
    pub fn store(&mut self, key: &Key, snapshot: &Snapshot) {
        let shard = shard_of(key);
        let view = self.shards[shard].engine().view().clone();
        self.receive(&Frame {
            from: view
                .ids()
                .find(|id| **id != self.id)
                .expect("a peer")
                .clone(),
            to: self.id.clone(),
            shard,
            head: FrameHead {
                epoch: view.epoch,
                number: 0,
                ack: None,
            },
            messages: vec![Msg::Hold {
                key: key.clone(),
                gen_: Epoch(1),
                ver: 1,
                data: encode(snapshot),
            }],
        });
        let written = self.write_values(shard, usize::MAX);
        self.handle(shard, written);
    }

    pub fn call(&mut self, key: &Key, class: WorkClass) {
        self.begin(key.clone(), Request::default(), class);
        self.calls.insert(self.last_token, (key.clone(), class));
    }

    pub fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub fn forget_calls(&mut self) {
        self.calls.clear();
    }

    pub fn install(&mut self, view: &View) {
        self.ledger.install(&self.id, view);
        self.open_barriers = SHARDS;
        for shard in 0..SHARDS {
            self.handle(
                shard,
                Input::Install {
                    view: view.clone(),
                    left: Vec::new(),
                },
            );
        }
    }

    /// Whether the barriers of the installed view are complete.
    pub fn is_repaired(&self) -> bool {
        self.open_barriers == 0
    }

    pub fn used(&self) -> u64 {
        let of_application = BUDGET / 100 * if self.is_exhausted { 88 } else { 20 };
        of_application + self.stored_bytes() + self.active_bytes()
    }

    /// Does all that is due, and returns the frames to send.
    pub fn step(&mut self, now_ms: u64, arrived: &[Frame]) -> Vec<Frame> {
        self.now_ms = now_ms;
        if now_ms.is_multiple_of(TICK_MS) {
            self.tick();
        }
        for frame in arrived {
            if frame.to == self.id {
                self.receive(frame);
            }
        }
        while let Some(due) = self.due.first_entry().filter(|due| *due.key() <= now_ms) {
            due.remove()
                .into_iter()
                .for_each(|(shard, input)| self.handle(shard, input));
        }
        self.evict();
        self.offload();
        let mut sent = Vec::new();
        for shard in 0..SHARDS {
            if self.shards[shard].next_deadline() == Deadline::Now {
                self.handle(shard, Input::Repair);
            }
            let mut messages = Vec::new();
            while let Some((to, head)) =
                self.shards[shard].next_frame(&mut OpenLinks, &mut messages)
            {
                sent.push(Frame {
                    from: self.id.clone(),
                    to: to.clone(),
                    shard,
                    head,
                    messages: std::mem::take(&mut messages),
                });
            }
        }
        sent
    }

    fn tick(&mut self) {
        let counts = self
            .shards
            .iter()
            .map(|shard| shard.engine().offload_counts());
        self.ledger.sample(Usage {
            budget: BUDGET,
            resident: self.used(),
            used: self.used(),
            active: self.active_bytes(),
            stored: self.stored_bytes(),
            offloadable: Some(counts.clone().map(|counts| counts.offloadable_bytes).sum()),
            offloaded: counts.map(|counts| counts.bytes).sum(),
            ..Usage::default()
        });
        for shard in 0..SHARDS {
            self.handle(
                shard,
                Input::Headroom(Box::new(self.ledger.headroom(&self.id))),
            );
            self.handle(
                shard,
                Input::Tick {
                    now_ms: self.now_ms,
                },
            );
        }
    }

    fn evict(&mut self) {
        for (key, gen_, _) in self.active.clone() {
            if self.active_bytes() <= self.ledger.active_max() {
                return;
            }
            self.handle(
                shard_of(&key),
                Input::Passivate {
                    key,
                    gen_,
                    snapshot: None,
                },
            );
        }
    }

    fn offload(&mut self) {
        let bytes = self.ledger.own().to_offload().min(BUDGET / 32) as usize / SHARDS;
        if self.now_ms >= self.writes_until_ms && bytes > 0 {
            self.writes_until_ms = self.now_ms + self.disk_ms;
            for shard in 0..SHARDS {
                let written = self.write_values(shard, bytes);
                self.after(self.disk_ms, shard, written);
            }
        }
    }

    fn write_values(&mut self, shard: usize, bytes: usize) -> Input {
        let chosen = self.shards[shard].choose_to_offload(bytes);
        let write = |(key, data): (Key, Blob)| {
            let stub = Stub::new(&data, 1, self.values.len() as u64);
            self.values.push(data.clone());
            Offloaded { key, data, stub }
        };
        Input::Offloaded(chosen.into_iter().map(write).collect())
    }

    fn begin(&mut self, key: Key, request: Request, class: WorkClass) {
        self.last_token += 1;
        let request = Request { class, ..request };
        self.after(
            STEP_MS,
            shard_of(&key),
            Input::Call {
                token: self.last_token,
                key,
                request,
                is_inside: false,
            },
        );
    }

    fn after(&mut self, delay_ms: u64, shard: usize, input: Input) {
        self.due
            .entry(self.now_ms + delay_ms)
            .or_default()
            .push((shard, input));
    }

    fn receive(&mut self, frame: &Frame) {
        let view = self.shards[frame.shard].engine().view();
        let lease = Leased::of(view, true);
        let read = ShardFrame {
            from: &frame.from,
            cluster: view.cluster,
            head: frame.head.clone(),
            messages: frame.messages.iter().map(|msg| Ok(msg.into())),
        };
        let Ok(()) = self.shards[frame.shard].receive_frame::<Infallible>(lease, read);
        self.carry_out(frame.shard);
    }

    fn handle(&mut self, shard: usize, input: Input) {
        let lease = Leased::of(self.shards[shard].engine().view(), true);
        self.shards[shard].handle(lease, input);
        self.carry_out(shard);
    }

    fn carry_out(&mut self, shard: usize) {
        while let Some(effect) = self.shards[shard].next_effect() {
            match effect {
                Effect::Start {
                    key, gen_, data, ..
                } => self
                    .active
                    .push_back((key, gen_, (ACTOR_BYTES + data.len()) as u64)),
                Effect::Stop { key, .. } => self.active.retain(|(active, ..)| *active != key),
                Effect::Run { key, gen_, .. } => self.run_handler(key, gen_),
                Effect::Cast(cast) => self.begin(cast.key, cast.request, WorkClass::Background),
                Effect::Answer { token, answer } => {
                    let call = self.calls.remove(&token);
                    if let Some((key, class)) =
                        call.filter(|_| !matches!(answer, CallAnswer::Reply(_)))
                    {
                        self.call(&key, class);
                    }
                }
                Effect::Load(load, _) => {
                    let (key, stub) = *load;
                    let data = stub.open(self.values[stub.offset as usize].to_vec());
                    self.after(STEP_MS, shard, Input::Loaded(Box::new((key, stub, data))));
                }
                Effect::Progress(epoch, BarrierProgress::Complete) => {
                    self.open_barriers -= 1;
                    self.after(0, shard, Input::Synced(epoch));
                }
                Effect::Broken(reason) | Effect::Refused { reason, .. } => panic!("{reason}"),
                _ => {}
            }
        }
    }

    /// Each request changes the state, and ends the stored work.
    fn run_handler(&mut self, key: Key, gen_: Epoch) {
        let shard = shard_of(&key);
        let (.., data) = self.shards[shard]
            .engine()
            .owned_state(&key)
            .expect("an active actor");
        let mut state = statekeeper_protocol::snapshot::state(data)
            .expect("a state")
            .to_vec();
        state[0] = state[0].wrapping_add(1);
        let next = Snapshot {
            content: SnapshotContent::State(state.into()),
            ..Snapshot::default()
        };
        let ran = Ran::Done {
            reply: Blob::EMPTY,
            data: Some(encode(&next)),
        };
        self.handled.push(key.clone());
        self.after(
            self.handler_ms,
            shard,
            Input::Ran {
                key,
                gen_,
                ran,
                direct: None,
            },
        );
    }

    fn stored_bytes(&self) -> u64 {
        self.shards
            .iter()
            .map(|shard| shard.engine().stored_bytes() as u64)
            .sum()
    }

    fn active_bytes(&self) -> u64 {
        self.active.iter().map(|(.., bytes)| bytes).sum()
    }
}

fn shard_of(key: &Key) -> usize {
    (key.hash() >> 32) as usize % SHARDS
}

fn encode(snapshot: &Snapshot) -> Blob {
    let mut bytes = Vec::new();
    codec::write(snapshot, &mut bytes).expect("it serializes");
    bytes.into()
}
