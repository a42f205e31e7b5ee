//! Validates membership messages from peers against limits that no correct node exceeds.
//!
//! Rule: **Membership validation** (views).
//!
//! The checks are stateless. Each error goes to the operator's log, and states what arrived and
//! what was expected.

use super::messages::Hello;
use crate::agreement;
use crate::dedup::INCARNATION_MAX;
use crate::durability::StoreInfo;
use crate::outage::{OUTAGES_MAX, Outage, RANKINGS_MAX, Ranking, ReportedLoss};
use crate::restore_mode::LatestRestore;
use crate::types::{Epoch, Member, NodeId, OLDEST_RELEASE};
use crate::view::{LOSSES_MAX, View};

/// The most members of a view. A larger view is refused, and nobody is admitted to a full one.
pub(super) const VIEW_MAX: usize = 1024;

/// The most links. Further ones are closed.
pub(super) const LINKS_MAX: usize = 2 * VIEW_MAX;

/// The greatest incarnation that is accepted. Request ids have enough bits for it
/// (`dedup/issuer.rs`) until the year 2255. Each new incarnation needs a greater number, so
/// headroom must remain above it.
pub(super) const ACCEPTED_INCARNATION_MAX: u64 = INCARNATION_MAX / 2;

/// Views from this epoch on are refused: no correct cluster reaches it.
pub(super) const EPOCH_MAX: u64 = 1 << 48;

/// Checks that a view is well-formed and within the limits. Its members are sorted, one per name,
/// only members are leaving, and no lease outlasts the promises.
pub(super) fn check_view(view: &View) -> Result<(), String> {
    let (count, epoch, config) = (view.members.len(), view.epoch, view.cluster_config);
    let wrong = |what: String| Err(format!("a view of epoch {epoch} {what}"));
    if !(1..EPOCH_MAX).contains(&epoch.0) {
        return wrong(format!("arrived; expected epoch 1 to {}", EPOCH_MAX - 1));
    }
    if !(1..=VIEW_MAX).contains(&count) {
        return wrong(format!("has {count} members; expected 1 to {VIEW_MAX}"));
    }
    if let Some((a, b)) = first_unsorted(&view.members, |member| &member.id.name) {
        return wrong(format!(
            "lists {a} before {b}; expected sorted members, one per name"
        ));
    }
    if config.lease > config.promise {
        let (lease, promise) = (config.lease.0, config.promise.0);
        return wrong(format!(
            "has a lease of {lease} ms; expected at most its promise of {promise} ms"
        ));
    }
    if config.backups >= VIEW_MAX as u64 {
        let backups = config.backups;
        return wrong(format!(
            "wants {backups} backups; expected fewer than {VIEW_MAX}"
        ));
    }
    if let Some((a, b)) = first_unsorted(&view.leaving, |id| id) {
        return wrong(format!(
            "lists {a} before {b} as leaving; expected sorted leavers, each once"
        ));
    }
    if let Some(stranger) = view.leaving.iter().find(|id| !view.contains(id)) {
        return wrong(format!(
            "lists {stranger} as leaving; expected one of its members"
        ));
    }
    let restored = view.restored();
    if let Some(after) = restored
        .map(|it| it.epoch)
        .max(Some(view.lost_at()))
        .filter(|it| *it > epoch)
    {
        return wrong(format!(
            "reports a loss in epoch {after}; expected one that has begun"
        ));
    }
    check_restore(epoch, view.latest_restore()).or_else(wrong)?;
    let lists = restored.into_iter().flat_map(|it| {
        [
            &it.disks,
            &it.memories,
            &it.holders,
            &it.behind,
            &it.missing,
        ]
    });
    let types = view.members.iter().map(|member| member.off_disk.len());
    if let Some(count) = lists
        .map(Vec::len)
        .chain(restored.map(|it| it.previous.len().max(it.changes.len())))
        .chain(types)
        .chain([view.vanished().len()])
        .find(|count| *count > LINKS_MAX)
    {
        return wrong(format!(
            "has a list of {count} about disks; expected at most {LINKS_MAX}"
        ));
    }
    check_losses(epoch, view.losses(), view.outages()).or_else(wrong)?;
    view.ids()
        .try_for_each(|id| check_incarnation("a view", id))
}

