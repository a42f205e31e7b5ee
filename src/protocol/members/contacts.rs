//! Keeps the nodes that this one knows by name, dials them, and forgets those that nobody needs to wait for.
//!
//! Rule: **Names** (founding).
//!
//! [`Contacts`] owns the names, and the mark of this node's own cluster; both outlast a life. It reads the facts and the greetings.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Facts;
use super::greetings::Greetings;
use super::interface::{Effect, Memory};
use super::messages::{Greeting, Role};
use super::sound::VIEW_MAX;
use crate::protocol::disks::Note;
use crate::protocol::types::{Mark, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// The incarnation of a node that stands on a list, and that nobody has met. No life has this number.
pub(super) const NEVER_MET: u64 = 0;
/// The most names that a node remembers. It does not wait for further ones.
pub(super) const NAMES_MAX: usize = VIEW_MAX;

/// At this limit, the node drops the forgotten name with the lowest incarnation, which then is a name like any other again.
const FORGOTTEN_MAX: usize = 256;

/// The longest pause, in heartbeats, before a node that does not answer is dialled again.
pub(super) const PAUSE_HEARTBEATS: u64 = 4;

/// For how long a member remembers a node that was here and cannot be reached any more. When the node is back after that, it finds the
/// cluster like a new one, since it dials the others itself.
const ABSENCE: Millis = Millis(10 * 60 * 1_000);

/// The nodes that this one knows by name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Contacts {
    contacts: BTreeMap<NodeName, Contact>,
    /// Listed names whose nodes use other names themselves, and when each is looked up next: a service has one name for all its nodes.
    /// At [`NAMES_MAX`] the map is cleared, and fills again.
    aliases: BTreeMap<NodeName, Millis>,
    /// The latest view that this node was in or, while it is no member, has heard of.
    latest: Option<Mark>,
    /// The names in the last view of this node's own cluster.
    fellows: BTreeSet<NodeName>,
    /// The last life of each name that was forgotten.
    forgotten: BTreeMap<NodeName, u64>,
    /// Names of this machine, and whether their processes run.
    neighbours: BTreeMap<NodeName, bool>,
    /// The time that was configured in the place of [`ABSENCE`].
    absence: Option<Millis>,
}

/// How to reach a node by name.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Contact {
    member: Member,
    /// Whether an operator has named it to this node: in its list, or in a `connect`.
    listed: bool,
    /// Whether it was found behind an alias. The platform that runs a service may replace each of its nodes by one of another name.
    found: bool,
    /// Since when it is out of reach.
    since: Millis,
    /// When this node dials it next.
    next: Millis,
    /// Whether nobody listened there when it was last dialled.
    refused: bool,
    /// The latest of its lives that has ceased to be a member.
    over: Option<u64>,
    /// The latest of its lives that has not left for good, as far as this node can tell.
    returns: Option<u64>,
}

// How names are learnt.
impl Contacts {
    /// Learns what this node knows at its start, from its list and from its last process.
    pub(super) fn recall(&mut self, now: Millis, memory: &Memory) {
        for member in &memory.known {
            if member.id.incarnation == NEVER_MET {
                self.list(now, member);
            } else {
                self.learn(now, member);
                self.fellows.insert(member.id.name.clone());
            }
        }
        self.latest = memory.latest;
    }

    /// Learns the last view from this node's folder, unless its last process knew a later one, or another cluster. The file of that
    /// process is not synced, and belongs to one name.
    pub(super) fn recall_note(&mut self, now: Millis, note: &Note) {
        let is_news = |mark: &Mark| {
            self.latest
                .is_none_or(|known| known.cluster == mark.cluster && known < *mark)
        };
        let Some(mark) = note.mark().filter(is_news) else {
            return;
        };
        self.latest = Some(mark);
        for seat in note.members() {
            self.learn(now, &Member::new(seat.life.clone(), seat.addr.clone()));
            self.fellows.insert(seat.life.name.clone());
        }
    }

