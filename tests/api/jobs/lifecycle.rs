//! Jobs on one node: their start, cancellation, retries and limits.

use super::*;

#[tokio::test]
async fn a_job_runs_beside_the_handlers_is_listed_and_keeps_its_actor_active() -> Res {
    let mut config = Config::new("test");
    config.idle = Duration::from_millis(100);
    let (node, outside) = solo(Node::builder(config)).await?;
    let (ann, bob) = (actor(&node, "ann"), actor(&node, "bob"));
    assert_eq!(
        bob.call(|to| Call::StartAndRefuse(wait("never"), to)).await,
        Ok(Err(()))
    );
    start(&ann, wait("done")).await?;
    outside.has(1, 1).await;
    assert!(ann.call(Call::Exists).await?);

    let listed = node.jobs();
    let listed: Vec<String> = listed.iter().map(ToString::to_string).collect();
    assert!(
        listed[0].starts_with("worker 'ann', job 'job' (work): since 2"),
        "{listed:?}"
    );
    assert!(
        listed[0].ends_with(", attempt 1, runs") && listed.len() == 1,
        "{listed:?}"
    );
    // An actor without a job that is called later is passivated, but this one is not.
    bob.call(|to| Call::Log("idle".into(), to)).await?;
    until("bob is passivated", async || node.vitals().awake == 1).await;
    let vitals = node.vitals();
    assert_eq!((vitals.jobs_running, vitals.jobs_highest_attempt), (1, 1));
    assert!(vitals.jobs_oldest_ms > 0);

    outside.is_open.store(true, SeqCst);
    assert_eq!(
        lines_at_end(std::slice::from_ref(&node), "ann").await?,
        ["done"]
    );
    assert_eq!(
        (outside.attempts().len(), node.vitals().jobs_completed),
        (1, 1)
    );
    assert!(!ann.call(Call::Exists).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_is_cancelled_or_deleted_stops_and_no_later_call_arrives() -> Res {
    let (node, outside) = solo(Node::builder("test")).await?;
    for round in 1..=20 {
        let ann = actor(&node, &round.to_string());
        start(&ann, Work::Chatter).await?;
        until("it calls", async || {
            ann.call(Call::Lines).await.is_ok_and(|it| !it.is_empty())
        })
        .await;
        ann.call(|to| Call::Cancel("job".into(), to)).await?;
        outside.has(round, 0).await;
        assert_eq!(
            ann.call(Call::Lines).await?.last().map(String::as_str),
            Some("cancelled")
        );
    }
    let (bob, cy) = (actor(&node, "bob"), actor(&node, "cy"));
    start(&cy, wait("deleted")).await?;
    start(&bob, wait("first")).await?;
    outside.has(22, 2).await;
    bob.call(|to| Call::Cancel("job".into(), to)).await?;
    start(&bob, wait("second")).await?;
    cy.delete().await?;
    outside.has(23, 1).await;
    outside.is_open.store(true, SeqCst);
    assert_eq!(
        lines_at_end(std::slice::from_ref(&node), "bob").await?,
        ["cancelled", "second"]
    );
    assert_eq!(cy.state().await?, None);
    Ok(())
}

#[tokio::test]
async fn errors_and_panics_are_retried_and_then_reported_once() -> Res {
    let (node, outside) = solo(Node::builder("test")).await?;
    let node = [node];
    for (work, reason) in [(Work::Fail, "failed: no service"), (Work::Panic, "a bug")] {
        outside.attempts.lock().unwrap().clear();
        start(&actor(&node[0], reason), work).await?;
        let lines = lines_at_end(&node, reason).await?;
        assert!(lines.len() == 1 && lines[0].contains(reason), "{lines:?}");
        let attempts = outside.attempts();
        assert_eq!(
            attempts,
            [1, 2, 3].map(|number| (attempts[0].0.clone(), number))
        );
    }
    let vitals = node[0].vitals();
    assert_eq!((vitals.job_attempts, vitals.job_errors), (6, 6));
    assert_eq!((vitals.jobs_failed, vitals.jobs_completed), (2, 0));
    Ok(())
}

#[tokio::test]
async fn jobs_are_bounded_for_each_actor_and_each_node() -> Res {
    let (node, outside) = solo(Node::builder("test").jobs_max(7)).await?;
    let ann = actor(&node, "ann");
    let many = Vec::from_iter((0..JOBS_MAX).map(|it| (it.to_string(), wait("done"))));
    assert_eq!(ann.call(|to| Call::Start(many, to)).await, Ok(Ok(())));
    let error = start(&ann, wait("too many")).await.unwrap_err().to_string();
    assert!(error.contains("more than 100 jobs"), "{error}");
    let large = start(&actor(&node, "bob"), wait(&"x".repeat(1 << 20))).await;
    assert!(large.unwrap_err().to_string().contains("the limit is"));

    outside.has(7, 7).await;
    let waits = |it: &statekeeper::JobInfo| it.to_string().ends_with("as many jobs as it may");
    until("the others wait", async || {
        node.jobs().into_iter().filter(waits).count() == 93
    })
    .await;
    assert_eq!(outside.attempts().len(), 7);
    outside.is_open.store(true, SeqCst);
    assert_eq!(lines_at_end(&[node], "ann").await?, ["done"; JOBS_MAX]);
    Ok(())
}
