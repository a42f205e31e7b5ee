//! The active actors of all simulated nodes: their queues and their running handlers. The
//! counterpart in a real node is `runtime/actor/slot/mod.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use crate::call::{CallTransport, DeadlockProbe, Executor, StubTransport};
use crate::gen_server::GenServer;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::shard::{FinalSnapshot, Input};
use crate::protocol::types::{ActorKind, Epoch, Key, NodeId};
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::active::{ActiveActor, Served};
use crate::runtime::actor::hosting::Hosting;
use crate::runtime::actor::poison::attempt_context::Announce;
use crate::runtime::jobs::tasks::NodeJobs;
use crate::runtime::this_node::ThisNode;

use super::super::sleep::ClockGuard;
use super::event_queue::BEGIN_MS;
use super::port::{ActorOnNode, SimCalls, WorldCommand, WorldPort};
use super::tasks::{TaskId, Tasks};

/// The actor types of a run.
#[derive(Clone, Default)]
pub(crate) struct SimTypes(BTreeMap<ActorKind, (&'static str, NewHost)>);

/// Instantiates an actor type for one process.
type NewHost = Rc<dyn Fn() -> Host>;

/// Activates an actor from its backup and version.
type Host = Box<dyn Fn(Blob, u64) -> Box<dyn AnyActor>>;

impl SimTypes {
    /// Adds a type. Returns false if one of that name existed.
    pub(crate) fn add<G: GenServer>(
        &mut self,
        hosting: impl Fn() -> Arc<Hosting<G>> + 'static,
    ) -> bool {
        let new_host = move || -> Host {
            let hosting = hosting();
            Box::new(move |data, ver| {
                let actor = ActiveActor::new(Arc::clone(&hosting), data, ver);
                Box::new((actor, PhantomData::<G>))
            })
        };
        self.0
            .insert(ActorKind::of(G::NAME), (G::NAME, Rc::new(new_host)))
            .is_none()
    }

    pub(super) fn name_of(&self, key: &Key) -> Option<&'static str> {
        self.0.get(&key.kind()).map(|(name, _)| *name)
    }
}

/// An [`ActiveActor`] with the type that serves it.
trait AnyActor {
    fn handle<'a>(
        &'a mut self,
        instance: &'a Instance,
        node: &'a ThisNode,
        request: &'a Request,
        announce: Announce<'a>,
    ) -> LocalBoxFuture<'a, Served>;

    fn snapshot(&self, node: &ThisNode) -> Option<FinalSnapshot>;
}

impl<G: GenServer> AnyActor for (ActiveActor, PhantomData<G>) {
    fn handle<'a>(
        &'a mut self,
        instance: &'a Instance,
        node: &'a ThisNode,
        request: &'a Request,
        announce: Announce<'a>,
    ) -> LocalBoxFuture<'a, Served> {
        Box::pin(self.0.serve::<G>(instance, node, request, announce))
    }

    fn snapshot(&self, node: &ThisNode) -> Option<FinalSnapshot> {
        self.0.final_snapshot(node)
    }
}

/// One activation of an actor.
struct SimSlot {
    gen_: Epoch,
    sim_calls: SimCalls,
    node: Rc<ThisNode>,
    queue: VecDeque<Request>,
    /// None while the task of a handler owns it.
    actor: Option<Box<dyn AnyActor>>,
    /// The task of the running handler, and its request.
    task: Option<(TaskId, Request)>,
}

/// A request that an actor has handled.
pub(super) struct SimHandled {
    pub(super) place: ActorOnNode,
    pub(super) gen_: Epoch,
    pub(super) served: Served,
}

/// The result of a handler's task, which also returns the actor.
pub(super) struct HandlerResult(SimHandled, Box<dyn AnyActor>);

/// The actors of one run.
pub(super) struct SimActors {
    port: Arc<WorldPort>,
    pub(super) types: SimTypes,
    /// Whether calls to other actors fail.
    is_single_actor: bool,
    hosts: BTreeMap<(NodeId, ActorKind), Host>,
    slots: BTreeMap<ActorOnNode, SimSlot>,
    pub(super) handlers: Tasks<'static, HandlerResult>,
    /// The jobs of each node, and the tasks of all.
    pub(super) jobs: BTreeMap<NodeId, Arc<NodeJobs>>,
    pub(super) job_tasks: Tasks<'static, ()>,
}

impl SimActors {
    pub(super) fn new(port: &Arc<WorldPort>, types: SimTypes, is_single_actor: bool) -> Self {
        Self {
            port: Arc::clone(port),
            types,
            is_single_actor,
            hosts: BTreeMap::new(),
            slots: BTreeMap::new(),
            handlers: Tasks::new(),
            jobs: BTreeMap::new(),
            job_tasks: Tasks::new(),
        }
    }

    pub(super) fn start(&mut self, place: ActorOnNode, gen_: Epoch, data: Blob, ver: u64) {
        self.stop(&place);
        let (id, kind) = (&place.0, place.1.kind());
        let host = self
            .hosts
            .entry((id.clone(), kind))
            .or_insert_with(&*self.types.0[&kind].1);
        let sim_calls = SimCalls::new(&self.port, Some(place.clone()));
        let calls: Arc<dyn CallTransport> = match self.is_single_actor {
            true => Arc::new(StubTransport::at(BEGIN_MS)),
            false => Arc::new(sim_calls.clone()),
        };
        let slot = SimSlot {
            gen_,
            sim_calls,
            node: Rc::new(ThisNode {
                jobs: Arc::clone(self.jobs.entry(id.clone()).or_default()),
                ..ThisNode::new(id.name.clone(), calls)
            }),
            queue: VecDeque::new(),
            actor: Some(host(data, ver)),
            task: None,
        };
        self.slots.insert(place, slot);
    }

