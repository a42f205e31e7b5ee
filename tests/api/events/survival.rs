//! Events through kills, rolling restarts, partitions, power losses and full memory.

use super::*;
use crate::actors::{cluster, power_cycle, steady, stop_all, with_short_leases};

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn readers_get_each_event_once_through_kills_a_partition_and_a_rolling_restart() -> Res {
    let cluster = cluster(4, &Room::<ALL>, with_short_leases).await?;
    say(&room::<ALL>(&cluster.node(0)), 1).await?;
    let room = room::<ALL>(&cluster.node(3));
    let mut readers = [(); 20].map(|()| room.events().stream(Position::START));
    let has_ended = std::cell::Cell::new(false);
    let faults = async {
        for (node, is_graceful) in [(0, false), (1, false), (0, true), (1, true), (2, true)] {
            if is_graceful {
                cluster.node(node).leave().await?;
            }
            cluster.restart(node).await?;
            cluster.ready().await?;
        }
        (0..3).for_each(|other| cluster.cut(3, other));
        let first = cluster.node(0);
        first.wait_for(|view| view.members.len() == 3).await;
        say(&super::room::<ALL>(&first), 500).await?;
        cluster.heal();
        cluster.ready().await?;
        has_ended.set(true);
        Ok(())
    };
    let talk = async {
        let mut read = 0;
        loop {
            let is_last = has_ended.get();
            // A call may fail if two nodes are lost under it, or if this node is evicted.
            let last = say(&room, 10).await.unwrap_or(read);
            for lines in readers.iter_mut().filter(|_| last > read) {
                expect(lines, read + 1..=last).await?;
            }
            if is_last && last > read {
                return Res::Ok(last);
            }
            read = last;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let ((), last) = tokio::try_join!(faults, talk)?;
    let mut all = super::room::<ALL>(&cluster.node(1))
        .events()
        .stream(Position::START);
    expect(&mut all, 1..=last).await.map(drop)
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn the_readers_of_a_node_share_each_fetch() -> Res {
    let cluster = cluster(3, &Room::<ALL>, with_short_leases).await?;
    let (owner, node) = (room::<ALL>(&cluster.node(0)), cluster.node(1));
    say(&owner, 1).await?;
    let mut readers = [(); 500].map(|()| room::<ALL>(&node).events().stream(Position::START));
    say(&owner, 50).await?;
    expect(&mut readers[0], 1..=51).await?;
    // The other readers need no other node now.
    for other in [0, 2] {
        cluster.cut(1, other);
    }
    for lines in &mut readers[1..] {
        expect(lines, 1..=51).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_power_loss_keeps_what_a_durable_reader_saw_and_tells_the_others() -> Res {
    let cluster = cluster(3, &Room::<ALL>, |it| steady(it).disk().write_behind()).await?;
    let room = || room::<ALL>(&cluster.node(0));
    let mut has_diverged = false;
    // The last events must be lost, which the disks may prevent by chance.
    while !has_diverged {
        say(&room(), 1_000).await?;
        let durable = room().durable().events().last(0).await?.end;
        say(&room(), 1).await?;
        let seen = room().events().last(1).await?;
        power_cycle(&cluster).await?;
        has_diverged = room().state().await? == Some(durable.number());
        let last = say(&room(), 5).await?;
        expect(&mut room().events().stream(Position::START), 1..=last).await?;
        expect(
            &mut room().events().stream(durable),
            durable.number() + 1..=last,
        )
        .await?;
        let resumed = room().events().after(seen.end, 1).await;
        assert_eq!(
            resumed.err(),
            has_diverged.then_some(HistoryError::Diverged)
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_history_that_has_filled_the_memory_can_be_read_and_deleted() -> Res {
    let limited = |config| steady(config).memory_max(64 << 20);
    let cluster = cluster(3, &Room::<ALL>, limited).await?;
    let (node, mut last) = (cluster.node(0), 0);
    let has_refused = |node| cluster.node(node).vitals().writes_refused > 0;
    until("the memory is full", async || {
        let room = node.actor::<Room>("kitchen");
        loop {
            match room.call(|to| Call::Say(1, 200_000, to)).await {
                Ok(number) => last = number,
                // If the node of the next page is full first, the pages pile up in the outbox.
                Err(CallError::Overloaded) => return (0..3).any(has_refused),
                Err(error) => return error == CallError::Full,
            }
        }
    })
    .await;
    assert_has(&room::<ALL>(&node).events().last(1).await?, last..=last);
    let absent = actor::<Room>(&node, "hall");
    assert_eq!(absent.events().last(1).await?.end, Position::START);
    room::<ALL>(&node).delete().await?;
    until("the memory is free", async || {
        (0..3).all(|it| cluster.node(it).vitals().memory_stored < 1 << 20)
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_events_of_a_type_that_stays_off_the_disk_do_so_too() -> Res {
    let cluster = cluster(3, &Room::<OFF_DISK>, |it| steady(it).disk()).await?;
    say(&room::<OFF_DISK>(&cluster.node(0)), 500).await?;
    has_pages(&cluster.node(0), 7..=7).await;
    stop_all(&cluster).await?;
    cluster.power_on().await?;
    assert!(!export(&cluster.node(0)).await?.contains("history"));
    Ok(())
}
