//! The API for jobs: what users implement, how a handler starts one, and what a running job can do.
//! `protocol/src/jobs.rs` has their rules.

use std::error::Error;
use std::fmt;
use std::iter::successors;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::call::CallTransport;
use crate::encoding;
use crate::error::CallError;
use crate::protocol::jobs::{
    AttemptId, FAILURES_OF_DISCARDED_JOB, JobChange, JobId, LOST_NODES_MAX, StoredJob,
};
use crate::protocol::shard::Backup;
use crate::protocol::types::Key;
use crate::round_trip;
use crate::stored::decoder::{Decoder, ReadPurpose};
use crate::stored::shapes;
use crate::util::clock;
use crate::util::sync::lock;

use super::actor_type::{ActorType, HasClient};
use super::handle::Server;
use super::job_type::{AttemptFuture, AttemptStart, JobSpec, JobType};
use super::retry::RETRIES_MAX;
use super::tenant::{DeletedTenant, TenantError, TenantKeys, TenantScanner};
use super::timeout::{TimedOut, within};
use super::{BoxError, Context, GenServer, ReplyTo};

/// How many errors of a chain are reported.
const CAUSES_MAX: usize = 8;

/// Slow work of an actor, which runs beside its handlers and survives the loss of its node. A value
/// of this type is the job's input. For an actor type with methods, `#[job]` generates it. See
/// [jobs](crate::guide::jobs).
///
/// The options of `#[job]` set the constants of this trait, in lower case, as in `attempts = 3`.
/// `name` is by default that of the function. `type_name = FeeJob` renames the generated struct,
/// which changes nothing that is stored. If you implement the trait for such an actor type
/// yourself, `run` finds the services in `actor.services`.
///
/// An actor that runs a job is not passivated, and a panic in one of its handlers does not
/// interrupt the job. A node that stops begins no attempt, and lets the running ones finish within
/// its [stop time](crate::NodeBuilder::stop_time). A node without a lease stops its jobs after a
/// second. After a failover, a node restarts at most 1,000 jobs a second.
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// use statekeeper::{BoxError, Job, JobContext, JobFailure, JobType};
/// # use statekeeper::{Answer, Context, GenServer};
/// # struct Video;
/// # async fn transcode(_: &str) -> Result<String, BoxError> { Ok(String::new()) }
///
/// #[derive(Serialize, Deserialize)]
/// enum Call { Upload(String), Ready(String), Broken(JobFailure) }
///
/// #[derive(Serialize, Deserialize)]
/// struct Transcode { url: String }
///
/// impl Job for Transcode {
///     const NAME: &'static str = "transcode";
///     type Actor = Video;
///
///     async fn run(self, _: &Video, _: &JobContext<Video>) -> Result<Call, BoxError> {
///         Ok(Call::Ready(transcode(&self.url).await?))
///     }
///
///     fn failed(self, failure: JobFailure) -> Call {
///         Call::Broken(failure)
///     }
/// }
///
/// impl GenServer for Video {
///     const JOBS: &'static [JobType<Self>] = &[JobType::of::<Transcode>()];
///     // In a handler: cx.job("transcode").start(Transcode { url })?;
/// #   const NAME: &'static str = "video";
/// #   type State = ();
/// #   type Call = Call;
/// #   async fn init(&self, _: &Context<Self>) -> Result<(), BoxError> { Ok(()) }
/// #   async fn handle_call(&self, _: &Context<Self>, _: Call, _: &mut ())
/// #       -> Result<Answer, BoxError> { Ok(Answer::NONE) }
/// }
/// ```
#[doc(alias = "task", alias = "background", alias = "activity")]
pub trait Job: Serialize + DeserializeOwned + Send + 'static {
    /// The name of the job type in backups. It must be unique among the jobs of its actor type, and
    /// the same in each release.
    const NAME: &'static str;

    /// How many attempts may return an error or panic before the job has failed. Attempts that a
    /// move or a shutdown has interrupted do not count.
    const ATTEMPTS: u32 = 5;

    /// The least pause after the first failed attempt. It doubles with each, up to a minute. A
    /// `BACKOFF` above a minute doubles up to a day.
    ///
    /// Jitter changes each pause by up to a quarter, but never to less than this. The pause is
    /// stored with the job, so it lasts through failovers and restarts. An import ends it.
    const BACKOFF: Duration = Duration::from_secs(1);

    /// How many nodes may crash or hang while they run the job, at most 100. With one more, the job
    /// has failed: see [`JobFailure::has_lost_nodes`]. A job that crashes its node costs that many.
    ///
    /// A crash counts against every job that ran on the node, however far apart the crashes are.
    /// Only a graceful shutdown of the job's node resets the count. So raise this for a job that
    /// runs for weeks, if it cannot crash a node.
    const LOST_NODES: u32 = 2;

    /// How many jobs of this type run on one node at a time. Further ones wait, and hold up no
    /// other type. By default only [the limit of the node](crate::NodeBuilder::jobs_max) applies.
    ///
    /// Use this, and not a semaphore in the job: a job that waits there counts as running. An actor
    /// whose jobs all wait moves to a node with a much shorter queue, within seconds. Jobs that
    /// have begun stay, unless their actor is rebalanced.
    #[doc(alias = "limit", alias = "semaphore")]
    const CONCURRENCY: u32 = u32::MAX;

    /// How long a node that is told to stop waits for a running attempt, at most. The job then
    /// starts again where its actor runs next. By default only
    /// [the stop time of the node](crate::NodeBuilder::stop_time) limits the wait.
    ///
    /// Lower this for a job that never ends, or that resumes cheaply: it would delay each stop.
    /// An attempt goes on during the node's drain, and while another job keeps its actor there.
    /// Automatic rebalancing restarts only an attempt that has run for as long as a stop waits.
    #[doc(alias = "graceful shutdown", alias = "drain")]
    const STOP_TIME: Duration = Duration::MAX;

    /// The actor type that starts such jobs. It must list this type in [`GenServer::JOBS`].
    type Actor: GenServer;

    /// Runs one attempt, and returns the job's last call to its actor. That call and the end of the
    /// job take effect together, exactly once. The call is stored first, so the job does not run
    /// again if its handler refuses or fails. The handler gets five tries, and then the job is a
    /// [dead letter](crate::guide::errors#dead-letters).
    ///
    /// An attempt can be dropped at any `await`, and may overlap with the next one for a moment. So
    /// its external effects must be idempotent: see [`JobContext::id`]. It has no timeout, unless
    /// it uses [`JobContext::timeout`].
    fn run(
        self,
        actor: &Self::Actor,
        cx: &JobContext<Self::Actor>,
    ) -> impl Future<Output = Result<<Self::Actor as GenServer>::Call, BoxError>> + Send;

    /// The last call of a job that has failed. It is retried like that of [`run`](Self::run).
    fn failed(self, failure: JobFailure) -> <Self::Actor as GenServer>::Call;
}