/// Checks that this node may be in one view with these members.
///
/// No correct member proposes a view with both this node and an unsupported one, since the two
/// never link: see `joining/admission.rs`. A view without this node is not checked. It may have
/// evicted this node, which must then end its incarnation as usual.
pub(super) fn check_releases(members: &[Member]) -> Result<(), String> {
    let Some(older) = members.iter().find(|it| !it.is_supported()) else {
        return Ok(());
    };
    let name = &older.id.name;
    Err(format!(
        "{name} runs a release before {OLDEST_RELEASE}, so this node enters no view with it: first upgrade {name} to {OLDEST_RELEASE}"
    ))
}

/// Checks the losses and outages of a view or a manifest of `epoch`. They must be bounded, since a
/// member keeps them and consults them for each key.
fn check_losses(epoch: Epoch, losses: &[ReportedLoss], outages: &[Outage]) -> Result<(), String> {
    let is_valid = |outage: &Outage| {
        let is_small = |it: &Ranking| it.members.len() <= VIEW_MAX && it.backups < VIEW_MAX as u64;
        outage.since <= epoch
            && outage.absent.len() <= LINKS_MAX
            && outage.rankings.len() <= RANKINGS_MAX
            && outage.rankings.iter().all(is_small)
    };
    let are_few = losses.len() <= LOSSES_MAX && outages.len() <= OUTAGES_MAX;
    if are_few
        && losses.iter().all(|(_, ids)| ids.len() <= LINKS_MAX)
        && outages.iter().all(is_valid)
    {
        return Ok(());
    }
    Err(format!(
        "has {} losses and {} outages; expected at most {LOSSES_MAX} and {OUTAGES_MAX} that have begun, each within the limits of a view",
        losses.len(),
        outages.len()
    ))
}

/// Checks the restore in a view or a manifest of `epoch`.
fn check_restore(epoch: Epoch, restore: Option<LatestRestore>) -> Result<(), String> {
    match restore {
        Some(restore) if restore.since > epoch || restore.fences(epoch) => Err(format!(
            "has the restore {restore:?}; expected one that has begun"
        )),
        Some(_) | None => Ok(()),
    }
}

/// Checks that the view in `step`, if any, can follow the one that `me` has `installed`.
pub(super) fn check_step(
    step: &agreement::Msg,
    installed: &View,
    me: &NodeId,
) -> Result<(), String> {
    let view = match step {
        agreement::Msg::Accept { view, .. }
        | agreement::Msg::Promise {
            accepted: Some((_, view)),
            ..
        } => view,
        agreement::Msg::Prepare { out, .. } if out.len() > VIEW_MAX => {
            let count = out.len();
            return Err(format!(
                "a proposal evicts {count} members; expected at most {VIEW_MAX}"
            ));
        }
        agreement::Msg::Prepare { .. }
        | agreement::Msg::Promise { accepted: None, .. }
        | agreement::Msg::Accepted { .. } => return Ok(()),
    };
    let (ours, theirs) = (installed.cluster, view.cluster);
    if theirs != ours {
        return Err(format!(
            "a proposal is for cluster {theirs}; expected cluster {ours}"
        ));
    }
    let (next, epoch) = (installed.epoch.next(), view.epoch);
    let is_restored = installed.waits() && !view.waits() && epoch > installed.epoch;
    if epoch != next && !epoch.is_after_loss(installed.epoch) && !is_restored {
        return Err(format!(
            "a proposal is for epoch {epoch}; expected epoch {next}, or the first after a loss"
        ));
    }
    check_view(view)?;
    match view.contains(me) {
        true => check_releases(&view.members),
        false => Ok(()),
    }
}

