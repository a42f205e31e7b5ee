//! Regression tests for bugs that the simulation found. Each is an explicit scenario, since any
//! change of the simulation changes the run of every seed.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::engine::Ran;
use statekeeper_protocol::shard::{
    Backup, Cast, Effect, Input, Leased, OpenLinks, Settings, Shard, ShardFrame, StateChange,
    TimerChange, requests,
};
use statekeeper_protocol::timer::StoredTimer;
use statekeeper_protocol::types::{ClusterId, Key, Member, NodeId};
use statekeeper_protocol::view::View;

use super::calls::key;
use super::network::Page;

/// The only other member begins to leave while a handler runs. The owner has a lease, but no keeper
/// for the change.
#[test]
fn a_cast_waits_while_its_actor_has_no_keeper() {
    let [owner, leaver] = ["a@h", "b@h"].map(member);
    let mut both = View::alone(ClusterId(1), owner.clone());
    both.members.push(leaver.clone());
    let (gen_, view) = (both.epoch, both.next(&[], None, &[leaver.id]));
    let lease = Leased::of(&view, true);
    let mut shard = Shard::new(owner.id, both, Settings::default());
    let key = key_at_home(&shard);
    let request = requests::plain(Blob::EMPTY);
    let ran = Ran::Done {
        reply: Blob::EMPTY,
        data: Some(Blob::from(b"state")),
    };
    let casts = vec![Cast {
        key: key.clone(),
        request,
    }];
    for input in [
        call(&key),
        Input::Install {
            view,
            left: Vec::new(),
        },
        Input::Ran {
            key: key.clone(),
            gen_,
            ran,
            direct: None,
        },
        Input::Casts {
            key,
            gen_,
            ver: 1,
            casts,
        },
    ] {
        shard.handle(lease, input);
        assert!(!has_cast(&mut shard), "the change has no backup");
    }
}

/// The owner of an actor with a timer dies with a call. The home retries that call at another node,
/// and its client times out meanwhile.
#[test]
fn a_timer_fires_after_a_request_on_probation_at_its_actor_was_abandoned() {
    let [a, b, c] = ["a@h", "b@h", "c@h"].map(member);
    let mut all = View::alone(ClusterId(1), a.clone());
    all.members.extend([b.clone(), c.clone()]);
    let [mut home, mut other, mut owner] =
        [a.id, b.id, c.id].map(|id| (Shard::new(id.clone(), all.clone(), Settings::default()), id));
    let (key, gen_) = (key_at_home(&home.0), all.epoch);
    owner.0.handle(Leased::NO, call(&key));
    exchange(&mut owner, &mut home);
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let timer = vec![TimerChange::Set(StoredTimer::new(
        5_000,
        5_000,
        Blob::EMPTY,
    ))];
    let data = backup.write(
        &requests::plain(Blob::EMPTY),
        b"",
        StateChange::State(Blob::EMPTY),
        timer,
        || 0,
    );
    let ran = Ran::Done {
        reply: Blob::EMPTY,
        data: data.expect("it fits"),
    };
    owner.0.handle(
        Leased::NO,
        Input::Ran {
            key: key.clone(),
            gen_,
            ran,
            direct: None,
        },
    );
    exchange(&mut owner, &mut home);

    home.0.handle(Leased::NO, call(&key));
    let view = all.next(&[owner.1], None, &[]);
    for (shard, _) in [&mut home, &mut other] {
        shard.handle(
            Leased::NO,
            Input::Install {
                view: view.clone(),
                left: Vec::new(),
            },
        );
        shard.handle(Leased::NO, Input::Repair);
    }
    exchange(&mut home, &mut other);
    let (mut home, _) = home;
    home.handle(Leased::NO, Input::Synced(view.epoch));
    assert!(home.engine().is_complete() && home.engine().has_requests_on_probation());
    home.handle(Leased::NO, Input::Cancel { token: 0, key });
    for now_ms in [0, 5_000] {
        home.handle(Leased::NO, Input::Tick { now_ms });
    }
    assert!(has_cast(&mut home), "the timer does not fire");
}

fn member(name: &str) -> Member {
    Member::new(NodeId::new(name, 1), "h:1")
}

fn key_at_home(shard: &Shard) -> Key {
    let key = (0..100)
        .map(key)
        .find(|key| shard.engine().has_authority(key));
    key.expect("each member is the home of many keys")
}

fn call(key: &Key) -> Input {
    Input::Call {
        token: 0,
        key: key.clone(),
        request: requests::plain(Blob::EMPTY),
        is_inside: false,
    }
}

/// Takes the effects of a shard, and returns whether one of them is a cast.
fn has_cast(shard: &mut Shard) -> bool {
    std::iter::from_fn(|| shard.next_effect()).any(|effect| matches!(effect, Effect::Cast(_)))
}

/// Delivers all frames between two shards, which have none for a third.
fn exchange(one: &mut (Shard, NodeId), other: &mut (Shard, NodeId)) {
    let deliver = |(sender, from): &mut (Shard, NodeId), to: &mut Shard| {
        let mut page = Page::default();
        let (_, head) = sender.next_frame(&mut OpenLinks, &mut page)?;
        let frame = ShardFrame {
            from,
            cluster: ClusterId(1),
            head,
            messages: page.read(),
        };
        to.receive_frame(Leased::NO, frame).ok()
    };
    while deliver(one, &mut other.0)
        .or(deliver(other, &mut one.0))
        .is_some()
    {}
}
