//! Peer discovery: keeps the nodes that this node knows by name, reconnects to them with backoff,
//! and forgets those that nobody needs to wait for. The names that an operator supplies (the seed
//! nodes) are the node's *list*.
//!
//! Rule: **Discovery** (bootstrap).
//!
//! [`Contacts`] owns the names, and the id (cluster and epoch) of the latest view of this
//! node's own cluster. Both outlive an incarnation. It reads the facts and the hellos.

use std::collections::{BTreeMap, BTreeSet};

use super::hello::Hellos;
use crate::durability::Manifest;
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, MembershipRecord};
use crate::membership::messages::{Hello, Role};
use crate::membership::validate::VIEW_MAX;
use crate::types::{Member, Millis, NodeId, NodeName, ViewId};
use crate::view::View;

/// The placeholder incarnation of a listed node that nobody has met. No real incarnation has this
/// number.
pub(crate) const NEVER_MET: u64 = 0;
/// The most names that a node remembers. It does not wait for nodes beyond this limit.
pub(crate) const NAMES_MAX: usize = VIEW_MAX;

/// The most names that are remembered as forgotten. Beyond that, the entry with the lowest
/// incarnation is evicted, and its name can be learnt again.
const FORGOTTEN_MAX: usize = 256;

/// The maximum reconnect backoff, in heartbeats, for a node that does not answer.
pub(crate) const BACKOFF_MAX_HEARTBEATS: u64 = 4;

/// How long a member remembers an unreachable node that it has met. A node that returns later finds
/// the cluster like a new node, since it dials the others itself.
const ABSENCE: Millis = Millis(10 * 60 * 1_000);

/// The nodes that this node knows by name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Contacts {
    contacts: BTreeMap<NodeName, Contact>,
    /// Listed names under which nodes with other names answer, and when each is next resolved: a
    /// service has one DNS name for all its nodes. At [`NAMES_MAX`] the map is cleared, and fills
    /// again.
    aliases: BTreeMap<NodeName, Millis>,
    /// The latest view that this node was in or, while it is not a member, has learnt of.
    latest: Option<ViewId>,
    /// The names in the last view of this node's own cluster.
    last_members: BTreeSet<NodeName>,
    /// The last incarnation of each forgotten name.
    forgotten: BTreeMap<NodeName, u64>,
    /// The names of the nodes on this machine, and whether their processes run.
    neighbours: BTreeMap<NodeName, bool>,
    /// The configured override of [`ABSENCE`].
    absence: Option<Millis>,
}

/// How to reach a node by name.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Contact {
    member: Member,
    /// Whether an operator named it to this node, in the list or in a `connect`.
    listed: bool,
    /// Whether it was discovered through an alias. The platform that runs a service may replace any
    /// of its nodes by one with another name.
    found: bool,
    /// Since when it has been unreachable.
    since: Millis,
    /// When this node dials it next.
    next: Millis,
    /// Whether the last connection attempt was refused.
    refused: bool,
    /// Its latest incarnation that is no longer a member.
    over: Option<u64>,
    /// Its latest incarnation that has not left permanently, as far as this node knows.
    returns: Option<u64>,
}

// Learning names.
impl Contacts {
    /// Loads what this node knows at startup: its list, and the membership record of its previous
    /// process.
    pub(crate) fn recall(&mut self, now: Millis, memory: &MembershipRecord) {
        for member in &memory.known {
            if member.id.incarnation == NEVER_MET {
                self.list(now, member);
            } else {
                self.learn(now, member);
                self.last_members.insert(member.id.name.clone());
            }
        }
        self.latest = memory.latest;
    }