    /// Remembers a node by its name. Of two lives it keeps the later one.
    pub(super) fn learn(&mut self, now: Millis, member: &Member) {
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

    /// Remembers a node that an operator has named to this one.
    pub(super) fn list(&mut self, now: Millis, member: &Member) {
        self.learn(now, member);
        if let Some(contact) = self.contacts.get_mut(&member.id.name) {
            contact.listed = true;
        }
    }

    /// Takes `view` for the last view of this node's own cluster, and remembers its members.
    pub(super) fn learn_view(&mut self, now: Millis, view: &View) {
        for member in &view.members {
            self.learn(now, member);
        }
        self.fellows = view.ids().map(|id| id.name.clone()).collect();
        self.latest = Some(view.mark());
    }

    /// Remembers that mark if it belongs to a later view of this node's own cluster.
    pub(super) fn learn_mark(&mut self, mark: Mark) {
        if self.latest.is_some_and(|own| own.cluster == mark.cluster) {
            self.latest = self.latest.max(Some(mark));
        }
    }

    /// Learns that `peer` answers for another name, `called`. If nobody has met a node of that name, the name becomes an alias.
    pub(super) fn learn_alias(&mut self, facts: &Facts, called: &NodeName, peer: &Member) {
        if self
            .last_life(called)
            .is_some_and(|id| id.incarnation == NEVER_MET)
        {
            if self.aliases.len() >= NAMES_MAX {
                self.aliases.clear();
            }
            self.contacts.remove(called);
            let next = facts.now + facts.heartbeats(PAUSE_HEARTBEATS);
            self.aliases.insert(called.clone(), next);
        }
        // The listed name of a service stands for several nodes, which answer one after the other.
        if self.aliases.contains_key(called) && peer.id.name != facts.me.id.name {
            self.find(facts.now, peer);
        }
    }

    /// Records whether the process of a node of this machine runs.
    pub(super) fn learn_neighbour(&mut self, name: &NodeName, runs: bool) {
        self.neighbours.insert(name.clone(), runs);
    }

    /// Notes which life of a known node is linked. Any node may connect, so this one learns no name from that.
    pub(super) fn meet(&mut self, peer: &Member) {
        if self.contacts.contains_key(&peer.id.name) {
            self.learn(Millis(0), peer);
        }
    }

    /// Records that this life was a member, and will never be one again.
    pub(super) fn end_membership(&mut self, id: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(&id.name) {
            contact.over = contact.over.max(Some(id.incarnation));
        }
    }

    /// Records that a later life may come back after this one.
    pub(super) fn expect_back(&mut self, id: &NodeId) {
        if let Some(contact) = self.contacts.get_mut(&id.name) {
            contact.returns = contact.returns.max(Some(id.incarnation));
        }
    }

    /// Remembers a node that was found behind an alias.
    fn find(&mut self, now: Millis, member: &Member) {
        self.learn(now, member);
        if let Some(contact) = self.contacts.get_mut(&member.id.name) {
            contact.found |= !contact.listed;
            contact.listed = true;
        }
    }
}

// How names are forgotten.
impl Contacts {
    pub(super) fn set_absence(&mut self, absence: Millis) {
        self.absence = Some(absence);
    }

    /// Forgets names that nobody has met, and that no list has any more: somebody has corrected it.
    pub(super) fn forget_unlisted(&mut self, greetings: &Greetings) {
        self.contacts.retain(|name, contact| {
            let is_met = contact.member.id.incarnation != NEVER_MET;
            let has_it = |greeting: &Greeting| match &greeting.listed {
                Some(listed) => listed.contains(name),
                None => greeting.known.iter().any(|member| member.id.name == *name),
            };
            is_met || contact.listed || greetings.iter().any(|(_, it)| has_it(it))
        });
    }

    /// Forgets nodes that are not in the view and cannot be reached: at once those that nobody has met, and after a while those that
    /// were here. It keeps those that an operator has named. Nodes that begin `by_number` come and go, and wait for no name.
    pub(super) fn forget_absent(&mut self, facts: &Facts, greetings: &Greetings, by_number: bool) {
        let absence = self.absence.unwrap_or(ABSENCE);
        self.contacts.retain(|name, contact| {
            let is_met = contact.member.id.incarnation != NEVER_MET;
            let is_named = contact.listed && !contact.found;
            is_named
                || facts.view.named(name).is_some()
                || greetings.has_name(name)
                || is_met && !by_number && facts.now - contact.since < absence
        });
    }

    /// Drops what the files of this machine have said.
    pub(super) fn forget_neighbours(&mut self) {
        self.neighbours.clear();
    }

    /// Records that this life and all before it are gone for good.
    pub(super) fn forget(&mut self, id: &NodeId) {
        let last = self.forgotten.entry(id.name.clone()).or_default();
        *last = id.incarnation.max(*last);
        if self.forgotten.len() > FORGOTTEN_MAX {
            let first = self.forgotten.iter().min_by_key(|(_, last)| **last);
            let first = first.map(|(name, _)| name.clone());
            first.and_then(|name| self.forgotten.remove(&name));
        }
    }

    /// The names that nobody has met, and that stand for the address of that life: a list may call a node by another host.
    pub(super) fn other_names_of(&self, life: &NodeId) -> Vec<NodeId> {
        let addr = self.contacts.get(&life.name).map(|it| &it.member.addr);
        let same = self
            .known()
            .filter(|it| Some(&it.addr) == addr && !it.addr.is_empty());
        let ids = same.map(|it| it.id.clone());
        ids.filter(|id| id.incarnation == NEVER_MET).collect()
    }

    /// Drops the name of a node of another cluster, unless an operator or this node's own cluster has named it.
    pub(super) fn drop_hearsay(&mut self, name: &NodeName) {
        let is_hearsay = |contact: &Contact| !contact.listed && !self.fellows.contains(name);
        if self.contacts.get(name).is_some_and(is_hearsay) {
            self.contacts.remove(name);
        }
    }

    /// Forgets a node that has said itself that it will not come back.
    pub(super) fn part_with(&mut self, id: &NodeId) {
        self.contacts.remove(&id.name);
        self.forget(id);
    }

    /// Drops a name, which may be learnt again.
    pub(super) fn remove(&mut self, name: &NodeName) {
        self.contacts.remove(name);
    }