/// Why a job has failed: see [`Job::failed`]. Its external effects may or may not have happened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[error("{reason}")]
#[non_exhaustive]
pub struct JobFailure {
    /// The name of the job.
    pub name: String,
    /// Its [id](JobContext::id).
    pub id: String,
    /// The error of the last attempt, or that nodes were lost. The text is for people.
    pub reason: String,
    /// Whether more than [`Job::LOST_NODES`] nodes have crashed or hung while they ran the job. It
    /// may be innocent. But if it is the cause, a [retry](NamedJob::retry) costs as many again.
    pub has_lost_nodes: bool,
    /// Whether an operator has ended the job, as with `job fail`. If so, do not retry.
    #[serde(default)]
    pub is_discarded: bool,
}

/// A named job of an actor, whether it runs or not: see [`Context::job`].
#[must_use = "this only names a job: start it, or cancel it"]
pub struct NamedJob<'a, G> {
    cx: &'a Context<G>,
    name: SmolStr,
}

/// The context of a running [`Job`]. It can call actors, but has no access to their states.
pub struct JobContext<G> {
    actor: Server<G>,
    key: Key,
    attempt: AttemptId,
    idempotency_key: JobId,
}

impl<G: GenServer> Context<G> {
    /// The [`Job`] with this name. Starting or cancelling it takes effect if the handler succeeds,
    /// and discards the [dead letter](crate::guide::errors#dead-letters) of that name.
    pub fn job(&self, name: impl AsRef<str>) -> NamedJob<'_, G> {
        let name = SmolStr::new(name);
        NamedJob { cx: self, name }
    }

    /// Tells the handler which jobs its actor has. One that `end` removes does not count.
    pub(crate) fn set_jobs(&mut self, backup: &Backup, end: Option<&JobChange>) {
        let jobs = backup.jobs().0.iter().chain(backup.dead_letters().jobs());
        let staying = jobs.filter(|job| end != Some(&JobChange::End(job.id)));
        self.job_names = staying.map(|job| job.name.clone()).collect();
    }

    /// How many changes of the jobs have been made so far.
    pub(crate) fn job_change_count(&self) -> usize {
        lock(&self.jobs).len()
    }

    /// Takes the changes that the handler has made to the jobs.
    pub(crate) fn take_jobs(&mut self) -> Vec<JobChange> {
        std::mem::take(self.jobs.get_mut().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<G: GenServer> NamedJob<'_, G> {
    /// Starts the job, once this handler's change is replicated and, with disks, durable. Returns
    /// its [id](JobContext::id).
    ///
    /// If a job of this name has begun, the new one waits until the actor has its last call. A job
    /// that has not begun is replaced. To end a running job instead, [cancel](Self::cancel) it
    /// first.
    ///
    /// A call that would leave more than [`JOBS_MAX`](crate::JOBS_MAX) jobs, or more than 1 MiB of
    /// inputs, fails and changes nothing.
    ///
    /// # Errors
    /// The job's type is not in [`GenServer::JOBS`], or the job cannot be serialized. Or the name
    /// is empty, longer than 255 bytes, or has control characters.
    pub fn start<J: Job<Actor = G>>(self, job: J) -> Result<String, CallError> {
        self.put(job, None)
    }

    /// Like [`start`](Self::start), but the job keeps the [id](JobContext::id) of an earlier one,
    /// such as [`JobFailure::id`]. So a service that has already seen this idempotency key does not
    /// repeat its effect. The attempts, the failures and the lost nodes are counted anew. Called
    /// from the handler of the failure, it runs before the job that has waited for the failed one.
    ///
    /// # Errors
    /// As for `start`, or `id` does not have 32 hexadecimal digits.
    #[doc(alias = "restart")]
    pub fn retry<J: Job<Actor = G>>(self, id: &str, job: J) -> Result<(), CallError> {
        let id = id
            .parse::<JobId>()
            .map_err(|error| CallError::Invalid(error.to_string()))?;
        self.put(job, Some(id)).map(drop)
    }

    fn put<J: Job<Actor = G>>(self, job: J, retry_of: Option<JobId>) -> Result<String, CallError> {
        let Self { cx, name } = self;
        Key::check(&name)
            .map_err(|reason| CallError::Invalid(format!("bad name of a job: {reason}")))?;
        if G::JOBS.iter().filter(|it| it.spec.name == J::NAME).count() != 1 {
            let (kind, actor) = (J::NAME, G::NAME);
            let reason = format!(
                "'{actor}' must list the job type '{kind}' once in its JOBS, or in the option `jobs(..)`"
            );
            return Err(CallError::Invalid(reason));
        }
        let input = round_trip::write_checked(&job);
        let input =
            input.map_err(|error| cx.given(error.about(format_args!("the job '{name}'"))))?;
        let job = StoredJob {
            name,
            kind: SmolStr::new_static(J::NAME),
            id: JobId(cx.transport().random().to_be_bytes()),
            input,
            started_ms: cx.time.now_ms,
            retry_of,
            ..StoredJob::default()
        };
        let id = job.id.to_string();
        let mut changes = lock(&cx.jobs);
        // A member of an earlier release would run two jobs of one name.
        if !cx.transport().conditions().keeps_failed_work() {
            changes.push(JobChange::Cancel(job.name.clone()));
        }
        changes.push(JobChange::Start(Box::new(job)));
        Ok(id)
    }

    /// Whether the actor had this job when the handler began: the job runs, waits, or is a dead
    /// letter. In the handler of its last call, only a job that waits for it counts. False in a
    /// [replay](crate::testing::replay).
    #[doc(alias = "is_running")]
    pub fn exists(&self) -> bool {
        self.cx.job_names.contains(&self.name)
    }

    /// Cancels the job, if there is one, and the job that waits for it. Its running attempt is
    /// dropped, and the actor gets no further call from it.
    pub fn cancel(self) {
        lock(&self.cx.jobs).push(JobChange::Cancel(self.name));
    }
}

impl<G: GenServer> JobContext<G> {
    fn new(transport: &Arc<dyn CallTransport>, key: Key, job: &StoredJob) -> Self {
        let mut actor = Server::new(transport, key.name()).retry_for(RETRIES_MAX);
        actor.raw.attempt = Some(Arc::new(job.attempt_id()));
        Self {
            actor,
            key,
            attempt: job.attempt_id(),
            idempotency_key: job.idempotency_key(),
        }
    }

    /// The key of the job's actor.
    pub fn key(&self) -> &str {
        self.key.name()
    }

    /// The name that the handler gave the job.
    pub fn name(&self) -> &str {
        &self.attempt.name
    }

    /// A random id of 32 hexadecimal digits. All attempts of this job share it, and so does a
    /// [retry](NamedJob::retry), but no other job. Use it as the idempotency key towards external
    /// services.
    #[doc(alias = "idempotency key")]
    pub fn id(&self) -> String {
        self.idempotency_key.to_string()
    }

    /// The number of this attempt, from 1. It rises with each attempt, also with those that follow
    /// a move or a failover, and may skip numbers.
    pub fn attempt(&self) -> u32 {
        self.attempt.number
    }

    /// Calls the job's actor, to store or to read progress. The call is deduplicated, and retried
    /// for up to four minutes. It waits for back pressure, such as full memory, without a limit.
    ///
    /// # Errors
    /// As for [`Server::call`]. If the job was cancelled, or a later attempt has begun, no handler
    /// runs, and the error is [`CallError::Superseded`].
    pub async fn call<T: DeserializeOwned>(
        &self,
        ask: impl FnOnce(ReplyTo<T>) -> G::Call,
    ) -> Result<T, CallError> {
        self.actor.call(ask).await
    }

    /// A handle to another actor. Its calls are those of any client: they are not refused after a
    /// cancellation, and each attempt repeats them unless they have an [id](Server::with_id).
    pub fn actor<A: ActorType>(&self, key: &str) -> A::Client {
        let mut actor = Server::new(&self.actor.raw.transport, key);
        actor.raw.is_of_job = true;
        actor.into()
    }

    /// Deletes all actors of a *tenant*: those whose key is `name`, or continues with `separator`,
    /// in all types. So the tenant `acme` has `acme` and `acme:ann`, but not `acme2`. The job's own
    /// actor stays. The handler of the job's last call can delete it, with [`Context::delete`].
    ///
    /// This returns when no such actor is left, and no send of the tenant could create one. Actors
    /// that appear meanwhile are deleted too. First stop the tenant's clients, and the actors
    /// outside it that call it, since a later call creates an actor anew. After an interruption,
    /// the next attempt deletes the rest.
    ///
    /// ```
    /// # use statekeeper::{BoxError, GenServer, JobContext};
    /// # async fn purge<Tenant: GenServer>(cx: &JobContext<Tenant>) -> Result<(), BoxError> {
    /// cx.delete_tenant(cx.key(), ':').await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`TenantError`]. A temporary error is first retried for a minute.
    #[doc(alias = "delete_prefix")]
    pub async fn delete_tenant(
        &self,
        name: &str,
        separator: char,
    ) -> Result<DeletedTenant, TenantError> {
        let scanner = TenantScanner {
            transport: &*self.actor.raw.transport,
            tenant: &TenantKeys::new(name, separator)?,
            spared: Some(&self.key),
        };
        Box::pin(scanner.delete()).await
    }

    /// Sleeps, in virtual time in a [simulation](crate::testing::Simulation).
    pub async fn sleep(&self, time: Duration) {
        self.actor.raw.transport.sleep(time).await;
    }

    /// Awaits `future` for at most `limit`, which is virtual time in a simulation.
    ///
    /// # Errors
    /// The time has passed, and the future was dropped.
    pub async fn timeout<F: IntoFuture>(
        &self,
        limit: Duration,
        future: F,
    ) -> Result<F::Output, TimedOut> {
        within(&*self.actor.raw.transport, limit, future).await
    }

    /// The current time, which is virtual in a simulation.
    pub fn now(&self) -> SystemTime {
        clock::from_ms(self.actor.raw.transport.now_ms())
    }
}

impl<G: HasClient> JobContext<G> {
    /// The client of the job's actor. Its calls are deduplicated, retried and fenced like those of
    /// [`call`](Self::call).
    pub fn me(&self) -> G::Client {
        self.actor.clone().into()
    }
}

impl<G: GenServer> JobType<G> {
    /// The entry for the job type `J`.
    pub const fn of<J: Job<Actor = G>>() -> Self {
        assert!(J::ATTEMPTS > 0, "a job needs at least one attempt");
        assert!(
            J::CONCURRENCY > 0,
            "at least one job of a type must run at a time"
        );
        assert!(
            J::LOST_NODES <= LOST_NODES_MAX,
            "a job tolerates at most 100 lost nodes"
        );
        Self {
            spec: JobSpec {
                name: J::NAME,
                attempts: J::ATTEMPTS,
                backoff: J::BACKOFF,
                lost_nodes: J::LOST_NODES,
                concurrency: J::CONCURRENCY,
                stop_time: J::STOP_TIME,
                check: |input| Decoder::<J>::new(G::DROPPED).consume(input).map(drop),
                fit: |input, is_edited| {
                    Decoder::<J>::new(G::DROPPED).convert_import(
                        input,
                        ReadPurpose::Consume,
                        is_edited,
                    )
                },
                shapes: shapes::of::<J>,
            },
            run: run::<J>,
        }
    }
}

fn run<J: Job>(actor: &J::Actor, start: AttemptStart) -> AttemptFuture<'_> {
    Box::pin(async move {
        let AttemptStart {
            transport,
            key,
            job: stored,
            is_report,
        } = start;
        let job: J = encoding::read(&stored.input)?;
        if is_report {
            let (has_lost_nodes, id) = (stored.has_lost_nodes(), stored.idempotency_key());
            let reason = match has_lost_nodes {
                true => "too many nodes were lost while they ran the job".to_owned(),
                false => stored.error,
            };
            let report = job.failed(JobFailure {
                name: stored.name.into(),
                id: id.to_string(),
                reason,
                has_lost_nodes,
                is_discarded: stored.failures == FAILURES_OF_DISCARDED_JOB,
            });
            return round_trip::write_checked(&report).map_err(|error| error.reason());
        }
        let cx = JobContext::new(&transport, key, &stored);
        let call = job
            .run(actor, &cx)
            .await
            .map_err(|error| described(&*error))?;
        round_trip::write_checked(&call).map_err(|error| error.reason())
    })
}

/// An error with its first causes.
fn described(error: &(dyn Error + 'static)) -> String {
    let causes = successors(Some(error), |error| Error::source(*error)).take(CAUSES_MAX);
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}

impl<G> fmt::Debug for NamedJob<'_, G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NamedJob").field(&self.name).finish()
    }
}

impl<G> fmt::Debug for JobContext<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobContext")
            .field("key", &self.key)
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}
