//! Jobs, model-checked: a job's end counts once, no call of a cancelled or superseded attempt is
//! handled, a job that crashes its nodes costs only those that its type allows, and no job vanishes
//! without a call or a dead letter. A job with a stored result never runs again, and a job that has
//! begun is not replaced by a start.
//!
//! The [`JobTable`] and the [`Backup`] are the shipped code. One actor has one job name. Each
//! request takes effect when it is backed up, and an attempt runs when its beginning is durable. An
//! attempt outlives its task, its node's ownership and the job itself, so its requests arrive at
//! any time, repeatedly.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::dead_letters::DeadLetters;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::jobs::{
    AttemptId, JobChange, JobId, JobReply, JobRequest, JobTable, RetryPolicy, StoredJob,
};
use statekeeper_protocol::shard::{Backup, BackupChange, StateChange, failed_work, requests};
use statekeeper_protocol::types::{Epoch, NodeId};
use stateright::{Model, Property};

use super::search::Size::{Medium, Small};
use super::search::{Searchable, Situation, applicable, check};

const ONCE: &str = "the end of a job counts once";
const FENCED: &str = "only the latest attempt of the current job is handled";
const UNIQUE: &str = "no two attempts that ran share a number";
const TOLD: &str = "a job becomes a dead letter only if its last call fails or is poison";
const KEPT: &str = "each job that has not ended is in the table, or in a dead letter";
const WAITS: &str = "the second job of a name waits for the first";
const SUCCEEDS_ONCE: &str = "a job whose result the actor has got never runs again";
const POISON: &str = "no job runs at its limit of lost nodes, or above it with a power loss";
const ENDS: &str = "without further faults, the job ends";
const REPORTS: &str = "the actor is told that a job has lost its nodes";

/// A time long after the last view.
const NOW_MS: u64 = 10_000;

/// After so many failures of its last call, a job is a dead letter.
const DELIVERIES_MAX: u32 = 5;

#[derive(Clone, Copy, Debug)]
struct Jobs {
    starts: u8,
    faults: u8,
    /// How many last calls fail. A job begins with only so many deliveries left.
    refusals: u8,
    /// Whether actors store results, and an operator retries or discards a dead letter once.
    has_results: bool,
    policy: RetryPolicy,
    planted: Planted,
}

/// One version of the actor. Its history is rolled back with it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    table: JobTable,
    dead_letters: DeadLetters,
    /// The jobs that the handlers have started, and have not cancelled, replaced or ended.
    wanted: Vec<JobId>,
    first: Progress,
    ended: Vec<JobId>,
    is_retried: bool,
}

/// How far the first of the wanted jobs is.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Progress {
    /// The latest attempt that has begun, and the same until it ends or its node dies.
    latest: Option<AttemptId>,
    open: Option<Attempt>,
    /// How many nodes have died while they ran the job, and while they had its last call.
    deaths: [u8; 2],
    has_result: bool,
    is_dead_letter: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Attempt {
    id: AttemptId,
    node: u64,
    only_delivers: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    actor: Actor,
    durable: Actor,
    /// The incarnations of the members, the owner first.
    members: [u64; 2],
    epoch: Epoch,
    restored_at: Epoch,
    is_repairing: bool,
    /// The attempt that waits for the disks.
    begun: Option<Attempt>,
    /// The attempts that have run. The owner's task may still have the last.
    ran: Vec<Attempt>,
    has_task: bool,
    starts: u8,
    faults: u8,
    refusals: u8,
    has_had_order: bool,
    violated: Option<&'static str>,
    is_told_of_loss: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Start,
    Cancel,
    /// An operator retries or discards the dead letter.
    Retry,
    Discard,
    Begin,
    /// The disks catch up.
    Sync,
    Repaired,
    /// A request of the attempt with this index arrives.
    Call(usize),
    Keep(usize),
    End(usize),
    Fail(usize),
    /// The owner is killed, leaves, or hands the actor to the other member.
    Crash,
    Leave,
    Move,
    PowerLoss,
}

fn node(incarnation: u64) -> NodeId {
    NodeId::new("a@h", incarnation)
}

