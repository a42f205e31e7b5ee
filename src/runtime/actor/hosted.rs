//! A registered actor type, type-erased so that the node can start its actors without knowing their
//! state and call types.

use std::any::Any;
use std::sync::Arc;

use ractor::ActorCell;

use crate::call::method_meter::TypeMeter;
use crate::gen_server::{GenServer, signatures, type_spec};
use crate::inspect::TypeInfo;
use crate::protocol::blob::Blob;
use crate::protocol::types::{ActorKind, DurabilityMode, Schema};
use crate::supervisor::Restart;
use crate::util::panics::caught;

use super::activation::Instance;
use super::active::ActiveActor;
use super::hosting::Hosting;
use super::slot::ActorSlot;
use crate::runtime::shard::handle::ShardHandle;
use crate::runtime::shard::residents::Resident;

/// The minimum memory of an active actor and of its ractor actor, as `benches/memory.rs` measures
/// them.
const SHARED_BYTES: usize = 700;
const RACTOR_BYTES: usize = 10 * 1024;

/// An actor type.
pub(crate) trait HostedType: Send + Sync {
    /// Its name.
    fn name(&self) -> &'static str;
    /// The schema that this node announces for the actor type.
    fn schema(&self) -> Schema;
    /// Its description, without its hosts.
    fn info(&self) -> TypeInfo;
    /// See [`Node::redact`](crate::Node::redact).
    fn redact(&self, state: &mut dyn Any) -> Result<(), &'static str>;
    /// Its handlers, which read its stored values.
    fn hosting(&self) -> Arc<Hosting>;
    /// The figures of its methods.
    fn meter(&self) -> &Arc<TypeMeter>;
    /// The restart policy of its actors.
    fn restart(&self) -> Restart;
    /// Whether nodes may persist its actors.
    fn is_on_disk(&self) -> bool;
    /// What the outputs of its actors wait for.
    fn durability(&self) -> DurabilityMode;
    /// Whether its actors may have tables, also dropped ones.
    fn has_tables(&self) -> bool;
    /// The memory of each active actor of this type, without its state.
    fn active_bytes(&self) -> usize;

    /// Starts an actor.
    fn start(&self, start: Start) -> Arc<dyn Resident>;
}

/// The arguments for starting an actor.
pub(crate) struct Start {
    pub(crate) instance: Arc<Instance>,
    pub(crate) shard: Arc<ShardHandle>,
    /// The serialized backup of the actor; empty for a new one.
    pub(crate) data: Blob,
    /// The version of `data`.
    pub(crate) ver: u64,
    /// The shard's ractor actor.
    pub(crate) supervisor: ActorCell,
}

/// A registered [`GenServer`].
pub(crate) struct Hosted<G: GenServer> {
    hosting: Arc<Hosting<G>>,
    meter: Arc<TypeMeter>,
    /// Read once, at registration, so that the supervisor does not run user code.
    restart: Restart,
    schema: Schema,
    /// Whether its actors have no ractor actors of their own.
    is_shared: bool,
}

impl<G: GenServer> Hosted<G> {
    pub(crate) fn new(hosted: G, is_shared: bool) -> Self {
        let meter = Arc::new(TypeMeter::new(type_spec::<G>()));
        let hash_of = |method: &&str| {
            let arguments = signatures::form_of::<G::Call>(method).names().iter();
            let names = arguments.map(|argument| format!("{method}.{argument}"));
            names.fold(ActorKind::of(method).0, |hash, name| {
                hash ^ ActorKind::of(&name).0
            })
        };
        let schema = Schema {
            kind: ActorKind::of(G::NAME),
            version: G::VERSION,
            calls: meter
                .names
                .iter()
                .map(hash_of)
                .fold(0, |hash, of_method| hash ^ of_method),
        };
        Self {
            schema,
            restart: hosted.restart(),
            hosting: Arc::new(Hosting::new(hosted)),
            meter,
            is_shared,
        }
    }
}

impl<G: GenServer> HostedType for Hosted<G> {
    fn name(&self) -> &'static str {
        G::NAME
    }

    fn schema(&self) -> Schema {
        self.schema
    }

    fn info(&self) -> TypeInfo {
        let methods = caught(signatures::of::<G>).unwrap_or_default();
        TypeInfo {
            actor_type: G::NAME.to_owned(),
            version: G::VERSION,
            has_secret_keys: G::SECRET_KEYS,
            hosts: Vec::new(),
            methods: methods.into_iter().map(|method| method.info).collect(),
        }
    }

    fn redact(&self, state: &mut dyn Any) -> Result<(), &'static str> {
        let state: &mut G::State = state.downcast_mut().ok_or("another type has its name")?;
        let redacted = caught(|| {
            let mut calls = signatures::sample_calls::<G>();
            if calls.is_empty() {
                return Err("`redact` needs a call, and none can be built from empty values");
            }
            for call in &mut calls {
                self.hosting.handlers.redact(Some(state), call);
            }
            Ok(())
        });
        redacted.unwrap_or(Err("`redact` or the deserialization of a call panics"))
    }

    fn hosting(&self) -> Arc<Hosting> {
        self.hosting.clone()
    }

    fn meter(&self) -> &Arc<TypeMeter> {
        &self.meter
    }

    fn restart(&self) -> Restart {
        self.restart
    }

    fn is_on_disk(&self) -> bool {
        G::ON_DISK
    }

    fn durability(&self) -> DurabilityMode {
        self.hosting.durability
    }

    fn has_tables(&self) -> bool {
        !G::TABLES.is_empty() || !G::DROPPED.is_empty()
    }

    fn active_bytes(&self) -> usize {
        match self.is_shared {
            true => SHARED_BYTES,
            false => SHARED_BYTES + RACTOR_BYTES,
        }
    }

    fn start(&self, start: Start) -> Arc<dyn Resident> {
        let actor = ActiveActor::new(Arc::clone(&self.hosting), start.data, start.ver);
        let supervisor = (!self.is_shared).then_some(start.supervisor);
        ActorSlot::start(
            start.instance,
            start.shard,
            actor,
            ActorSlot::serve::<G>,
            supervisor,
        )
    }
}