/// Checks the lists, the incarnations and the view in a hello.
pub(super) fn check_hello(hello: &Hello) -> Result<(), String> {
    let store = hello.store.as_deref();
    let entries = store.map_or(&[][..], |store| &store.manifest().entries);
    let last = store.map(|store| store.manifest().epoch.max(store.summary.generation));
    if let Some(epoch) = last.filter(|epoch| epoch.0 >= EPOCH_MAX / 2) {
        let most = EPOCH_MAX / 2 - 1;
        return Err(format!(
            "a hello has a store of epoch {epoch}; expected at most {most}"
        ));
    }
    if let Some(manifest) = store.map(StoreInfo::manifest) {
        check_losses(manifest.epoch, &manifest.losses, &manifest.outages)
            .and_then(|()| check_restore(manifest.epoch, manifest.restore))
            .map_err(|what| format!("the manifest in a hello {what}"))?;
    }
    let lists = [
        ("known nodes", hello.known.len()),
        ("invitations", hello.seen.len()),
        ("forgotten nodes", hello.forgotten.len()),
        ("listed nodes", hello.listed.as_ref().map_or(0, Vec::len)),
        ("stores that nobody waits for", hello.unawaited.len()),
        ("members in its manifest", entries.len()),
    ];
    if let Some((what, count)) = lists.iter().find(|(_, count)| *count > LINKS_MAX) {
        return Err(format!(
            "a hello has {count} {what}; expected at most {LINKS_MAX}"
        ));
    }
    let known = hello.known.iter().map(|member| &member.id);
    let mut incarnations = known
        .chain(&hello.forgotten)
        .chain(entries.iter().map(|entry| &entry.incarnation));
    incarnations.try_for_each(|id| check_incarnation("a hello", id))?;
    hello.view.as_ref().map_or(Ok(()), check_view)
}

/// Checks that a node asks for its own admission, and that its release is supported.
pub(super) fn check_join(from: &NodeId, member: &Member) -> Result<(), String> {
    let joiner = &member.id;
    if joiner != from {
        return Err(format!(
            "a request to join names {joiner}; expected its sender, {from}"
        ));
    }
    check_releases(std::slice::from_ref(member))?;
    check_incarnation("a request to join", from)
}

fn check_incarnation(message: &str, id: &NodeId) -> Result<(), String> {
    if id.incarnation > ACCEPTED_INCARNATION_MAX {
        return Err(format!(
            "{message} names {id}; expected an incarnation of at most {ACCEPTED_INCARNATION_MAX}"
        ));
    }
    Ok(())
}

/// The first pair of adjacent keys that is not strictly ascending.
fn first_unsorted<T, K: Ord>(items: &[T], key: fn(&T) -> &K) -> Option<(&K, &K)> {
    let mut pairs = items.windows(2).map(|pair| (key(&pair[0]), key(&pair[1])));
    pairs.find(|(a, b)| a >= b)
}

#[cfg(test)]
mod tests {
    //! Tests that invalid messages change nothing, and how they are logged.

    use crate::membership::tests::*;
    use crate::types::{OLDEST_LEVEL, PROTOCOL_LEVEL};

    #[test]
    fn nonsense_from_peers_changes_nothing() {
        let mut net = Net::cluster(3);
        net.input(0, Input::LinkUp(member(3, 1)));
        let before = net.sims[0].node.view().clone();
        let twice = View {
            epoch: Epoch(90),
            members: vec![member(0, 1), member(0, 2)],
            ..before.clone()
        };
        let empty = View {
            epoch: Epoch(90),
            members: vec![],
            ..before.clone()
        };
        let foreign = View {
            cluster: ClusterId(3),
            epoch: Epoch(90),
            ..before.clone()
        };
        let stray = View {
            epoch: Epoch(90),
            leaving: vec![member(4, 1).id],
            ..before.clone()
        };
        for from in [member(1, 1).id, member(3, 1).id] {
            for msg in [
                shows(&twice),
                shows(&empty),
                shows(&foreign),
                shows(&stray),
                Msg::Pong(Pong {
                    epoch: before.epoch,
                    sent: Millis(u64::MAX),
                }),
                Msg::Join {
                    member: member(2, 9),
                    met: Vec::new(),
                },
                Msg::Refused(JoinRefusal::Evicted { known: u64::MAX }),
                Msg::Refused(JoinRefusal::NameInUse),
            ] {
                net.input(
                    0,
                    Input::Message {
                        from: from.clone(),
                        msg,
                    },
                );
            }
        }
        net.run(3_000);
        assert_eq!(*net.sims[0].node.view(), before);
        assert!(net.serving(&[0, 1, 2]));
    }

