//! Emitting, paging, following and retention on one node.

use super::*;

#[tokio::test]
async fn a_call_that_does_not_succeed_leaves_no_event_and_no_gap() -> Res {
    let (_node, room) = solo::<ALL>().await?;
    let mut lines = room.events().stream(Position::START);
    assert_eq!(room.events().last(10).await?.end, Position::START);
    assert_eq!(room.state().await?, None, "a read creates no actor");
    say(&room, 1).await?;
    assert_eq!(room.call(Call::SayAndRefuse).await?, Err(()));
    assert!(room.call(Call::SayAndFail).await.is_err());
    assert!(room.call(Call::SayAndPanic).await.is_err());
    for (events, len, advice) in [
        (1, EVENT_BYTES_MAX, "split it"),
        (5, 250_000, "a later call"),
    ] {
        let error = room
            .call(|to| Call::Say(events, len, to))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
    let once = room.clone().with_id("again");
    assert_eq!((say(&once, 1).await?, say(&once, 1).await?), (2, 2));
    assert_has(&room.events().last(10).await?, 1..=2);
    expect(&mut lines, 1..=2).await.map(drop)
}

#[tokio::test]
async fn a_read_neither_waits_for_a_running_handler_nor_sees_its_events() -> Res {
    let (node, room) = solo::<ALL>().await?;
    say(&room, 3).await?;
    room.cast(Call::SayAndHang(ReplyTo::NOBODY))?;
    until("the handler runs", async || {
        !node.slow_handlers().is_empty()
    })
    .await;
    assert_has(&room.events().last(10).await?, 1..=3);
    Ok(())
}

#[tokio::test]
async fn pages_cover_the_history_forwards_and_backwards() -> Res {
    let (node, room) = solo::<ALL>().await?;
    let events = room.events();
    // At first the pages are in the outbox, and then they are records.
    say(&room, 1_000).await?;
    for limit in [333, 7, 70] {
        let mut page = events.after(Position::START, 0).await?;
        for first in (1..=1_000).step_by(limit) {
            page = events.after(page.end, limit).await?;
            assert_has(&page, first..=(first + limit as u64 - 1).min(1_000));
        }
        assert_eq!(events.after(page.end, limit).await?.events, []);
        page = events.last(0).await?;
        for last in (1..=1_000_u64).rev().collect::<Vec<_>>().chunks(limit) {
            page = events.until(page.start, limit).await?;
            assert_has(&page, last[last.len() - 1]..=last[0]);
        }
        assert_eq!(page.start, Position::START);
        has_pages(&node, 14..=15).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_history_outgrows_the_limit_of_a_state_and_a_slow_reader_catches_up() -> Res {
    let (node, room) = solo::<ALL>().await?;
    let [mut fast, mut slow] = [(); 2].map(|()| room.events().stream(Position::START));
    for number in 1..=40 {
        room.call(|to| Call::Say(1, 250_000, to)).await?;
        expect(&mut fast, number..=number).await?;
    }
    expect(&mut slow, 1..=40).await?;
    say(&room, 1).await?;
    expect(&mut slow, 41..=41).await?;
    let page = room.events().after(Position::START, usize::MAX).await?;
    assert!((16..=18).contains(&page.events.len()), "a page is bounded");
    until("the memory budget counts the events", async || {
        node.vitals().memory_stored >= 40 * 250_000
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn retention_deletes_old_pages_and_tells_the_reader_where_to_resume() -> Res {
    let (node, room) = solo::<THOUSAND>().await?;
    say(&room, 10).await?;
    let early = room.events().last(0).await?.end;
    say(&room, 4_990).await?;
    let error = next_error(&mut room.events().stream(early)).await?;
    assert_eq!(room.events().after(early, 1).await, Err(error.clone()));
    let HistoryError::Dropped { resume } = error else {
        return Err(error.into());
    };
    assert!((3_850..=4_000).contains(&resume.number()), "{resume}");
    expect(
        &mut room.events().stream(resume),
        resume.number() + 1..=5_000,
    )
    .await?;
    assert_has(
        &room.events().last(9_999).await?,
        resume.number() + 1..=5_000,
    );
    has_pages(&node, 13..=17).await;
    Ok(())
}

#[tokio::test]
async fn a_deletion_removes_all_pages_and_no_position_means_a_later_event() -> Res {
    let (node, room) = solo::<ALL>().await?;
    for is_by_handler in [true, false] {
        say(&room, 2_000).await?;
        let mut lines = room.events().stream(Position::START);
        let early = expect(&mut lines, 1..=5).await?;
        expect(&mut lines, 6..=2_000).await?;
        match is_by_handler {
            true => room.call(Call::SayAndDelete).await?,
            false => assert!(room.delete().await?),
        }
        assert_eq!(next_error(&mut lines).await?, HistoryError::Diverged);
        has_pages(&node, 0..=0).await;
        say(&room, 10).await?;
        let events = room.events();
        assert_eq!(events.after(early, 1).await, Err(HistoryError::Diverged));
        assert_eq!(events.until(early, 1).await, Err(HistoryError::Diverged));
        room.delete().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_position_of_a_deleted_actor_has_diverged_whatever_its_successor_has_dropped() -> Res {
    let (node, room) = solo::<THOUSAND>().await?;
    let mut positions = Vec::new();
    for _ in 0..2 {
        room.delete().await?;
        say(&room, 5).await?;
        positions.push(room.events().last(1).await?.end);
    }
    say(&room, 2_000).await?;
    let (restored, there) = solo::<THOUSAND>().await?;
    restored.import(export(&node).await?.as_bytes()).await?;
    let (deleted, dropped) = (positions[0], positions[1]);
    for events in [room.events(), there.events()] {
        assert_eq!(events.after(deleted, 1).await, Err(HistoryError::Diverged));
        assert_eq!(events.until(deleted, 1).await, Err(HistoryError::Diverged));
        let error = next_error(&mut events.stream(deleted)).await?;
        assert_eq!(error, HistoryError::Diverged);
        let error = next_error(&mut events.stream(dropped)).await?;
        assert!(matches!(error, HistoryError::Dropped { .. }), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn an_earlier_release_stops_at_an_event_of_a_later_version() -> Res {
    let (old, room) = solo::<ALL>().await?;
    say(&room, 2).await?;
    let (new, upgraded) = solo::<LATER_RELEASE>().await?;
    new.import(export(&old).await?.as_bytes()).await?;
    say(&upgraded, 1).await?;
    assert_has(&upgraded.events().last(9).await?, 1..=3);

    let as_before = super::room::<ALL>(&new).events();
    let page = as_before.after(Position::START, 9).await?;
    assert_has(&page, 1..=2);
    let error = next_error(&mut as_before.stream(page.end)).await?;
    assert!(error.to_string().contains("upgrade this node"), "{error}");
    assert!(matches!(error, HistoryError::Unreadable { position, .. } if position.number() == 3));
    Ok(())
}

#[tokio::test]
async fn a_bad_key_is_an_error_and_a_stream_ends_with_its_node() -> Res {
    let (node, room) = solo::<ALL>().await?;
    let bad = node.actor::<Room>("a\nb").events();
    let error = next_error(&mut bad.stream(Position::START)).await?;
    assert!(matches!(error, HistoryError::Call(CallError::Key(_))));
    assert_eq!(bad.last(1).await, Err(error));
    let mut lines = room.events().stream(Position::START);
    node.leave().await?;
    assert_eq!(lines.next().await, None);
    assert_eq!(room.events().stream(Position::START).next().await, None);
    Ok(())
}
