//! Tests actors that fail, crash or are stopped.

use super::*;

#[tokio::test]
async fn a_panic_ends_one_actor_and_no_other() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let (bad, _good) = (bench.actor("bad"), bench.actor("good"));
        let _replies = [
            bench.call("bad", 0),
            bench.call("good", 2),
            bench.call("good", 3),
        ];
        let heard = bench.hears_of(4).await;
        assert_eq!(heard, ["bad ended", "bad failed", "good 2", "good 5"]);
        // Later calls are for the next activation. The shard keeps the call that it tried to queue,
        // and receives the client's call.
        assert!(!bad.queue(request(4)));
        let _late = bench.call("bad", 7);
        assert_eq!(bench.hears().await, "bad was asked 7");
    }
}

#[tokio::test]
async fn one_that_is_killed_while_it_waits_gives_its_call_back() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let actor = bench.actor("slow");
        let _reply = bench.call("slow", -10);
        actor.kill();
        let heard = bench.hears_of(2).await;
        assert_eq!(heard, ["slow ended", "slow was asked -10"]);
        // A second kill changes nothing: the shard is notified of the exit only once.
        actor.kill();
        let _other = bench.actor("other");
        let _reply = bench.call("other", 1);
        assert_eq!(bench.hears().await, "other 1");
    }
}

#[tokio::test]
async fn one_that_is_killed_drops_a_direct_call_for_which_nobody_waits() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let actor = bench.actor("slow");
        drop(bench.call("slow", -10));
        actor.kill();
        // A call that is given back reaches the shard before the exit.
        assert_eq!(bench.hears().await, "slow ended");
    }
}

#[tokio::test]
async fn an_actor_that_its_shard_stops_reports_nothing() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let (actor, _other) = (bench.actor("gone"), bench.actor("other"));
        let _first = bench.call("gone", 1);
        assert_eq!(bench.hears().await, "gone 1");
        actor.stop();
        give(&actor, request(2));
        let _reply = bench.call("other", 1);
        assert_eq!(bench.hears().await, "other 1");
    }
}

#[tokio::test]
async fn where_the_shard_has_ended_nobody_waits() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let _actor = bench.actor("one");
        bench.shard.inbox.close();
        let Ok(CallReply::Later(wait)) = bench.call("one", 1) else {
            unreachable!("its actor is there");
        };
        assert!(wait.answer().await.is_none());
        assert!(matches!(
            bench.call("nobody", 1),
            Err(CallRejection::Closed)
        ));
        assert_eq!(bench.shard.load.clients(), 0);
    }
}

/// When the shard ends, a suspended handler is dropped, and its client learns that no answer will
/// come.
#[tokio::test]
async fn nobody_goes_on_where_the_shard_has_ended() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let _actor = bench.actor("slow");
        let Ok(CallReply::FromHandler(wait)) = bench.call("slow", -10) else {
            unreachable!("it waits for a permit");
        };
        bench.shard.close();
        assert!(wait.answer().await.is_none());
        bench.permits.add_permits(1);
        let is_unused = || bench.permits.available_permits() == 1;
        until("the handler is dropped without the permit", is_unused).await;
    }
}

#[tokio::test]
async fn a_ractor_actor_ends_with_its_actor() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        bench.actor("stopped").stop();
        bench.actor("killed").kill();
        bench.actor("crashed");
        drop(bench.call("crashed", 0));
        let heard = bench.hears_of(3).await;
        assert_eq!(heard, ["crashed ended", "crashed failed", "killed ended"]);
        let left = || bench.supervisor.get_children().is_empty();
        until("own actors have ended", left).await;
    }
}

/// The last holder of an actor drops the user's state, and this may be any task.
#[tokio::test]
async fn a_destructor_that_panics_harms_nobody() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let hosted = Hosted::new(PanicsOnDrop, is_shared);
        let actor = bench.actor_from(&hosted, "one", (Blob::EMPTY, 0));
        give(&actor, request(5));
        assert_eq!(bench.hears().await, "one gave 5");
        assert!(bench.shard.residents.remove(actor.instance()).is_some());
        drop(actor);
        all_dropped().await;
    }
}

/// The supervisor backs off only after a failed start.
#[tokio::test]
async fn only_an_actor_whose_init_panics_counts_as_failed_to_start() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let hosted = Hosted::new(PanicsInInit, is_shared);
        for (actor, failed_to_start) in [
            (bench.actor_from(&hosted, "one", (Blob::EMPTY, 0)), true),
            (bench.actor("one"), false),
        ] {
            give(&actor, request(0));
            assert_eq!(bench.hears_of(2).await, ["one ended", "one gave failed"]);
            assert_eq!(actor.instance().failed_to_start(), failed_to_start);
        }
    }
}

/// A duplicate of a call may arrive late, for example because its node sent it twice, or
/// retransmitted it to the actor's new owner.
#[tokio::test]
async fn a_late_duplicate_of_a_failed_call_does_not_run() {
    for is_shared in SHARING_MODES {
        let bench = Bench::new(is_shared).await;
        let with_id = |id, number| Request {
            id: Some(RequestId(id)),
            ..request(number)
        };
        // Each round has the version, the number of the call, and whether 0 no longer panics.
        let mut data = Blob::EMPTY;
        let mut came_to = Vec::new();
        for (ver, number, fixed) in [(0, 0, false), (1, 0, true), (1, 5, true), (2, 0, true)] {
            bench.is_fixed.store(fixed, Relaxed);
            let actor = bench.actor_from(&*bench.sums, "one", (data.clone(), ver));
            give(&actor, with_id(number as u128, number));
            let ToShard::Ran { ran, .. } = bench.hears_item().await else {
                unreachable!("it was given a call");
            };
            came_to.push(outcome(&ran));
            if let Ran::Done {
                data: Some(now), ..
            } = ran
            {
                assert!(now.len() < 9_999, "the report is remembered at full length");
                data = now;
            }
            if !fixed {
                assert_eq!(bench.hears().await, "one ended");
            }
            bench.shard.residents.remove(actor.instance());
            actor.stop();
        }
        assert_eq!(came_to, ["failed", "failed", "5", "failed"]);
    }
}

/// A later release has serialized the call, and this release does not know it.
#[tokio::test]
async fn a_timer_that_cannot_be_read_here_stays() {
    let bench = Bench::new(true).await;
    let snapshot = |call: &[u8; 1]| {
        let timer = StoredTimer::new(5, 5, Blob::from(call));
        backup(SnapshotContent::Timed(timer, Raw(&[7])), &[])
    };
    let instance = Instance::new(Key::new(ActorKind(1), "one"), Epoch(1), 0);
    for (written, ends) in [(&[0xc1], false), (&[3], true)] {
        let hosting = Arc::new(Hosting::new(Sums {
            permits: Arc::new(Semaphore::new(0)),
            is_fixed: Arc::default(),
        }));
        let mut actor = ActiveActor::new(hosting, snapshot(written), 1);
        let mut fire = async |now| {
            let request = requests::timer(now, now);
            let served = actor.serve::<Sums>(&instance, &bench.shard.this_node, &request, &drop);
            match served.await.ran {
                Ran::Done { data, .. } => data,
                Ran::Unchanged { .. } | Ran::Unknown => unreachable!("it is no retry"),
            }
        };
        assert_eq!(fire(4).await, None);
        let data = fire(5).await;
        assert_eq!(data.map(|data| due(&data)), ends.then_some(None));
    }
}