    /// Loads the last view from the manifest of this node's store, unless the membership record
    /// names a later view or another cluster. The membership record is not fsynced, and is tied to
    /// one node name.
    pub(crate) fn recall_manifest(&mut self, now: Millis, manifest: &Manifest) {
        let is_newer = |view_id: &ViewId| {
            self.latest
                .is_none_or(|known| known.cluster == view_id.cluster && known < *view_id)
        };
        let Some(view_id) = manifest.view_id().filter(is_newer) else {
            return;
        };
        self.latest = Some(view_id);
        for entry in manifest.members() {
            self.learn(
                now,
                &Member::new(entry.incarnation.clone(), entry.addr.clone()),
            );
            self.last_members.insert(entry.incarnation.name.clone());
        }
    }

    /// Remembers a node by its name. Of two incarnations, the later one is kept.
    pub(crate) fn learn(&mut self, now: Millis, member: &Member) {
        if let Some(contact) = self.contacts.get_mut(&member.id.name) {
            if contact.member.id < member.id {
                contact.member = member.clone();
                contact.refused = false;
            }
            return;
        }
        let gone = self.forgotten.get(&member.id.name);
        if self.contacts.len() < NAMES_MAX
            && !self.aliases.contains_key(&member.id.name)
            && gone.is_none_or(|gone| *gone < member.id.incarnation)
        {
            let contact = Contact {
                member: member.clone(),
                listed: false,
                found: false,
                since: now,
                next: now,
                refused: false,
                over: None,
                returns: None,
            };
            self.contacts.insert(member.id.name.clone(), contact);
        }
    }

    /// Remembers a node that an operator has named to this node.
    pub(crate) fn list(&mut self, now: Millis, member: &Member) {
        self.learn(now, member);
        if let Some(contact) = self.contacts.get_mut(&member.id.name) {
            contact.listed = true;
        }
    }

    /// Records `view` as the last view of this node's own cluster, and remembers its members.
    pub(crate) fn learn_view(&mut self, now: Millis, view: &View) {
        for member in &view.members {
            self.learn(now, member);
        }
        self.last_members = view.ids().map(|id| id.name.clone()).collect();
        self.latest = Some(view.id());
    }

    /// Remembers `id` if it identifies a later view of this node's own cluster.
    pub(crate) fn learn_view_id(&mut self, id: ViewId) {
        if self.latest.is_some_and(|own| own.cluster == id.cluster) {
            self.latest = self.latest.max(Some(id));
        }
    }

    /// Records that `peer` answered under another name, `called`. If nobody has met a node of that
    /// name, the name becomes an alias.
    pub(crate) fn learn_alias(&mut self, facts: &Facts, called: &NodeName, peer: &Member) {
        if self
            .last_incarnation(called)
            .is_some_and(|id| id.incarnation == NEVER_MET)
        {
            if self.aliases.len() >= NAMES_MAX {
                self.aliases.clear();
            }
            self.contacts.remove(called);
            let next = facts.now + facts.heartbeats(BACKOFF_MAX_HEARTBEATS);
            self.aliases.insert(called.clone(), next);
        }
        // The listed name of a service stands for several nodes, which answer in turn.
        if self.aliases.contains_key(called) && peer.id.name != facts.me.id.name {
            self.find(facts.now, peer);
        }
    }

    /// Records whether the process of a node on this machine runs.
    pub(crate) fn learn_neighbour(&mut self, name: &NodeName, runs: bool) {
        self.neighbours.insert(name.clone(), runs);
    }

    /// Records which incarnation of a known node is linked. Any node may connect, so a link alone
    /// adds no name.
    pub(crate) fn meet(&mut self, peer: &Member) {
        if self.contacts.contains_key(&peer.id.name) {
            self.learn(Millis(0), peer);
        }
    }

    /// Records that this incarnation was a member, and will never be one again.
    pub(crate) fn end_membership(&mut self, id: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(&id.name) {
            contact.over = contact.over.max(Some(id.incarnation));
        }
    }

    /// Records that a later incarnation of `id` may return.
    pub(crate) fn expect_back(&mut self, id: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(&id.name) {
            contact.returns = contact.returns.max(Some(id.incarnation));
        }
    }

