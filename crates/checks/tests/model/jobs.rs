//! Jobs, model-checked: a job's end counts once, no call of a cancelled or superseded attempt is
//! handled, a job that crashes its nodes costs only those that its type allows, and no job vanishes
//! without a call.
//!
//! The [`JobTable`] is the shipped code. One actor has one job name. Each request takes effect
//! when it is backed up, and an attempt runs when its beginning is durable. An attempt outlives its
//! task, its node's ownership and the job itself, so its requests arrive at any time, repeatedly.

use statekeeper_protocol::conditions::ClusterConditions;
use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::jobs::{
    AttemptId, JobChange, JobId, JobReply, JobTable, RetryPolicy, StoredJob,
};
use statekeeper_protocol::types::{Epoch, NodeId};
use stateright::{Model, Property};

use super::search::Size::Small;
use super::search::{Searchable, Situation, applicable, check};

const ONCE: &str = "the end of a job counts once";
const FENCED: &str = "only the latest attempt of the current job is handled";
const UNIQUE: &str = "no two attempts that ran share a number";
const TOLD: &str = "a job ends only with a call, a cancellation or a failed report";
const POISON: &str = "no job runs at its limit of lost nodes, or above it with a power loss";
const ENDS: &str = "without further faults, the job ends";
const REPORTS: &str = "the actor is told that a job has lost its nodes";

/// A time long after the last view.
const NOW_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
struct Jobs {
    starts: u8,
    faults: u8,
    policy: RetryPolicy,
    planted: Planted,
}

/// One version of the actor. Its history is rolled back with it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Actor {
    table: JobTable,
    /// The job that the handlers have started, and have not cancelled or ended.
    wanted: Option<JobId>,
    /// The latest attempt that has begun, and the same until it ends or its node dies.
    latest: Option<AttemptId>,
    open: Option<Attempt>,
    ended: Vec<JobId>,
    /// How many nodes have died while they ran the job, and while they ran its report.
    deaths: [u8; 2],
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Attempt {
    id: AttemptId,
    node: u64,
    is_report: bool,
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
    violated: Option<&'static str>,
    is_told_of_loss: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Start,
    Cancel,
    Begin,
    /// The disks catch up.
    Sync,
    Repaired,
    /// A request of the attempt with this index arrives.
    Call(usize),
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

    fn apply(&mut self, change: Option<JobChange>) {
        self.actor.table = self.actor.table.after(change.as_slice());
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
        if let Some(attempt) = self.actor.open.take_if(has_died) {
            self.actor.deaths[usize::from(attempt.is_report)] += 1;
        }
    }
}

impl Jobs {
    fn begin(&self, s: &mut State) -> Option<()> {
        let (owner, before) = ((s.epoch, &s.conditions()), s.actor.table.0.first()?.clone());
        let (reply, change) = before.begin(self.policy, owner, (NOW_MS, true), self.planted);
        s.apply(change);
        let (job, is_report) = match reply {
            JobReply::Run(job) => (job, false),
            JobReply::Report(job) => (job, true),
            JobReply::Dropped(_) => {
                s.require(s.actor.deaths[1] >= 3, TOLD);
                s.actor.wanted = None;
                return Some(());
            }
            JobReply::Wait(..) | JobReply::Gone | JobReply::Isolate => return None,
        };
        let deaths_max = self.policy.nodes_max as u8 + u8::from(s.restored_at > Epoch(0));
        s.require(is_report || s.actor.deaths[0] < deaths_max, POISON);
        let (id, node) = (job.attempt_id(), s.members[0]);
        s.actor.latest = Some(id.clone());
        s.begun = Some(Attempt {
            id,
            node,
            is_report,
        });
        s.actor.open.clone_from(&s.begun);
        Some(())
    }

    /// Lets a request of an attempt arrive.
    fn arrive(&self, s: &mut State, index: usize, action: Action) {
        let attempt = s.ran[index].clone();
        if index + 1 == s.ran.len() && !matches!(action, Action::Call(_)) {
            s.has_task = false;
        }
        let Some(job) = s.actor.table.current(&attempt.id, self.planted).cloned() else {
            return;
        };
        s.require(!s.actor.ended.contains(&attempt.id.id), ONCE);
        let is_wanted = s.actor.wanted == Some(attempt.id.id);
        s.require(
            is_wanted && s.actor.latest.as_ref() == Some(&attempt.id),
            FENCED,
        );
        match action {
            Action::End(_) => {
                s.is_told_of_loss |= job.has_lost_nodes();
                s.actor.ended.push(job.id);
                s.actor.wanted = None;
                s.apply(job.end(self.planted));
            }
            Action::Fail(_) => {
                let (reply, change) = job.fail(self.policy, "", 0);
                s.apply(change);
                if let JobReply::Dropped(_) = reply {
                    s.require(attempt.is_report, TOLD);
                    s.actor.wanted = None;
                }
                // The attempt had ended before its node died.
                if s.actor.open.take().is_none() {
                    let deaths = &mut s.actor.deaths[usize::from(attempt.is_report)];
                    *deaths = deaths.saturating_sub(1);
                }
            }
            _ => {}
        }
    }

    fn inject(&self, s: &mut State, fault: Action) {
        s.faults += 1;
        match fault {
            Action::Crash => s.replace_owner(),
            Action::Leave => {
                let job = s.actor.table.0.first();
                let released = job.and_then(|it| it.release(&s.conditions()));
                if released.is_some() && !job.is_some_and(StoredJob::has_lost_nodes) {
                    s.actor.deaths = [0; 2];
                }
                s.actor.open.take_if(|_| released.is_some());
                s.apply(released);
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

    /// Whether the steps of a node without faults remove the job.
    fn ends(&self, from: &State) -> bool {
        let mut s = from.clone();
        for _ in 0..8 {
            let last = s.ran.len().checked_sub(1).filter(|_| s.has_task);
            let steps = [Action::Repaired, Action::Sync].into_iter();
            let mut steps = steps.chain(last.map(Action::End)).chain([Action::Begin]);
            match steps.find_map(|it| self.next_state(&s, it)) {
                Some(next) => s = next,
                None => break,
            }
        }
        s.actor.table.0.is_empty() && s.actor.wanted.is_none()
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
        for index in 0..s.ran.len() {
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
            Action::Start | Action::Cancel => {
                s.starts += u8::from(action == Action::Start);
                let id = (action == Action::Start).then_some(JobId([s.starts; 16]));
                s.apply(Some(match id {
                    Some(id) => JobChange::Put(Box::new(StoredJob {
                        id,
                        ..StoredJob::default()
                    })),
                    None => JobChange::Remove("".into()),
                }));
                (s.actor.wanted, s.actor.latest, s.actor.deaths) = (id, None, [0; 2]);
                s.actor.open = None;
                (s.begun, s.has_task) = (None, false);
            }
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
            Action::Call(index) | Action::End(index) | Action::Fail(index) => {
                self.arrive(&mut s, index, action);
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
            Property::always(ENDS, Self::ends),
            Property::sometimes(
                "a job ends after a power loss and two attempts",
                |_, s: &State| {
                    s.restored_at > Epoch(0) && s.ran.len() > 1 && !s.actor.ended.is_empty()
                },
            ),
        ];
        let situations: [Situation<Self>; _] = [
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
        policy: RetryPolicy {
            failures_max: 2,
            backoff_ms: 0,
            nodes_max: 3,
        },
        planted,
    }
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
}
