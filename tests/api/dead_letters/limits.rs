//! A dead letter keeps the place of its work in the limits.

use statekeeper::TIMERS_MAX;

use super::*;

#[tokio::test]
#[ignore = "slow"]
async fn failed_sends_fill_the_outbox_but_leave_room_for_events_and_rows() -> Res {
    let (node, outside) = solo(Database::Fails).await?;
    let ann = node.actor::<Shop>("ann").timeout(WAIT_TIMEOUT);
    let large = || send(&"x".repeat(100_000));
    ann.begin(vec![large(); 5]).await?;
    until_letters(&node, 5).await;
    assert_eq!(ann.begin(vec![large()]).await, Err(CallError::Overloaded));
    ann.archive().await?;

    outside.set(Database::Works);
    assert_eq!(node.retry_dead_letters(|_| true).await?, 5);
    shop(&node, "ann").begin(vec![large()]).await?;
    let bob = shop(&node, "bob");
    until("all have arrived", async || {
        bob.lines().await.is_ok_and(|lines| lines.len() == 6)
    })
    .await;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn failed_timers_keep_their_places_and_all_fit_when_they_are_retried() -> Res {
    let (node, outside) = solo(Database::Fails).await?;
    let ann = shop(&node, "ann");
    let mut work = vec![Work::Every(3_600_000)];
    work.extend((1..TIMERS_MAX).map(|number| Work::Timer(number.to_string())));
    ann.begin(work).await?;
    until_letters(&node, TIMERS_MAX - 1).await;
    let error = ann.begin(vec![timer("new")]).await.expect_err("it is full");
    assert!(
        error.to_string().contains("discard its dead letters"),
        "{error}"
    );

    outside.set(Database::Works);
    assert_eq!(node.retry_dead_letters(|_| true).await?, TIMERS_MAX - 1);
    until("all have fired", async || {
        ann.lines()
            .await
            .is_ok_and(|lines| lines.len() == TIMERS_MAX - 1)
    })
    .await;
    Ok(())
}