    /// Remembers a node that was discovered through an alias.
    fn find(&mut self, now: Millis, member: &Member) {
        self.learn(now, member);
        if let Some(contact) = self.contacts.get_mut(&member.id.name) {
            contact.found |= !contact.listed;
            contact.listed = true;
        }
    }
}

// Forgetting names.
impl Contacts {
    pub(crate) fn set_absence(&mut self, absence: Millis) {
        self.absence = Some(absence);
    }

    /// Forgets the names that nobody has met and that are no longer on any list: an operator has
    /// corrected the list.
    pub(crate) fn forget_unlisted(&mut self, hellos: &Hellos) {
        self.contacts.retain(|name, contact| {
            let is_met = contact.member.id.incarnation != NEVER_MET;
            let has_it = |hello: &Hello| hello.listed.iter().any(|it| it.contains(name));
            is_met || contact.listed || hellos.iter().any(|(_, it)| has_it(it))
        });
    }

    /// Forgets unreachable nodes outside the view: at once if nobody has met them, otherwise after
    /// the absence timeout. Nodes that an operator has named are kept. With `by_number`, nodes are
    /// ephemeral and no name is waited for.
    pub(crate) fn forget_absent(&mut self, facts: &Facts, hellos: &Hellos, by_number: bool) {
        let absence = self.absence.unwrap_or(ABSENCE);
        self.contacts.retain(|name, contact| {
            let is_met = contact.member.id.incarnation != NEVER_MET;
            let is_named = contact.listed && !contact.found;
            is_named
                || facts.view.named(name).is_some()
                || hellos.has_name(name)
                || is_met && !by_number && facts.now - contact.since < absence
        });
    }

    /// Drops what was read from the membership records on this machine.
    pub(crate) fn forget_neighbours(&mut self) {
        self.neighbours.clear();
    }

    /// Records that this incarnation and all earlier ones are gone permanently.
    pub(crate) fn forget(&mut self, id: &NodeId) {
        let last = self.forgotten.entry(id.name.clone()).or_default();
        *last = id.incarnation.max(*last);
        if self.forgotten.len() > FORGOTTEN_MAX {
            let first = self.forgotten.iter().min_by_key(|(_, last)| **last);
            let first = first.map(|(name, _)| name.clone());
            first.and_then(|name| self.forgotten.remove(&name));
        }
    }

    /// The never-met names that have the same address as the given incarnation: a list may refer to
    /// a node by another host name.
    pub(crate) fn other_names_of(&self, incarnation: &NodeId) -> Vec<NodeId> {
        let addr = self
            .contacts
            .get(&incarnation.name)
            .map(|it| &it.member.addr);
        let same = self
            .known()
            .filter(|it| Some(&it.addr) == addr && !it.addr.is_empty());
        let ids = same.map(|it| it.id.clone());
        ids.filter(|id| id.incarnation == NEVER_MET).collect()
    }

    /// Drops the name of a node of another cluster, unless an operator listed it or it was in this
    /// node's last view.
    pub(crate) fn drop_if_gossiped(&mut self, name: &NodeName) {
        let is_gossiped = |contact: &Contact| !contact.listed && !self.last_members.contains(name);
        if self.contacts.get(name).is_some_and(is_gossiped) {
            self.contacts.remove(name);
        }
    }

    /// Forgets a node that has announced that it will not return.
    pub(crate) fn remove_for_good(&mut self, id: &NodeId) {
        self.contacts.remove(&id.name);
        self.forget(id);
    }

    /// Drops a name, which may be learnt again.
    pub(crate) fn remove(&mut self, name: &NodeName) {
        self.contacts.remove(name);
    }

    /// Carries the names over to this node's next incarnation, which has no links yet.
    pub(crate) fn into_next_incarnation(mut self, now: Millis) -> Self {
        for contact in self.contacts.values_mut() {
            (contact.since, contact.next) = (now, now);
            // The next incarnation may join another cluster, which expects none of these nodes
            // back.
            contact.returns = None;
        }
        self
    }
}

