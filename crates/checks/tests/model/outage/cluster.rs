//! One state of the views and the manifests, and its transitions. Nothing here depends on an actor.

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::durability::RecoveryPlan;
use statekeeper_protocol::membership;
use statekeeper_protocol::outage::{Absent, Outage, Ranking};
use statekeeper_protocol::types::{ClusterId, Epoch, NodeId};
use statekeeper_protocol::view::View;

use super::Config;
use super::actor::Event;
use super::node::{NODES, Node, NodeIndex, NodeSet, bit, each, index_of, named};

const CLUSTER: ClusterId = ClusterId(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Barrier,
    /// All members write their stores until they are idle.
    Write,
    /// The same members install the next view, so that a tombstone can be dropped.
    Renew,
    /// A node joins whose store no outage misses.
    Join(NodeIndex),
    /// These nodes and the members come together in a view that waits, and merge their stores.
    Merge(NodeSet),
    Minute,
    /// An operator accepts the loss.
    Accept,
    /// These members crash, and the others evict them.
    Crash(NodeSet),
    PowerLoss,
}

#[derive(Clone, Hash)]
pub(super) struct Cluster {
    pub(super) nodes: [Node; NODES],
    /// All its members run. None after a power loss.
    pub(super) view: Option<View>,
    pub(super) is_synced: bool,
    /// The last view with a complete barrier, and the rankings since. None from a merge to the next
    /// barrier.
    history: Option<(Epoch, Vec<Ranking>)>,
    /// The members that have vanished since that barrier.
    vanished: Vec<NodeId>,
    /// How many crashes, power losses and renewals may still happen.
    crashes: u32,
    power_losses: u32,
    renewals: u32,
    /// How many steps of the opening were taken.
    opened: usize,
}

impl Step {
    /// Whether the cluster takes this step by itself when nothing fails.
    pub(super) fn is_fault_free(self) -> bool {
        !matches!(self, Self::Accept | Self::Crash(_) | Self::PowerLoss)
    }
}

// The enabled steps.
impl Cluster {
    /// A cluster that has served for long.
    pub(super) fn first(config: &Config) -> Self {
        let mut cluster = Self {
            nodes: std::array::from_fn(Node::new),
            view: None,
            is_synced: false,
            history: None,
            vanished: Vec::new(),
            crashes: config.crashes,
            power_losses: config.power_losses,
            renewals: config.renewals,
            opened: 0,
        };
        let events = &mut Vec::new();
        let view = cluster.admit(config, named(config.initial_members));
        cluster.install(view, events);
        cluster.barrier(events);
        cluster.write(events);
        cluster
    }

    pub(super) fn steps(&self, config: &Config) -> Vec<Step> {
        let steps = self.possible_steps(config);
        let Some(step) = config.opening.get(self.opened) else {
            return steps;
        };
        assert!(steps.contains(step), "the opening fails at {step:?}");
        vec![*step]
    }

    /// Whether the opening has steps left, which may be faults.
    pub(super) fn is_opening(&self, config: &Config) -> bool {
        self.opened < config.opening.len()
    }

    fn possible_steps(&self, config: &Config) -> Vec<Step> {
        let (running, down) = (self.running(), self.used() & !self.running());
        let subsets = |of: NodeSet| (0..=of).filter(move |it| it & !of == 0);
        let Some(view) = self.view.as_ref().filter(|it| !it.waits()) else {
            let are_most = |it: &NodeSet| (running | it).count_ones() > 1;
            return subsets(down).filter(are_most).map(Step::Merge).collect();
        };
        let mut steps = vec![Step::Write];
        steps.extend((!self.is_synced).then_some(Step::Barrier));
        steps.extend((self.is_synced && self.renewals > 0).then_some(Step::Renew));
        if self.is_durable(view) {
            let missed = self.places(|it| !it.runs() && is_missed(view, it));
            let others = (down | named(config.newcomers)) & !running & !missed;
            steps.extend(each(others).map(Step::Join));
            steps.extend(subsets(down).filter(|it| it & missed != 0).map(Step::Merge));
        }
        if !view.outages().is_empty() {
            steps.push(Step::Minute);
            steps.extend(config.has_operator.then_some(Step::Accept));
        }
        let most = self.crashes.min((running.count_ones() - 1) / 2).min(2);
        let crashing = subsets(running & named(config.fallible));
        let crashing = crashing.filter(|it| (1..=most).contains(&it.count_ones()));
        steps.extend(crashing.map(Step::Crash));
        steps.extend((self.power_losses > 0).then_some(Step::PowerLoss));
        steps
    }

