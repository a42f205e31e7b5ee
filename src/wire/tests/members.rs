//! The messages of the membership that the golden files record.

use super::super::*;
use super::recorded::{check_all_variants, check_codec};
use super::samples::{id, member, progress, restored_view, somewhere, store_info, view};
use crate::protocol::agreement::{self, Ballot};
use crate::protocol::membership::{Hello, JoinRefusal, Role};
use crate::protocol::restore_mode::{LatestRestore, RestoreEnd};
use crate::protocol::types::{Millis, NodeName, ViewId};
use crate::protocol::view::View;

#[test]
fn the_messages_of_the_membership_are_read_and_written_as_recorded() {
    let (epoch, node) = (Epoch(300), id("a@h"));
    let ballot = Ballot {
        round: 5,
        node: node.clone(),
    };
    let agree = |step| membership::Msg::Agree {
        epoch,
        dead: vec![id("b@h")],
        handed_over: vec![id("c@h")],
        step,
    };
    let hello = |role, view: Option<View>| {
        membership::Msg::Hello(Box::new(Hello {
            serial: 5,
            role,
            latest: view.as_ref().map(|view| ViewId {
                epoch,
                cluster: view.cluster,
            }),
            refuses: view.as_ref().map(|_| epoch),
            listed: None,
            store: None,
            unawaited: Vec::new(),
            view,
            leads: true,
            invites: 7,
            seen: vec![(id("b@h"), 8)],
            known: vec![member("b@h")],
            forgotten: vec![id("c@h")],
            wants: vec![NodeName::new("d@h")],
        }))
    };
    let mut lists = hello(Role::Looking, None);
    if let membership::Msg::Hello(hello) = &mut lists {
        hello.listed = Some(vec![NodeName::new("e@h")]);
    }
    let mut shows = hello(Role::Looking, None);
    if let membership::Msg::Hello(hello) = &mut shows {
        (hello.store, hello.unawaited) = (Some(Box::new(store_info())), vec![id("b@h")]);
    }
    let mut has_lost = shows.clone();
    if let membership::Msg::Hello(hello) = &mut has_lost {
        let mut store_info = store_info();
        store_info.summary.manifest.losses = vec![(Epoch(4), vec![id("d@h"), id("e@h")])];
        hello.store = Some(Box::new(store_info));
    }
    let since = Epoch(2);
    let mut restores = shows.clone();
    if let membership::Msg::Hello(hello) = &mut restores {
        let mut store_info = store_info();
        store_info.summary.manifest.restore = Some(LatestRestore::new(since));
        hello.store = Some(Box::new(store_info));
    }
    let with_restore = |end| {
        let mut view = view();
        let taken = Some((Epoch(3), 70_000));
        view.record_restore(Some(LatestRestore { since, taken, end }));
        membership::Msg::ViewIs { view, asked: epoch }
    };
    let accepted = Some((ballot.clone(), view()));
    let sent = Millis(70_000);
    let pong = membership::Pong { epoch, sent };
    let ping_with = |progress| membership::Msg::Ping {
        epoch,
        sent,
        unheard: Vec::new(),
        pong: None,
        can_wait: false,
        disk: Some(Box::new(progress)),
        load: None,
    };
    let mut draining = progress();
    (draining.is_stopping, draining.drain_phase) = (true, 3);
    let samples = [
        (
            "Ping",
            membership::Msg::Ping {
                epoch,
                sent: Millis(70_000),
                unheard: vec![id("b@h")],
                pong: Some(pong),
                can_wait: true,
                disk: None,
                load: None,
            },
        ),
        ("Ping: disk", ping_with(progress())),
        ("Ping: in a wave", ping_with(draining)),
        ("Greeting: a folder with a loss", has_lost),
        ("Pong", membership::Msg::Pong(pong)),
        (
            "Agree: prepare",
            agree(agreement::Msg::Prepare {
                ballot: ballot.clone(),
                out: vec![id("b@h")],
            }),
        ),
        (
            "Agree: promise",
            agree(agreement::Msg::Promise {
                ballot: ballot.clone(),
                accepted,
            }),
        ),
        (
            "Agree: accept",
            agree(agreement::Msg::Accept {
                ballot: ballot.clone(),
                view: view(),
            }),
        ),
        (
            "Agree: accepted",
            agree(agreement::Msg::Accepted { ballot }),
        ),
        (
            "ViewIs",
            membership::Msg::ViewIs {
                view: view(),
                asked: Epoch(3),
            },
        ),
        (
            "ViewIs: sites",
            membership::Msg::ViewIs {
                view: View::alone(ClusterId(1), somewhere("a@h")),
                asked: Epoch(0),
            },
        ),
        (
            "ViewIs: folders",
            membership::Msg::ViewIs {
                view: restored_view().waiting(),
                asked: Epoch(0),
            },
        ),
        ("ViewWanted", membership::Msg::ViewWanted { epoch }),
        ("Greeting: looks", hello(Role::Looking, None)),
        ("Greeting: follows", hello(Role::Following(node), None)),
        ("Greeting: member", hello(Role::Member, Some(view()))),
        ("Greeting: lists", lists),
        ("Greeting: folder", shows),
        (
            "Join",
            membership::Msg::Join {
                member: member("a@h"),
                met: vec![id("b@h")],
            },
        ),
        (
            "Refused: name in use",
            membership::Msg::Refused(JoinRefusal::NameInUse),
        ),
        (
            "Refused: evicted",
            membership::Msg::Refused(JoinRefusal::Evicted { known: 1 << 40 }),
        ),
        ("LossAccepted", membership::Msg::LossAccepted { epoch }),
        ("Recover", membership::Msg::Recover),
        ("ViewIs: restore mode", with_restore(None)),
        (
            "ViewIs: restore finished",
            with_restore(Some(RestoreEnd::Finished)),
        ),
        (
            "ViewIs: restore aborted",
            with_restore(Some(RestoreEnd::Aborted)),
        ),
        ("Greeting: a store in restore mode", restores),
        (
            "Farewell",
            membership::Msg::Farewell {
                epoch,
                handed_over: true,
                for_good: false,
            },
        ),
        (
            "NotKnown",
            membership::Msg::NotKnown(NotKnown { kind: 99, token: 9 }),
        ),
    ];
    check_codec("members", &samples);
    check_all_variants(&samples);
}