    /// Checks that `node` refuses `msg` from b with `reason`.
    #[track_caller]
    fn refuses(node: &Members, msg: Msg, reason: &str) {
        let from = member(1, 1).id;
        let refusal = interface::refused(&from, reason.to_owned());
        let out = step(&mut node.clone(), Input::Message { from, msg });
        assert!(out.contains(&refusal), "{out:?}");
    }

    #[test]
    fn a_refused_view_is_reported_with_what_is_wrong_and_what_was_expected() {
        let node = &Net::cluster(2).sims[0].node;
        let spoilt = |spoil: fn(&mut View), what: &str| {
            let mut view = node.view().clone();
            spoil(&mut view);
            let reason = format!("a view of epoch {} {what}", view.epoch);
            refuses(node, shows(&view), &reason);
        };
        spoilt(
            |view| view.epoch = Epoch(0),
            "arrived; expected epoch 1 to 281474976710655",
        );
        spoilt(
            |view| view.members.clear(),
            "has 0 members; expected 1 to 1024",
        );
        spoilt(
            |view| view.members[1] = member(0, 2),
            "lists a@h before a@h; expected sorted members, one per name",
        );
        spoilt(
            |view| view.cluster_config.lease = Millis(1_251),
            "has a lease of 1251 ms; expected at most its promise of 1250 ms",
        );
        spoilt(
            |view| view.cluster_config.backups = 1024,
            "wants 1024 backups; expected fewer than 1024",
        );
        spoilt(
            |view| view.leaving = vec![member(1, 1).id, member(0, 1).id],
            "lists b@h#1 before a@h#1 as leaving; expected sorted leavers, each once",
        );
        spoilt(
            |view| view.leaving = vec![member(4, 1).id],
            "lists e@h#1 as leaving; expected one of its members",
        );
    }

    #[test]
    fn a_refused_proposal_hello_or_join_is_reported_with_what_arrived_and_what_was_expected() {
        let node = &Net::cluster(2).sims[0].node;
        let ballot = agreement::Ballot {
            round: 9,
            node: member(1, 1).id,
        };
        let view = node.view().clone();
        let proposal = Msg::Agree {
            epoch: view.epoch,
            dead: Vec::new(),
            handed_over: Vec::new(),
            step: agreement::Msg::Accept { ballot, view },
        };
        let reason = "a proposal is for epoch 2; expected epoch 3, or the first after a loss";
        refuses(node, proposal, reason);

        let hello = Hello {
            serial: 99,
            known: vec![member(2, 1); 2_049],
            ..empty_hello(Role::Looking)
        };
        let reason = "a hello has 2049 known nodes; expected at most 2048";
        refuses(node, Msg::Hello(Box::new(hello)), reason);

        let (member, met) = (member(2, 9), Vec::new());
        let reason = "a request to join names c@h#9; expected its sender, b@h#1";
        refuses(node, Msg::Join { member, met }, reason);
    }

    /// The node c as a member of the releases 0.2.0 and 0.2.16, from recorded bytes, and of 0.2.18.
    fn older_members() -> [Member; 3] {
        let recorded: [&[u8]; 2] = [
            b"\x0a\x03a@h\x80\xd0\x95\xff\xbc\x31\x0d10.0.0.1:4000\x01\x02\x06player\x04room\x06\xf4\x03\xbc\x05\x02\x01",
            b"\x05\x03a@h\x07\x0d10.0.0.1:4000\x00\x06\xe8\x07\xe2\x09\x01\x00\x00\x00\x00\x00\x00\x00\x01\x01\x06",
        ];
        let [first, flagged] = recorded.map(|bytes| Member {
            id: member(2, 1).id,
            ..crate::codec::read(bytes).expect("it is still readable")
        });
        [first, flagged, at_level(2, 1)]
    }