    /// The cluster after that step, and what the step does to the actors. None if the rules refuse
    /// it.
    pub(super) fn after(&self, config: &Config, step: Step) -> Option<(Self, Vec<Event>)> {
        let (mut next, mut all) = (self.clone(), Vec::new());
        let events = &mut all;
        next.opened += usize::from(self.is_opening(config));
        match step {
            Step::Barrier => next.barrier(events),
            Step::Write => next.write(events),
            Step::Renew => {
                next.renewals -= 1;
                next.install(self.view().next(&[], None, &[]), events);
            }
            Step::Join(place) => {
                let view = next.admit(config, bit(place));
                next.install(view, events);
            }
            Step::Merge(newcomers) => next.merge(config, newcomers, events)?,
            Step::Minute => next.install(self.after_a_minute(config)?, events),
            Step::Accept => {
                let mut view = self.view().next(&[], None, &[]);
                let recovery = view.recovery.as_mut()?;
                (recovery.outages, recovery.losses) = Default::default();
                events.push(Event::AcceptLoss);
                next.install(view, events);
            }
            Step::Crash(places) => next.crash(config, places, events),
            Step::PowerLoss => {
                next.stop(self.running(), events);
                (next.view, next.history, next.vanished) = Default::default();
                (next.is_synced, next.power_losses) = (false, self.power_losses - 1);
            }
        }
        Some((next, all))
    }

    /// Whether all nodes that ever ran are members, no key waits, and no loss is reported.
    pub(super) fn is_whole(&self) -> bool {
        let is_open = |it: &View| it.waits() || !it.outages().is_empty() || !it.losses().is_empty();
        self.running() == self.used() && !self.view.as_ref().is_none_or(is_open)
    }

    pub(super) fn running(&self) -> NodeSet {
        self.places(Node::runs)
    }

    pub(super) fn places(&self, holds: impl Fn(&Node) -> bool) -> NodeSet {
        (0..NODES)
            .filter(|it| holds(&self.nodes[*it]))
            .map(bit)
            .sum()
    }

    fn used(&self) -> NodeSet {
        self.places(|it| it.me.id.incarnation > 0)
    }

    fn view(&self) -> &View {
        self.view.as_ref().expect("a member runs")
    }

    /// The member that proposes the views.
    fn proposer(&self) -> &Node {
        self.nodes
            .iter()
            .find(|it| it.runs())
            .expect("a member runs")
    }

    fn is_durable(&self, view: &View) -> bool {
        self.is_synced && self.proposer().have_all(view)
    }
}

// The effects of the steps.
impl Cluster {
    fn barrier(&mut self, events: &mut Vec<Event>) {
        self.history = Some((self.view().epoch, vec![self.view().ranking()]));
        (self.is_synced, self.vanished) = (true, Vec::new());
        each(self.running()).for_each(|it| self.nodes[it].disks_mut().on_synced());
        events.push(Event::Barrier);
    }

    fn write(&mut self, events: &mut Vec<Event>) {
        let (view, running) = (self.view().clone(), each(self.running()));
        // Successive checkpoints begin a sync round, answer it, and record the base, the GC epoch
        // and the changes of the others.
        for _ in 0..if self.is_synced { 6 } else { 2 } {
            for from in running.clone() {
                self.nodes[from].drive(&view, true, events);
                for to in running.clone().filter(|to| *to != from) {
                    let both = self.nodes.get_disjoint_mut([from, to]);
                    let [from, to] = both.expect("these are two nodes");
                    from.ping(to);
                }
            }
        }
        events.extend(running.map(|place| {
            let store = &self.nodes[place].store;
            let (removes, keeps_previous) =
                (store.manifest.base == view.epoch, store.previous.is_some());
            Event::Write {
                place,
                removes,
                keeps_previous,
            }
        }));
    }

    /// Evicts these members, as `Losses::judge` does.
    fn crash(&mut self, config: &Config, places: NodeSet, events: &mut Vec<Event>) {
        self.crashes -= places.count_ones();
        self.stop(places, events);
        let dead = Vec::from_iter(each(places).map(|it| self.nodes[it].me.id.clone()));
        let mut next = self.view().next(&dead, None, &[]);
        self.vanished.extend(dead);
        self.vanished.sort();
        if self.vanished.len() > 1 {
            next = match self.open_outage(config, &next) {
                Some(outage) => {
                    next.report_loss((next.epoch, self.vanished.clone()));
                    next.continue_outage(outage.since, Some(outage));
                    next.after_loss()
                }
                None => next.waiting(),
            };
        }
        self.install(next, events);
    }