impl State {
    fn conditions(&self) -> ClusterConditions {
        let mut conditions = ClusterConditions::default();
        (conditions.epoch, conditions.restored_at) = (self.epoch, self.restored_at);
        conditions.is_repairing = self.is_repairing;
        conditions.me = Some(node(self.members[0]));
        conditions.members = self.members.map(node).into();
        conditions
    }

    /// Whether the table or a dead letter has exactly the wanted jobs, in order.
    fn has_wanted_jobs(&self) -> bool {
        let Actor {
            table,
            dead_letters,
            wanted,
            first,
            ..
        } = &self.actor;
        let ids = table.0.iter().chain(dead_letters.jobs()).map(|job| &job.id);
        ids.eq(wanted) && dead_letters.0.len() == usize::from(first.is_dead_letter)
    }

    /// Forgets the first job, and stops its task.
    fn end_first(&mut self) {
        if !self.actor.wanted.is_empty() {
            self.actor.wanted.remove(0);
        }
        self.actor.first = Progress::default();
        (self.begun, self.has_task) = (None, false);
    }

    fn require(&mut self, holds: bool, property: &'static str) {
        self.violated = self.violated.or((!holds).then_some(property));
    }

    /// Replaces the owner by a new member. The other member takes the actor.
    fn replace_owner(&mut self) {
        self.epoch = Epoch(self.epoch.0 + 1);
        self.members = [self.members[1], self.members[0].max(self.members[1]) + 1];
        (self.begun, self.has_task, self.is_repairing) = (None, false, true);
    }

    /// Counts the death of the node that has the open attempt, if it has died.
    fn count_death(&mut self) {
        let has_died = |it: &mut Attempt| !self.members.contains(&it.node);
        if let Some(attempt) = self.actor.first.open.take_if(has_died) {
            self.actor.first.deaths[usize::from(attempt.only_delivers)] += 1;
        }
    }
}

impl Jobs {
    fn apply(&self, s: &mut State, change: Option<JobChange>) {
        // A backup is slow, and only dead letters need one.
        if s.actor.dead_letters.is_empty() && !matches!(change, Some(JobChange::Undeliverable(..)))
        {
            s.actor.table = s.actor.table.after(change.as_slice(), self.planted);
            return;
        }
        self.commit(&mut s.actor, |_| BackupChange {
            jobs: change.into_iter().collect(),
            ..BackupChange::default()
        });
    }

    /// Makes a change in a backup that has the jobs and the dead letters of the actor.
    fn commit(&self, actor: &mut Actor, change: impl FnOnce(&Backup) -> BackupChange) {
        let write = |backup: &mut Backup, change| {
            let written = backup.write_with(&requests::plain(Blob::EMPTY), b"", change, || 0);
            written.expect("the backup is small");
        };
        let jobs = actor.table.0.iter().cloned().map(Box::new);
        let content = BackupChange {
            state: StateChange::State(Blob::EMPTY),
            jobs: jobs.map(JobChange::Put).collect(),
            dead_letters: Some(Box::new(actor.dead_letters.clone())),
            ..BackupChange::default()
        };
        let mut backup = Backup::read(&[], 0)
            .expect("it is new")
            .for_checks(1, self.planted);
        write(&mut backup, content);
        let change = change(&backup);
        write(&mut backup, change);
        actor.table = backup.jobs().clone();
        actor.dead_letters = backup.dead_letters().clone();
    }

    fn start(&self, s: &mut State) {
        s.starts += 1;
        let job = StoredJob {
            id: JobId([s.starts; 16]),
            failed_deliveries: DELIVERIES_MAX - u32::from(self.refusals),
            ..StoredJob::default()
        };
        if s.actor.first.latest.is_some() && !s.actor.first.is_dead_letter {
            s.actor.wanted.truncate(1);
        } else {
            s.actor.wanted.clear();
            s.end_first();
        }
        s.actor.wanted.push(job.id);
        self.apply(s, Some(JobChange::Start(Box::new(job))));
    }

    fn decide(&self, s: &State, job: &StoredJob) -> (JobReply, Option<JobChange>) {
        let owner = (s.epoch, &s.conditions());
        s.actor
            .table
            .begin(job, self.policy, owner, (NOW_MS, true), self.planted)
    }

