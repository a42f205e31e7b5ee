//! `follow` answers after each change, until the node leaves.

use futures_util::{FutureExt, StreamExt};
use statekeeper::CallError;

use super::*;

#[tokio::test]
async fn a_stream_follows_an_actor_from_before_its_birth_and_across_a_loss() -> Res {
    let cluster = Hall::default().cluster(steady).await?;
    let hall = |node| actor::<Hall>(&cluster.node(node), "new");
    let mut counts = hall(2).with_id("ignored").follow(Call::Taken);
    assert_eq!(counts.try_next().await?, Some(Err(Refusal::Empty)));
    let mut far = opera(&cluster.node(2)).follow(Call::Taken);
    for seat in 1..5 {
        if seat == 3 {
            cluster.kill(0).await;
        }
        for (hall, counts) in [(hall(1), &mut counts), (opera(&cluster.node(1)), &mut far)] {
            let taken = take(&hall, &[seat]).await;
            while timeout(WAIT_TIMEOUT, counts.try_next())
                .await??
                .ok_or("it has ended")?
                != taken
            {}
        }
    }
    Ok(())
}

#[tokio::test]
async fn streams_end_when_a_leave_begins_also_in_the_middle_of_a_call() -> Res {
    let hall = Hall::default();
    let cluster = hall.cluster(steady).await?;
    let node = cluster.node(0);
    let mut idle = node.actor::<Hall>("quiet").follow(Call::Taken);
    idle.try_next().await?;
    let busy = tokio::spawn(opera(&node).timeout(HOUR).follow(Call::Stall).count());
    hall.gate.has(1).await;
    let mut leave = Box::pin(node.leave());
    assert!((&mut leave).now_or_never().is_none());
    assert_eq!(timeout(WAIT_TIMEOUT, busy).await??, 0);
    timeout(WAIT_TIMEOUT, idle.try_collect::<Vec<_>>()).await??;
    assert!(
        (&mut leave).now_or_never().is_none(),
        "it waits for the handler"
    );
    assert_eq!(opera(&node).follow(Call::Show).count().await, 0);
    hall.gate.open();
    Ok(())
}

#[tokio::test]
async fn an_error_that_will_not_pass_is_the_last_item() -> Res {
    let node = solo(Hall::default()).await?;
    let all = async |key| {
        node.actor::<Hall>(key)
            .follow(Call::Fail)
            .collect::<Vec<_>>()
            .await
    };
    assert!(matches!(
        all("opera").await[..],
        [Err(CallError::Failed(_))]
    ));
    assert!(matches!(all("").await[..], [Err(CallError::Key(_))]));
    Ok(())
}