    /// Keeps the names for the next life of this node, which has no links yet.
    pub(super) fn into_next_life(mut self, now: Millis) -> Self {
        for contact in self.contacts.values_mut() {
            (contact.since, contact.next) = (now, now);
            // The next life may be in another cluster, which expects nobody.
            contact.returns = None;
        }
        self
    }
}

// How names are dialled.
impl Contacts {
    /// Dials the nodes that are out of reach, each after a longer and longer pause.
    pub(super) fn dial(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let (now, heartbeat) = (facts.now, facts.timings().heartbeat);
        let longest = facts.heartbeats(PAUSE_HEARTBEATS);
        // Forgotten nodes are dialled as well: they may come back, though nobody waits for them.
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

    /// Looks up the aliases again while this node is in no cluster: further nodes of a service may have started since.
    pub(super) fn dial_aliases(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        if facts.role == Role::Member {
            return;
        }
        let (now, next) = (facts.now, facts.now + facts.heartbeats(PAUSE_HEARTBEATS));
        let aliases = self.aliases.iter_mut();
        for (name, due) in aliases.filter(|(_, due)| **due <= now) {
            *due = next;
            let (name, addr) = (name.clone(), "".into());
            out.push(Effect::Dial { name, addr });
        }
    }

    pub(super) fn on_link_down(&mut self, now: Millis, name: &NodeName) {
        if let Some(contact) = self.contacts.get_mut(name) {
            (contact.since, contact.next) = (now, now);
        }
    }

    pub(super) fn on_refused_dial(&mut self, name: &NodeName) {
        if let Some(contact) = self.contacts.get_mut(name) {
            contact.refused = true;
        }
    }
}

// What other rules ask.
impl Contacts {
    pub(super) fn latest(&self) -> Option<Mark> {
        self.latest
    }

    pub(super) fn fellows(&self) -> &BTreeSet<NodeName> {
        &self.fellows
    }

    /// All nodes, in their last known lives.
    pub(super) fn known(&self) -> impl Iterator<Item = &Member> {
        self.contacts.values().map(|contact| &contact.member)
    }

    /// The last life of each name that is gone for good.
    pub(super) fn forgotten(&self) -> impl Iterator<Item = NodeId> {
        let lives = self.forgotten.clone().into_iter();
        lives.map(|(name, incarnation)| NodeId { name, incarnation })
    }

    /// The names that an operator has given to this node, without those that are gone for good.
    pub(super) fn listed(&self, me: &NodeName) -> impl Iterator<Item = &NodeName> {
        let contacts = self.contacts.iter();
        let listed = contacts.filter(|(_, contact)| contact.listed);
        let names = listed.map(|(name, _)| name);
        names.filter(move |name| **name != *me && !self.is_forgotten(name))
    }

    /// The names behind which further nodes of this cluster should be: those of services, else the listed nodes that are not linked.
    pub(super) fn sources(&self, facts: &Facts) -> Vec<NodeName> {
        let aliases = self.aliases.keys();
        let listed = self.contacts.iter();
        let listed =
            listed.filter(|(name, it)| it.listed && !it.found && !facts.links.has_name(name));
        let listed = listed.map(|(name, _)| name);
        let others = listed.filter(|name| **name != facts.me.id.name);
        aliases.chain(others).cloned().collect()
    }

    /// The former members that have not left for good.
    pub(super) fn expected_back(&self) -> impl Iterator<Item = &NodeName> {
        let returns = |contact: &Contact| contact.over.is_some() && contact.returns == contact.over;
        let expected = self.contacts.iter().filter(move |(_, it)| returns(it));
        expected.map(|(name, _)| name)
    }

    /// The last known life of that name.
    pub(super) fn last_life(&self, name: &NodeName) -> Option<&NodeId> {
        self.contacts.get(name).map(|contact| &contact.member.id)
    }

    /// The latest life of that name that has ceased to be a member.
    pub(super) fn last_over(&self, name: &NodeName) -> Option<u64> {
        self.contacts.get(name)?.over
    }

    /// Whether that name has a file on this machine.
    pub(super) fn is_neighbour(&self, name: &NodeName) -> bool {
        self.neighbours.contains_key(name)
    }

    /// Whether nobody needs to ask that name: it is gone for good, or it belongs to this machine and does not run.
    pub(super) fn is_excused(&self, name: &NodeName) -> bool {
        self.is_forgotten(name) || self.neighbours.get(name) == Some(&false)
    }

    /// Whether that name is linked, or need not be: nobody listened there when it was last dialled, or nobody needs to ask
    /// it.
    pub(super) fn was_called(&self, name: &NodeName, greetings: &Greetings) -> bool {
        let contact = self.contacts.get(name);
        let linked = greetings.has_name(name);
        linked || self.is_excused(name) || contact.is_none_or(|contact| contact.refused)
    }

    fn is_forgotten(&self, name: &NodeName) -> bool {
        let last = self.last_life(name).map_or(0, |id| id.incarnation);
        self.forgotten.get(name).is_some_and(|gone| *gone >= last)
    }
}

#[cfg(test)]
mod tests;