    fn begin(&self, s: &mut State) -> Option<()> {
        let (reply, change) = self.decide(s, s.actor.table.0.first()?);
        self.apply(s, change);
        let (id, only_delivers) = match reply {
            JobReply::Run(job) => (job.attempt_id(), false),
            JobReply::Report(job) => {
                s.require(!s.actor.first.has_result, SUCCEEDS_ONCE);
                (job.attempt_id(), true)
            }
            JobReply::Deliver(id) => (id, true),
            JobReply::Dropped(_) => {
                s.require(s.actor.first.deaths[1] >= 3, TOLD);
                s.actor.first.is_dead_letter = true;
                return Some(());
            }
            JobReply::Wait(..) | JobReply::Gone | JobReply::Isolate => return None,
        };
        let deaths_max = self.policy.nodes_max as u8 + u8::from(s.restored_at > Epoch(0));
        s.require(only_delivers || !s.actor.first.has_result, SUCCEEDS_ONCE);
        s.require(
            only_delivers || s.actor.first.deaths[0] < deaths_max,
            POISON,
        );
        s.actor.first.latest = Some(id.clone());
        s.begun = Some(Attempt {
            id,
            node: s.members[0],
            only_delivers,
        });
        s.actor.first.open.clone_from(&s.begun);
        Some(())
    }

    /// Lets a request of an attempt arrive. Returns none if its task would not make it.
    fn arrive(&self, s: &mut State, index: usize, action: Action) -> Option<()> {
        let attempt = s.ran[index].clone();
        if index + 1 == s.ran.len() && matches!(action, Action::End(_) | Action::Fail(_)) {
            s.has_task = false;
        }
        let Some(job) = s.actor.table.current(&attempt.id, self.planted).cloned() else {
            return Some(());
        };
        s.require(!s.actor.ended.contains(&attempt.id.id), ONCE);
        let is_wanted = s.actor.wanted.first() == Some(&attempt.id.id);
        s.require(
            is_wanted && s.actor.first.latest.as_ref() == Some(&attempt.id),
            FENCED,
        );
        match action {
            Action::Keep(_) => self.keep(s, &job),
            Action::End(_) => {
                let request = match job.result {
                    Some(_) => JobRequest::Deliver(attempt.id),
                    None => JobRequest::End(attempt.id, Blob::EMPTY),
                };
                s.actor.table.last_call(&request, self.planted)?;
                s.is_told_of_loss |= job.has_lost_nodes();
                s.actor.ended.push(job.id);
                s.end_first();
                self.apply(s, job.end(self.planted));
            }
            Action::Fail(_) => {
                let is_last_call = attempt.only_delivers || s.actor.first.has_result;
                s.refusals += u8::from(is_last_call);
                if s.refusals > self.refusals {
                    return None;
                }
                let (reply, change) = job.fail(self.policy, &s.conditions(), "", 0);
                self.apply(s, change);
                if let JobReply::Dropped(_) = reply {
                    s.require(is_last_call && s.refusals == self.refusals, TOLD);
                    s.actor.first.is_dead_letter = true;
                }
                // The attempt had ended before its node died.
                if s.actor.first.open.take().is_none() {
                    let deaths = &mut s.actor.first.deaths[usize::from(is_last_call)];
                    *deaths = deaths.saturating_sub(1);
                }
            }
            _ => {}
        }
        Some(())
    }

    /// Lets the actor store the result of the latest attempt.
    fn keep(&self, s: &mut State, job: &StoredJob) {
        let failed = s.actor.dead_letters.jobs();
        let kept = s.actor.table.keep(job, &Blob::EMPTY, failed, self.planted);
        self.apply(s, kept.ok().and_then(|(_, change)| change));
        let first = &mut s.actor.first;
        first.has_result = true;
        // If the node of the attempt has died, nobody can tell that it had not got the reply.
        first.deaths = [0, first.open.is_none().into()];
        if let Some(attempt) = &mut first.open {
            attempt.only_delivers = true;
        }
    }