// Dialling and reconnecting.
impl Contacts {
    /// Dials the unreachable nodes, with exponential backoff.
    pub(crate) fn dial(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let (now, heartbeat) = (facts.now, facts.timings().heartbeat);
        let longest = facts.heartbeats(BACKOFF_MAX_HEARTBEATS);
        // Forgotten nodes are dialled too: they may return, although nobody waits for them.
        for (name, contact) in &mut self.contacts {
            let is_stopped = self.neighbours.get(name) == Some(&false);
            let is_member = facts.view.named(name).is_some();
            if is_stopped || is_member || facts.links.has_name(name) || now < contact.next {
                continue;
            }
            contact.next = now + (now - contact.since).clamp(heartbeat, longest);
            let (name, addr) = (name.clone(), contact.member.addr.clone());
            out.push(Effect::Dial { name, addr });
        }
    }

    /// Resolves the aliases again while this node is in no cluster, since more nodes of a service
    /// may have started.
    pub(crate) fn dial_aliases(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        if facts.role == Role::Member {
            return;
        }
        let (now, next) = (
            facts.now,
            facts.now + facts.heartbeats(BACKOFF_MAX_HEARTBEATS),
        );
        let aliases = self.aliases.iter_mut();
        for (name, due) in aliases.filter(|(_, due)| **due <= now) {
            *due = next;
            let (name, addr) = (name.clone(), "".into());
            out.push(Effect::Dial { name, addr });
        }
    }

    pub(crate) fn on_link_down(&mut self, now: Millis, name: &NodeName) {
        if let Some(contact) = self.contacts.get_mut(name) {
            (contact.since, contact.next) = (now, now);
        }
    }

    pub(crate) fn on_refused_dial(&mut self, name: &NodeName) {
        if let Some(contact) = self.contacts.get_mut(name) {
            contact.refused = true;
        }
    }
}

// Queries for the other rules.
impl Contacts {
    pub(crate) fn latest(&self) -> Option<ViewId> {
        self.latest
    }

    pub(crate) fn last_members(&self) -> &BTreeSet<NodeName> {
        &self.last_members
    }

    /// All known nodes, each in its last known incarnation.
    pub(crate) fn known(&self) -> impl Iterator<Item = &Member> {
        self.contacts.values().map(|contact| &contact.member)
    }

    /// The last incarnation of each name that is gone permanently.
    pub(crate) fn forgotten(&self) -> impl Iterator<Item = NodeId> {
        let entries = self.forgotten.clone().into_iter();
        entries.map(|(name, incarnation)| NodeId { name, incarnation })
    }

    /// The names that an operator has given to this node, except those that are gone permanently.
    pub(crate) fn listed(&self, me: &NodeName) -> impl Iterator<Item = &NodeName> {
        let contacts = self.contacts.iter();
        let listed = contacts.filter(|(_, contact)| contact.listed);
        let names = listed.map(|(name, _)| name);
        names.filter(move |name| **name != *me && !self.is_forgotten(name))
    }

    /// Where more nodes of this cluster are expected: the service aliases, and the listed nodes
    /// that are not linked.
    pub(crate) fn sources(&self, facts: &Facts) -> Vec<NodeName> {
        let aliases = self.aliases.keys();
        let listed = self.contacts.iter();
        let listed =
            listed.filter(|(name, it)| it.listed && !it.found && !facts.links.has_name(name));
        let listed = listed.map(|(name, _)| name);
        let others = listed.filter(|name| **name != facts.me.id.name);
        aliases.chain(others).cloned().collect()
    }

    /// The former members that have not left permanently.
    pub(crate) fn expected_back(&self) -> impl Iterator<Item = &NodeName> {
        let returns = |contact: &Contact| contact.over.is_some() && contact.returns == contact.over;
        let expected = self.contacts.iter().filter(move |(_, it)| returns(it));
        expected.map(|(name, _)| name)
    }

    /// The last known incarnation of `name`.
    pub(crate) fn last_incarnation(&self, name: &NodeName) -> Option<&NodeId> {
        self.contacts.get(name).map(|contact| &contact.member.id)
    }