    /// The outage that begins with `next`. None if the whole cluster has to wait.
    fn open_outage(&self, config: &Config, next: &View) -> Option<Outage> {
        let (base, mut rankings) = self.history.clone()?;
        if config.planted.has(Defect::FirstRankingOnly) {
            rankings.truncate(1);
        }
        let manifest = self.proposer().store_info().manifest();
        membership::open_outage(next, (base, &rankings), self.vanished.iter(), manifest)
            .filter(|_| self.vanished.len() < next.members.len())
    }

    /// Decides as `Outages::next_view` does when the minute is over.
    fn after_a_minute(&self, config: &Config) -> Option<View> {
        let view = self.view();
        let mut next = view.next(&[], None, &[]);
        for outage in view.outages() {
            let are_all_back = outage.absent.iter().all(|it| view.has_back(it));
            let is_witness = |it: &Absent| view.has_back(it) && (it.has_all || are_all_back);
            if !outage.absent.iter().any(is_witness) {
                if config.planted.has(Defect::AbandonedByTimeout) {
                    next.abandon_outage(outage.since);
                }
            } else if self.is_durable(view) {
                let mut remainder = outage.clone();
                remainder.absent.retain(|it| !is_witness(it));
                next.continue_outage(outage.since, remainder.narrowed());
            }
        }
        (next.recovery != view.recovery).then_some(next)
    }

    /// Decides as `ColdStart::next_view` does. The members continue without one store if the
    /// [`RecoveryPlan`] has enough. None if they wait.
    fn merge(
        &mut self,
        config: &Config,
        newcomers: NodeSet,
        events: &mut Vec<Event>,
    ) -> Option<()> {
        let waiting = self.admit(config, newcomers).waiting();
        self.install(waiting.clone(), events);
        let there = self.nodes.iter().filter(|it| it.runs());
        let there = there.map(|it| (&it.me.id, it.store_info())).collect();
        let plan = RecoveryPlan::of(CLUSTER, there, config.planted);
        let may_lack = usize::from(plan.has_enough());
        if plan.is_empty() || plan.awaited().len() > may_lack || !plan.outdated().is_empty() {
            return None;
        }
        let epoch = plan.last_epoch().max(waiting.epoch);
        let next = plan.restore(&waiting, epoch.after_loss(0));
        (self.history, self.vanished) = (None, next.restored()?.missing.clone());
        self.install(next, events);
        Some(())
    }

    /// Starts these nodes, and returns the view that admits them.
    fn admit(&mut self, config: &Config, newcomers: NodeSet) -> View {
        each(newcomers).for_each(|it| self.nodes[it].start(config.planted));
        let members = Vec::from_iter(each(self.running()).map(|it| self.nodes[it].me.clone()));
        let before = self.view.clone().unwrap_or_else(|| {
            let recorded = each(newcomers).map(|it| self.nodes[it].store.manifest.epoch);
            let epoch = recorded.max().unwrap_or_default();
            View {
                epoch,
                ..View::alone(CLUSTER, members[0].clone())
            }
        });
        View {
            members,
            ..before.next(&[], None, &[])
        }
    }

    fn stop(&mut self, places: NodeSet, events: &mut Vec<Event>) {
        each(places).for_each(|it| self.nodes[it].stop());
        events.push(Event::Stop(places));
    }

    /// All members install the view at once.
    fn install(&mut self, view: View, events: &mut Vec<Event>) {
        let is_purged = |it: &NodeId| !view.contains(it) || self.nodes[index_of(it)].is_purged;
        let is_clean = self.is_synced && self.view().ids().all(is_purged);
        each(self.running()).for_each(|it| self.nodes[it].install(&view, events));
        if !view.waits() {
            events.push(Event::Install { is_clean });
        }
        if let Some((_, rankings)) = &mut self.history {
            rankings.push(view.ranking());
            rankings.dedup();
        }
        (self.view, self.is_synced) = (Some(view), false);
    }
}

/// Does what `outages::is_missed` does.
fn is_missed(view: &View, node: &Node) -> bool {
    let mut absent = view.outages().iter().flat_map(|it| &it.absent);
    absent.any(|it| it.store == node.me.store && node.store.manifest.begun <= it.until)
}
