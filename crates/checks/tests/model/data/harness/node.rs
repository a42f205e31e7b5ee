//! A node of the model. It changes only through [`World::update`], which memoizes each step.

use std::collections::VecDeque;
use std::hash::Hash;
use std::rc::Rc;

use statekeeper_protocol::engine::{Engine, Msg};
use statekeeper_protocol::shard::{Effect, Shard};

use super::content::Content;
use super::net::*;
use super::world::World;
use crate::hashing::{Memo, Shared, fingerprint};

thread_local! {
    static STEPS: Memo<(Shared<Node>, Rc<Output>)> = Memo::new();
    static INTERNED: Memo<Shared<Node>> = Memo::new();
}

/// A request that was passed to the actor of one generation, with or without its id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Given {
    pub gen_: u64,
    pub op: u8,
    pub has_id: bool,
    pub is_on_probation: bool,
    /// Whether its client passed it directly, bypassing the shard.
    pub direct: bool,
}

/// A live node: the real shard, and the state of its driver.
#[derive(Clone, Hash, Debug)]
pub struct Node {
    pub shard: Shard,
    /// The requests that were passed to the actor.
    pub running: VecDeque<Given>,
    /// Whether the actor waits until its attempt is backed up.
    pub is_announcing: bool,
    is_sealed: bool,
    own: Option<(Version, Val)>,
    rec: Option<(Version, Val, Option<u8>, bool)>,
}

impl Node {
    pub(super) fn new(shard: Shard) -> Shared<Self> {
        Shared::new(Self {
            shard,
            running: VecDeque::new(),
            is_announcing: false,
            is_sealed: false,
            own: None,
            rec: None,
        })
    }

    /// The peers for which frames are queued until the connection has capacity.
    pub fn due(&self) -> Set {
        self.shard.ready_peers().map(|peer| bit(index(peer))).sum()
    }

    pub fn engine(&self) -> &Engine {
        self.shard.engine()
    }

    /// The installed epoch of the main cluster; 0 for a joiner that was not admitted yet.
    pub fn epoch(&self) -> u8 {
        if self.engine().view().cluster == MAIN {
            self.engine().epoch().0 as u8
        } else {
            0
        }
    }

    /// Version and state, if this node owns the key.
    pub fn own(&self) -> Option<(Version, Val)> {
        self.own
    }

    /// Whether its actor can be passivated.
    pub fn may_passivate(&self) -> bool {
        let gen_ = self.engine().owns(&KEY);
        gen_.is_some_and(|gen_| self.engine().may_passivate(&KEY, gen_))
    }

    /// Whether its actor can begin to move to that member.
    pub fn may_move(&self, to: u8) -> bool {
        let gen_ = self.engine().owns(&KEY);
        gen_.is_some_and(|gen_| self.engine().may_move(&KEY, gen_, &id(to)))
    }

    /// Version, state and owner, if this node keeps a record; and whether it is confirmed.
    pub fn rec(&self) -> Option<(Version, Val, Option<u8>, bool)> {
        self.rec
    }

    fn decode_copy(&mut self) {
        self.own = self
            .engine()
            .owned_state(&KEY)
            .map(|(gen_, ver, data)| (Version::of(gen_, ver), Val::decode(data)));
        self.rec = self
            .engine()
            .record(&KEY)
            .map(|(gen_, ver, data, owner, confirmed)| {
                (
                    Version::of(gen_, ver),
                    Val::decode(data),
                    owner.map(index),
                    confirmed,
                )
            });
    }
}

/// The output of one step of a node. Messages and copies come with their receivers.
#[derive(Default)]
pub(super) struct Output {
    pub effects: Vec<Effect>,
    pub messages: Vec<(u8, Msg)>,
    pub copies: Vec<(u8, Content)>,
    pub wants_repair: bool,
}

impl World {
    /// Lets a node take a step, if it is alive. `cause` must determine what `step` does.
    pub(super) fn update(
        &mut self,
        n: u8,
        cause: impl Hash,
        step: impl FnOnce(&mut Node, &mut Output),
    ) -> Option<Rc<Output>> {
        let before = self.nodes[usize::from(n)].as_mut()?;
        let compute = || {
            let mut node = Node::clone(before);
            let mut output = Output::default();
            node.is_sealed = false;
            step(&mut node, &mut output);
            node.decode_copy();
            (INTERNED.with(|nodes| nodes.intern(node)), Rc::new(output))
        };
        let key = fingerprint(&(&before, cause));
        let (after, output) = STEPS.with(|steps| steps.get(key, compute));
        *before = after;
        Some(output)
    }

    /// Lets each node that has changed forget the state that no later step depends on.
    pub(super) fn seal(&mut self, may_lack_memory: bool) {
        for n in 0..NODES as u8 {
            if self.node(n).is_some_and(|node| !node.is_sealed) {
                self.update(n, ("seal", may_lack_memory), |node, _| {
                    node.shard.forget_history(&KEY, may_lack_memory);
                    node.is_sealed = true;
                });
            }
        }
    }

    pub(super) fn dequeue(&mut self, n: u8) {
        self.update(n, "dequeue", |node, _| _ = node.running.pop_front());
    }

    /// Queues a request for the actor of a node.
    pub(super) fn enqueue(&mut self, n: u8, given: Given) {
        self.update(n, ("enqueue", given), |node, _| {
            node.running.push_back(given)
        });
    }
}
