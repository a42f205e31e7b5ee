//! Typed refusals: a handler that refuses changes nothing.

use statekeeper::Outcome;

use super::*;

#[tokio::test]
async fn a_refusal_takes_back_state_timers_and_casts() -> Res {
    let node = solo(Hall::default()).await?;
    let hall = opera(&node);
    assert_eq!(take(&hall, &[1]).await, Ok(1));
    assert_eq!(take(&hall, &[2, 1]).await, Err(Refusal::Taken(1)));
    assert_eq!(take(&hall, &[3]).await, Ok(2));
    assert_eq!(timer_names(&hall).await?, ["1", "3"]);
    let reported = notes(&node.actor::<Hall>("office"), 2).await?;
    assert!(reported.iter().all(|(seat, _)| seat != "2"), "{reported:?}");
    Ok(())
}

#[tokio::test]
async fn a_refused_first_call_creates_no_actor() -> Res {
    let node = solo(Hall::default()).await?;
    for n in 0..20 {
        let hall = node.actor::<Hall>(&format!("guess {n}"));
        assert_eq!(hall.call(Call::Taken).await?, Err(Refusal::Empty));
        assert_eq!(
            take(&hall.with_id(n), &[4, 4]).await,
            Err(Refusal::Taken(4))
        );
    }
    assert_eq!(node.actor::<Hall>("asked for timers").timers().await?, []);
    assert_eq!(node.keys::<Hall>().try_next().await?, None);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_retry_hears_the_same_refusal_and_never_that_it_was_carried_out() -> Res {
    let cluster = Hall::default().cluster(steady).await?;
    let ask = async |node| {
        opera(&cluster.node(node))
            .with_id("asked")
            .call(Call::Taken)
            .await
    };
    assert_eq!(ask(1).await?, Err(Refusal::Empty));
    cluster.kill(0).await;
    let hall = opera(&cluster.node(1));
    assert_eq!(take(&hall, &[1]).await, Ok(1));
    assert_eq!(ask(2).await?, Err(Refusal::Empty));
    for _ in 0..400 {
        hall.call(Call::Show).await?;
    }
    assert_eq!(
        ask(2).await.map_err(|it| it.outcome()),
        Err(Outcome::NotDone)
    );
    Ok(())
}

#[tokio::test]
async fn a_refusal_that_the_client_cannot_read_was_not_carried_out() -> Res {
    let node = solo(Hall::default()).await?;
    let older = |_: ReplyTo<Result<usize, bool>>| Call::Taken(ReplyTo::NOBODY);
    let error = opera(&node).call(older).await.expect_err("it is no flag");
    assert_eq!(error.outcome(), Outcome::NotDone);
    Ok(())
}