    /// Stops an actor, even in the middle of a handler.
    pub(super) fn stop(&mut self, place: &ActorOnNode) {
        if let Some((task, _)) = self.slots.remove(place).and_then(|slot| slot.task) {
            self.handlers.abort(task);
        }
    }

    /// Stops an actor that its node no longer owns, with its jobs.
    pub(super) fn release(&mut self, place: &ActorOnNode) {
        self.stop(place);
        if let Some(jobs) = self.jobs.get(&place.0) {
            jobs.stop(&place.1);
        }
    }

    pub(super) fn stop_all_of(&mut self, node: &NodeId) {
        let places: Vec<ActorOnNode> = self
            .slots
            .keys()
            .filter(|(id, _)| id == node)
            .cloned()
            .collect();
        places.iter().for_each(|place| self.stop(place));
        if let Some(jobs) = self.jobs.remove(node) {
            jobs.close();
        }
        self.hosts.retain(|(id, _), _| id != node);
    }

    /// The generation of the actor, if it is active on that node.
    pub(super) fn generation(&self, place: &ActorOnNode) -> Option<Epoch> {
        self.slots.get(place).map(|slot| slot.gen_)
    }

    pub(super) fn is_busy(&self, place: &ActorOnNode) -> bool {
        self.slots
            .get(place)
            .is_some_and(|slot| slot.task.is_some() || !slot.queue.is_empty())
    }

    pub(super) fn final_snapshot(&self, place: &ActorOnNode) -> Option<FinalSnapshot> {
        let slot = self.slots.get(place)?;
        slot.actor.as_ref()?.snapshot(&slot.node)
    }

    pub(super) fn queue(&mut self, place: &ActorOnNode, request: Request) {
        let slot = self
            .slots
            .get_mut(place)
            .expect("a shard gives calls only to its own actors");
        slot.queue.push_back(request);
    }

    /// Answers the deadlock probes in an actor's queue, and refuses the queued calls that the
    /// probes ask to abort.
    pub(super) fn answer_probes(&mut self, place: &ActorOnNode) -> Vec<Input> {
        let mut answers = Vec::new();
        let Some(SimSlot {
            gen_,
            sim_calls,
            queue,
            task,
            ..
        }) = self.slots.get_mut(place)
        else {
            return answers;
        };
        let mut answer = |request: Option<Request>, reply| {
            let (key, gen_) = (place.1.clone(), *gen_);
            answers.extend(request.map(|request| Input::AnsweredEarly {
                key,
                gen_,
                request,
                reply,
            }));
        };
        while let Some((at, question)) = queue
            .iter()
            .enumerate()
            .find_map(|(at, it)| Some((at, DeadlockProbe::read(it)?)))
        {
            let request = queue.remove(at);
            let is_it = |it: &Request| question.is_about(it);
            if question.aborts
                && let Some(at) = queue.iter().position(is_it)
            {
                answer(queue.remove(at), DeadlockProbe::refusal());
            }
            let is_queued = queue.iter().any(is_it);
            let is_handled = task.as_ref().is_some_and(|(_, handled)| is_it(handled));
            let open = &sim_calls.open_calls;
            answer(request, open.probe_answer(&place.1, is_queued, is_handled));
        }
        answers
    }

    /// Starts handling the oldest request and returns it, unless a handler is running.
    pub(super) fn begin(&mut self, place: &ActorOnNode) -> Option<Request> {
        let slot = self
            .slots
            .get_mut(place)
            .filter(|slot| slot.task.is_none())?;
        let (request, mut actor) = (slot.queue.pop_front()?, slot.actor.take()?);
        let (place, gen_, node, begun) = (
            place.clone(),
            slot.gen_,
            Rc::clone(&slot.node),
            request.clone(),
        );
        let clock: Arc<dyn Executor> = Arc::new(slot.sim_calls.clone());
        let port = Arc::clone(&self.port);
        let task = self.handlers.spawn(Box::pin(async move {
            let instance = Instance::new(place.1.clone(), gen_, 0);
            let at = place.clone();
            let announce = move |data| port.command(WorldCommand::Announce(at.clone(), gen_, data));
            let mut handling = actor.handle(&instance, &node, &request, &announce);
            // A sleep on the actor's own clock shows that its handler waits for the simulation.
            let served = poll_fn(move |cx| {
                let _clock = ClockGuard::enter(Arc::clone(&clock));
                handling.as_mut().poll(cx)
            });
            let served = served.await;
            HandlerResult(
                SimHandled {
                    place,
                    gen_,
                    served,
                },
                actor,
            )
        }));
        slot.task = Some((task, begun.clone()));
        Some(begun)
    }

    /// Polls a handler. Returns its outcome if it has just finished.
    pub(super) fn poll(&mut self, task: TaskId) -> Option<SimHandled> {
        let HandlerResult(handled, actor) = self.handlers.poll(task)?;
        let slot = self
            .slots
            .get_mut(&handled.place)
            .expect("a task ends with its slot");
        (slot.actor, slot.task) = (Some(actor), None);
        Some(handled)
    }

    /// An actor whose handler waits for something outside the simulation. None while any handler
    /// waits for the simulation: that handler may hold a lock that the others need.
    pub(super) fn stuck(&self) -> Option<&Key> {
        if self.handlers.is_empty() {
            return None;
        }
        let mut running = self.slots.iter().filter(|(_, slot)| slot.task.is_some());
        let is_stuck = !running.clone().any(|(_, slot)| slot.sim_calls.is_awaited());
        running.next().filter(|_| is_stuck).map(|((_, key), _)| key)
    }
}

/// Whether this is tokio's panic outside of a runtime.
pub(crate) fn needs_runtime(panic: &str) -> bool {
    panic.contains("Tokio 1.x")
}