    /// The latest incarnation of `name` that is no longer a member.
    pub(crate) fn last_over(&self, name: &NodeName) -> Option<u64> {
        self.contacts.get(name)?.over
    }

    /// Whether `name` has a membership record on this machine.
    pub(crate) fn is_neighbour(&self, name: &NodeName) -> bool {
        self.neighbours.contains_key(name)
    }

    /// Whether bootstrap need not ask `name`: it is gone permanently, or it belongs to this machine
    /// and is not running.
    pub(crate) fn is_excused(&self, name: &NodeName) -> bool {
        self.is_forgotten(name) || self.neighbours.get(name) == Some(&false)
    }

    /// Whether `name` is linked or need not be: its last connection attempt was refused, or it is
    /// excused.
    pub(crate) fn was_called(&self, name: &NodeName, hellos: &Hellos) -> bool {
        let contact = self.contacts.get(name);
        let linked = hellos.has_name(name);
        linked || self.is_excused(name) || contact.is_none_or(|contact| contact.refused)
    }

    pub(crate) fn is_forgotten(&self, name: &NodeName) -> bool {
        let last = self.last_incarnation(name).map_or(0, |id| id.incarnation);
        self.forgotten.get(name).is_some_and(|gone| *gone >= last)
    }
}

#[cfg(test)]
mod tests {
    //! Tests which names a node learns and forgets.

    use crate::membership::tests::*;

    #[test]
    fn a_node_learns_the_names_that_others_know() {
        breaks(Defect::NamesNotGossiped, |planted| {
            let mut a = Alone::listed(2, planted);
            let (b, known) = (member(1, 1), vec![member(2, 5)]);
            a.step(Input::LinkUp(b.clone()));
            a.hear(
                &b,
                Msg::Hello(Box::new(Hello {
                    known,
                    ..empty_hello(Role::Looking)
                })),
            );
            a.serials = 1;
            a.follow(&b);
            !a.has_bootstrapped() && a.node.waiting_for() == [name(2)]
        });
    }

    #[test]
    fn the_listed_name_of_a_service_stands_for_all_nodes_that_answer_there() {
        let service = Member::new(NodeId::new("app@tasks", 0), "tasks:1");
        let listed = service.id.name.clone();
        let memory = MembershipRecord {
            latest: None,
            known: vec![service],
        };
        let mut node = Net::boot(member(1, 1)).node.with_memory(&memory);
        step(&mut node, Input::Tick);
        assert_eq!(node.waiting_for(), std::slice::from_ref(&listed));
        for peer in [member(1, 1), member(2, 1), member(3, 1)] {
            let called = listed.clone();
            step(&mut node, Input::Answered { called, peer });
        }
        assert_eq!(node.waiting_for(), [name(2), name(3)]);
    }

    #[test]
    fn members_forget_a_name_that_nobody_has_met() {
        let mut net = Net::cluster(3);
        net.kill(2);
        net.restart(2, 2);
        // Its list has a misspelt name, or that of a machine that is gone.
        net.sims[2].list(5);
        net.until(9_000, "it is back", |net| net.serving(&[0, 1, 2]));
        net.run(2_000);
        let knows = |place: usize| {
            let contacts = &net.sims[place].node.contacts().contacts;
            contacts.contains_key(&name(4))
        };
        assert!(!knows(0) && !knows(1));
        assert!(knows(2), "its operator has named it");
    }

    #[test]
    fn a_name_that_its_list_has_no_more_is_no_longer_waited_for() {
        let mut net = listed(3);
        // By mistake, the third node's list has one name too many.
        net.sims[2].list(4);
        net.run(3_000);
        for sim in &net.sims[..3] {
            assert_eq!(sim.node.waiting_for(), [name(3)]);
        }
        net.restart(2, 2);
        net.sims[2].list(3);
        net.until(8_000, "they begin without it", |net| {
            net.serving(&[0, 1, 2])
        });
    }
}
