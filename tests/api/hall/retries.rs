//! `retry_for` retries until the outcome is known.

use statekeeper::{CallError, Outcome};

use super::*;
use crate::actors::with_short_leases;

#[tokio::test]
async fn all_tries_of_a_call_count_once_and_each_call_counts() -> Res {
    let hall = Hall::default();
    let node = solo(hall.clone()).await?;
    let short_timeout = opera(&node).timeout(MOMENT);
    let open_late = async {
        hall.gate.has(1).await;
        // Once a later call has timed out, the first attempt has, too.
        let plain = node.actor::<Hall>("opera").timeout(10 * MOMENT);
        assert!(plain.call(Call::Show).await.is_err());
        hall.gate.open();
    };
    tokio::join!(short_timeout.call(Call::Stall), open_late).0?;
    short_timeout.call(Call::Stall).await?;
    assert_eq!(opera(&node).call(Call::Show).await?.notes.len(), 2);
    Ok(())
}

#[tokio::test]
async fn when_the_tries_end_the_error_tells_the_outcome_of_all() -> Res {
    let hall = Hall::default();
    let node = solo(hall.clone()).await?;
    let brief = opera(&node).timeout(HOUR).retry_for(MOMENT);
    let error = timeout(WAIT_TIMEOUT, brief.call(Call::Stall))
        .await?
        .expect_err("it stalls");
    assert_eq!(
        (error.outcome(), error.http_status()),
        (Outcome::Unknown, 504)
    );
    hall.gate.open();

    let long_retry = opera(&node).retry_for(HOUR);
    let error = timeout(WAIT_TIMEOUT, long_retry.call(Call::Fail))
        .await?
        .expect_err("it fails");
    assert_eq!(
        (error.outcome(), error.http_status()),
        (Outcome::NotDone, 500)
    );
    let error = long_retry
        .call(|_: ReplyTo<bool>| Call::Show(ReplyTo::NOBODY))
        .await
        .expect_err("the type is wrong");
    assert_eq!(error.outcome(), Outcome::Done);

    node.leave().await?;
    let error = timeout(WAIT_TIMEOUT, long_retry.call(Call::Show))
        .await?
        .expect_err("the node has left");
    assert_eq!((error.http_status(), error), (503, CallError::Leaving));
    Ok(())
}

#[tokio::test]
#[ignore = "needs a responsive machine"]
async fn a_call_waits_until_its_node_has_a_majority_again() -> Res {
    let cluster = Hall::default().cluster(with_short_leases).await?;
    let node = cluster.node(1);
    cluster.cut(1, 0);
    cluster.cut(1, 2);
    let plain = node.actor::<Hall>("opera");
    until("the node refuses calls", async || {
        matches!(plain.call(Call::Show).await, Err(CallError::Suspended(_)))
    })
    .await;
    let hall = opera(&node);
    let (taken, ()) = tokio::join!(take(&hall, &[1]), async { cluster.heal() });
    assert_eq!(taken, Ok(1));
    Ok(())
}

#[tokio::test]
async fn a_try_that_was_dropped_may_have_counted() -> Res {
    let hall = Hall::default();
    let node = solo(hall.clone()).await?;
    let order = node.actor::<Hall>("opera").with_id(7);
    tokio::select! {
        _ = order.call(Call::Stall) => unreachable!("it stalls"),
        () = hall.gate.has(1) => hall.gate.open(),
    }
    node.leave().await?;
    assert_eq!(order.call(Call::Stall).await, Err(CallError::Lost));
    Ok(())
}