    fn give_order(&self, s: &mut State, order: Action) {
        s.has_had_order = true;
        if order == Action::Discard {
            self.commit(&mut s.actor, |backup| {
                failed_work::discard(backup, |_| true)
            });
            return s.end_first();
        }
        self.commit(&mut s.actor, |backup| {
            failed_work::retry(backup, |_| true, |_| 0)
        });
        s.actor.is_retried = true;
        let first = &mut s.actor.first;
        (first.is_dead_letter, first.open, first.deaths) = (false, None, [0; 2]);
    }

    fn inject(&self, s: &mut State, fault: Action) {
        s.faults += 1;
        match fault {
            Action::Crash => s.replace_owner(),
            Action::Leave => {
                let job = s.actor.table.0.first();
                let released = job.and_then(|it| it.release(&s.conditions()));
                if released.is_some() && !job.is_some_and(StoredJob::has_lost_nodes) {
                    s.actor.first.deaths = [0; 2];
                }
                s.actor.first.open.take_if(|_| released.is_some());
                self.apply(s, released);
                s.replace_owner();
            }
            Action::Move => {
                s.members.reverse();
                (s.begun, s.has_task) = (None, false);
            }
            _ => {
                s.actor = s.durable.clone();
                s.replace_owner();
                s.replace_owner();
                s.restored_at = s.epoch;
            }
        }
        s.count_death();
    }

    /// Whether the steps of a node without faults remove all jobs from the table.
    fn ends(&self, from: &State) -> bool {
        let mut s = from.clone();
        for _ in 0..16 {
            let last = s.ran.len().checked_sub(1).filter(|_| s.has_task);
            if s.actor.table.0.is_empty() {
                break;
            }
            let steps = [Action::Repaired, Action::Sync].into_iter();
            let mut steps = steps.chain(last.map(Action::End)).chain([Action::Begin]);
            match steps.find_map(|it| self.next_state(&s, it)) {
                Some(next) => s = next,
                None => break,
            }
        }
        s.actor.table.0.is_empty()
    }
}

impl Searchable for Jobs {}

impl Model for Jobs {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            members: [1, 2],
            ..State::default()
        }]
    }

    fn actions(&self, s: &State, actions: &mut Vec<Action>) {
        actions.extend([
            Action::Cancel,
            Action::Begin,
            Action::Sync,
            Action::Repaired,
        ]);
        actions.extend((s.starts < self.starts).then_some(Action::Start));
        if self.has_results && s.actor.first.is_dead_letter && !s.has_had_order {
            actions.extend([Action::Retry, Action::Discard]);
        }
        for (index, attempt) in s.ran.iter().enumerate() {
            let may_keep = self.has_results && !attempt.only_delivers;
            actions.extend(may_keep.then_some(Action::Keep(index)));
            actions.extend([Action::Call, Action::End, Action::Fail].map(|it| it(index)));
        }
        if s.faults < self.faults && s.starts > 0 {
            actions.extend([
                Action::Crash,
                Action::Leave,
                Action::Move,
                Action::PowerLoss,
            ]);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        match action {
            Action::Start => self.start(&mut s),
            Action::Cancel => {
                self.apply(&mut s, Some(JobChange::Cancel("".into())));
                s.actor.wanted.clear();
                s.end_first();
            }
            Action::Retry | Action::Discard => self.give_order(&mut s, action),
            Action::Begin if s.begun.is_some() || s.has_task => return None,
            Action::Begin => self.begin(&mut s)?,
            Action::Sync => {
                s.durable = s.actor.clone();
                if let Some(attempt) = s.begun.take() {
                    s.require(s.ran.iter().all(|it| it.id != attempt.id), UNIQUE);
                    s.ran.push(attempt);
                    s.has_task = true;
                }
            }
            Action::Repaired => s.is_repairing = false,
            Action::Call(index)
            | Action::Keep(index)
            | Action::End(index)
            | Action::Fail(index) => {
                self.arrive(&mut s, index, action)?;
            }
            fault => self.inject(&mut s, fault),
        }
        (s != *before).then_some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONCE, |_, s: &State| s.violated != Some(ONCE)),
            Property::always(FENCED, |_, s: &State| s.violated != Some(FENCED)),
            Property::always(UNIQUE, |_, s: &State| s.violated != Some(UNIQUE)),
            Property::always(TOLD, |_, s: &State| s.violated != Some(TOLD)),
            Property::always(POISON, |_, s: &State| s.violated != Some(POISON)),
            Property::always(SUCCEEDS_ONCE, |_, s: &State| {
                s.violated != Some(SUCCEEDS_ONCE)
            }),
            Property::always(KEPT, |_, s: &State| s.has_wanted_jobs()),
            Property::always(WAITS, |jobs: &Self, s: &State| {
                let mut waiting = s.actor.table.0.iter().skip(1);
                waiting.all(|job| matches!(jobs.decide(s, job), (JobReply::Wait(..), None)))
            }),
            Property::always(ENDS, Self::ends),
        ];
        let situations: [Situation<Self>; _] = [
            (
                self.faults > 0,
                "a job ends after a power loss and two attempts",
                |_, s| s.restored_at > Epoch(0) && s.ran.len() > 1 && !s.actor.ended.is_empty(),
            ),
            (
                self.has_results,
                "a retried dead letter delivers its result",
                |_, s| s.actor.is_retried && s.actor.first.has_result && s.begun.is_some(),
            ),
            (
                self.starts > 1,
                "a dead letter has a job that waits",
                |_, s| s.actor.dead_letters.jobs().count() > 1,
            ),
            (
                self.starts > 2,
                "a start replaces the job that waits",
                |_, s| s.actor.wanted == [1, 3].map(|start| JobId([start; 16])),
            ),
            (
                usize::from(self.faults) >= self.policy.nodes_max,
                REPORTS,
                |_, s| s.is_told_of_loss,
            ),
            (
                self.starts > 1,
                "a job runs after an attempt of the one that it has replaced",
                |_, s| {
                    s.actor.ended.is_empty()
                        && s.ran.iter().any(|attempt| attempt.id.id != s.ran[0].id.id)
                },
            ),
        ];
        properties.extend(applicable(situations));
        properties
    }
}

