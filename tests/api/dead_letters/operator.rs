//! Lists, retries and discards on one node, and what a handler's changes do to a dead letter.

use super::*;

#[tokio::test]
async fn a_failed_timer_and_a_failed_send_are_listed_with_their_errors() -> Res {
    for (database, error) in [
        (Database::Fails, "the database is down"),
        (Database::Panics, "a bug"),
        (Database::Refuses, "refused: closed"),
    ] {
        let (node, _) = solo(database).await?;
        let work = vec![Work::SendIgnoring, timer("once"), send("sent")];
        shop(&node, "ann").begin(work).await?;
        let letters = until_letters(&node, 2).await;
        let [timer, send] = &letters[..] else {
            panic!("{letters:?}");
        };
        assert_eq!((timer.kind, &*timer.key), (DeadLetterKind::Timer, "ann"));
        assert_eq!((&*timer.name, &*timer.method), ("once", "write"));
        assert_eq!((send.kind, &*send.key), (DeadLetterKind::Send, "bob"));
        assert_eq!(send.sender.as_deref(), Some("ann"));
        assert!(
            letters.iter().all(|letter| letter.error.contains(error)),
            "{letters:?}"
        );
        let shown = node.inspect().actor("shop", "ann").await?;
        assert_eq!(shown.dead_letters.len(), 2);
    }
    Ok(())
}

#[tokio::test]
async fn the_commands_choose_by_type_key_method_and_id() -> Res {
    let (node, outside) = solo(Database::Fails).await?;
    let work = vec![timer("a"), timer("b"), send("first"), Work::SendWithResult];
    shop(&node, "ann").begin(work).await?;
    let letters = until_letters(&node, 4).await;
    outside.set(Database::Works);
    shop(&node, "ann").begin(vec![send("second")]).await?;
    until_lines(&node, "bob", &["second"]).await;

    for (line, count) in [("", 4), ("shop --key bob", 1), ("--method write", 3)] {
        let listed = command(&node, &format!("dead-letter list {line}")).await?;
        assert_eq!(listed[1..].len(), count, "{line}: {listed:?}");
    }
    for (line, words) in [
        ("discard", "name a TYPE"),
        ("discard --method write", "name a TYPE"),
        ("discard shop --metod write", "unexpected argument"),
        ("discard shop --id", "a value is required"),
        ("retry till", "no such dead letter"),
        ("list shpo", "no actor type"),
    ] {
        let error = command(&node, &format!("dead-letter {line}"))
            .await
            .expect_err(line);
        assert!(error.contains(words), "{error}");
    }
    let id = &letters
        .iter()
        .find(|letter| letter.name == "a")
        .ok_or("no timer")?
        .id;
    let discard = format!("dead-letter discard --id {id}");
    assert_eq!(command(&node, &discard).await?, ["discarded: 1"]);
    assert!(command(&node, &discard).await.is_err());
    let retried = command(&node, "dead-letter retry shop --method write").await?;
    assert!(
        retried[0].starts_with("retried: 2; a retried send arrives after"),
        "{retried:?}"
    );

    until_lines(&node, "ann", &["b"]).await;
    until_lines(&node, "bob", &["first", "second"]).await;
    assert_eq!(shop(&node, "bob").lines().await?, ["second", "first"]);
    assert_eq!(until_letters(&node, 1).await[0].method, "priced");
    Ok(())
}

#[tokio::test]
async fn setting_cancelling_and_deleting_discard_dead_letters() -> Res {
    let (node, outside) = solo(Database::Fails).await?;
    let ann = shop(&node, "ann");
    ann.begin(vec![timer("a"), timer("b"), timer("c"), send("sent")])
        .await?;
    until_letters(&node, 4).await;
    outside.set(Database::Works);
    ann.begin(vec![timer("a"), Work::CancelTimer("b".to_owned())])
        .await?;
    assert_eq!(letters(&node).await.len(), 2);
    until_lines(&node, "ann", &["a"]).await;
    ann.delete().await?;
    assert_eq!(letters(&node).await, []);
    Ok(())
}

#[tokio::test]
async fn a_handler_cannot_start_a_job_that_its_deletion_would_drop() -> Res {
    let (node, outside) = solo(Database::Works).await?;
    let ann = shop(&node, "ann");
    ann.begin(vec![Work::Pad]).await?;
    let dropped = ann.begin(vec![Work::Charge(100), Work::Delete]).await;
    assert!(matches!(dropped, Err(CallError::Invalid(_))), "{dropped:?}");
    assert!(ann.state().await?.is_some());
    ann.begin(vec![Work::Charge(100), Work::CancelCharge, Work::Delete])
        .await?;
    assert!(ann.state().await?.is_none() && outside.charges().is_empty());
    Ok(())
}

#[tokio::test]
async fn a_periodic_timer_has_one_dead_letter_until_a_tick_succeeds() -> Res {
    let (node, outside) = solo(Database::Fails).await?;
    shop(&node, "ann").begin(vec![Work::Every(100)]).await?;
    let first = until_letters(&node, 1).await;
    until("a later tick has failed", async || {
        letters(&node).await != first
    })
    .await;
    assert_eq!(letters(&node).await.len(), 1);
    outside.set(Database::Works);
    until_letters(&node, 0).await;
    assert_eq!(shop(&node, "ann").lines().await?[0], "tick");
    Ok(())
}

#[tokio::test]
async fn job_fail_keeps_the_result_of_a_job_that_has_succeeded() -> Res {
    let (node, outside) = solo(Database::Returns(CallError::Overloaded)).await?;
    shop(&node, "ann").begin(vec![Work::Charge(100)]).await?;
    until("the result is stored", async || {
        let lines = export(&node).await.unwrap_or_default();
        lines.contains("\"result\"")
    })
    .await;
    command(&node, "discard shop ann job payment").await?;
    until_letters(&node, 1).await;
    outside.set(Database::Works);
    node.retry_dead_letters(|_| true).await?;
    until_lines(&node, "ann", &["paid Some(100)"]).await;
    assert_eq!(outside.charges(), [100]);
    Ok(())
}

#[tokio::test]
async fn a_start_waits_for_the_job_that_has_begun_and_replaces_only_one_that_waits() -> Res {
    let (node, outside) = solo(Database::Works).await?;
    let ann = shop(&node, "ann");
    outside.is_slow.store(true, SeqCst);
    ann.begin(vec![Work::Charge(100)]).await?;
    until("the card is charged", async || outside.charges() == [100]).await;
    ann.begin(vec![Work::Charge(50)]).await?;
    ann.begin(vec![Work::Charge(7)]).await?;
    until("the next job says why it waits", async || {
        let mut jobs = node.jobs().into_iter();
        jobs.any(|job| job.to_string().contains("the previous job of its name"))
    })
    .await;
    assert_eq!(node.inspect().jobs().await.items.len(), 2);
    assert_eq!(outside.charges(), [100]);
    outside.is_slow.store(false, SeqCst);
    until_lines(&node, "ann", &["paid Some(100)", "paid Some(7)"]).await;
    assert_eq!(outside.charges(), [100, 7]);

    outside.is_slow.store(true, SeqCst);
    ann.begin(vec![Work::Charge(1)]).await?;
    until("it is charged again", async || outside.charges().len() == 3).await;
    ann.begin(vec![Work::Charge(2), Work::CancelCharge]).await?;
    assert!(!ann.is_charging().await?);
    Ok(())
}