    fn at_level(place: usize, level: u8) -> Member {
        Member {
            level,
            ..member(place, 1)
        }
    }

    const TOO_OLD: &str = "c@h runs a release before 0.2.19, so this node enters no view with it: first upgrade c@h to 0.2.19";

    #[test]
    fn a_member_neither_admits_an_older_node_nor_accepts_a_view_with_it() {
        let node = &Net::cluster(2).sims[0].node;
        for older in older_members() {
            let out = asks_to_join(&mut node.clone(), &older, &older);
            assert!(out.contains(&interface::refused(&older.id, TOO_OLD.to_owned())));
            let view = node.view().next(&[], Some(&older), &[]);
            refuses(node, shows(&view), TOO_OLD);
            let ballot = agreement::Ballot {
                round: 9,
                node: member(1, 1).id,
            };
            let proposal = Msg::Agree {
                epoch: node.view().epoch,
                dead: Vec::new(),
                handed_over: Vec::new(),
                step: agreement::Msg::Accept { ballot, view },
            };
            refuses(node, proposal, TOO_OLD);
        }
    }

    #[test]
    fn a_newcomer_installs_no_view_with_an_older_member() {
        let (mut a, b) = (Alone::listed(2, Planted::NONE), member(1, 1));
        meet_member(&mut a, &b, 7, 1);
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        for older in older_members() {
            let view = View::alone(ClusterId(7), b.clone()).next(&[], Some(&older), &[]);
            let admitted = view.next(&[], Some(a.node.me()), &[]);
            let out = a.hear(&b, shows(&admitted));
            assert!(out.contains(&interface::refused(&b.id, TOO_OLD.to_owned())));
            assert_eq!(a.node.facts().role, Role::Following(b.id.clone()));
        }
    }

    #[test]
    fn adjacent_levels_share_a_view_which_has_the_lowest_of_them() {
        for level in OLDEST_LEVEL..=PROTOCOL_LEVEL + 1 {
            let mut net = Net::new(2);
            net.sims[1] = Net::boot(at_level(1, level));
            net.connect(1, 0, 1);
            net.until(4_000, "it joins", |net| net.serving(&[0, 1]));
            let lowest = level.min(PROTOCOL_LEVEL);
            let view = net.sims[0].node.view();
            assert!(view.has_level(lowest) && !view.has_level(lowest + 1));
        }
    }

    /// The nodes also pass these members on, as the known nodes of their hellos.
    #[test]
    fn nodes_that_remember_older_members_form_their_cluster_again() {
        let mut net = Net::cluster(3);
        let cluster = net.sims[0].node.view().cluster;
        (0..3).for_each(|place| net.kill(place));
        for place in 0..3 {
            let mut record = net.sims[place].memory.clone();
            record.known = (0..3).map(|known| at_level(known, 0)).collect();
            net.restart(place, 2);
            net.sims[place].node = net.sims[place].node.clone().with_memory(&record);
        }
        net.until(8_000, "all are back", |net| net.serving(&[0, 1, 2]));
        let view = net.sims[0].node.view();
        assert_eq!(view.cluster, cluster);
        assert!(view.members.iter().all(Member::is_supported));
    }

    #[test]
    fn a_view_with_an_older_member_still_evicts_this_node() {
        let mut node = Net::cluster(2).sims[0].node.clone();
        let ([.., older], asked) = (older_members(), node.view().epoch);
        let view = node.view().next(&[member(0, 1).id], Some(&older), &[]);
        let (from, msg) = (member(1, 1).id, Msg::ViewIs { view, asked });
        let out = step(&mut node, Input::Message { from, msg });
        assert!(out.contains(&Effect::Rejoin(member(0, 2))), "{out:?}");
    }
}