fn model(starts: u8, faults: u8, planted: Planted) -> Jobs {
    Jobs {
        starts,
        faults,
        refusals: 1,
        has_results: false,
        policy: RetryPolicy {
            failures_max: 2,
            backoff_ms: 0,
            nodes_max: 3,
        },
        planted,
    }
}

fn with_results(starts: u8, faults: u8, refusals: u8, planted: Planted) -> Jobs {
    Jobs {
        refusals,
        has_results: true,
        ..model(starts, faults, planted)
    }
}

#[test]
fn a_stored_result_is_delivered_once_or_becomes_a_dead_letter() {
    for (starts, faults, refusals) in [(1, 2, 1), (1, 1, 2), (2, 1, 1), (3, 0, 1)] {
        check(with_results(starts, faults, refusals, Planted::NONE), Small);
    }
    check(with_results(1, 3, 1, Planted::NONE), Medium);
}

#[test]
fn a_job_ends_once_through_crashes_moves_and_power_losses() {
    for (starts, faults) in [(1, 3), (2, 2)] {
        check(model(starts, faults, Planted::NONE), Small);
    }
}

#[test]
fn a_job_type_that_tolerates_no_lost_node_fails_with_the_first() {
    let mut jobs = model(1, 2, Planted::NONE);
    jobs.policy.nodes_max = 1;
    check(jobs, Small);
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_of_jobs_is_found() {
    use statekeeper_protocol::defect::Defect;

    use super::search::assert_violates;

    for (defect, starts, faults, property) in [
        (Defect::StaleAttemptAccepted, 1, 1, FENCED),
        (Defect::ReplacedJobAccepted, 2, 0, FENCED),
        (Defect::JobKeptAfterEnd, 1, 0, ONCE),
        (Defect::JobLossUncounted, 1, 3, POISON),
        (Defect::LostJobDropped, 1, 3, TOLD),
    ] {
        assert_violates(model(starts, faults, defect.into()), property);
    }
    for (defect, starts, property) in [
        (Defect::ResultNotKept, 1, SUCCEEDS_ONCE),
        (Defect::BegunJobReplaced, 2, KEPT),
        (Defect::UndeliveredJobDropped, 1, KEPT),
    ] {
        assert_violates(with_results(starts, 0, 1, defect.into()), property);
    }
}
