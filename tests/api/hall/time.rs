//! The time that a handler sees, and named timers.

use statekeeper::{CallError, Outcome, TIMERS_MAX};

use super::When::*;
use super::*;
use crate::actors::exports::command;

async fn set<N: ToString>(
    hall: &Server<Hall>,
    timers: impl IntoIterator<Item = (N, When)>,
) -> Result<SystemTime, CallError> {
    let timers = timers
        .into_iter()
        .map(|(name, when)| (name.to_string(), when));
    hall.call(|to| Call::Set(timers.collect(), to)).await
}

#[tokio::test]
async fn a_handler_that_runs_again_on_another_node_sees_the_same_time() -> Res {
    let hall = Hall::default();
    let cluster = hall.cluster(steady).await?;
    let (actor, before) = (opera(&cluster.node(1)), SystemTime::now());
    let lose = async {
        hall.gate.has(1).await;
        sleep(MOMENT).await;
        cluster.kill(0).await;
        hall.gate.has(2).await;
        hall.gate.open();
    };
    let now = tokio::join!(actor.call(Call::Stall), lose).0?;
    assert!(hall.runs().iter().all(|run| *run == now));
    assert!(before < now + MOMENT && now < SystemTime::now());
    Ok(())
}

#[tokio::test]
async fn timers_are_set_changed_and_cancelled_by_name_and_fire_in_order() -> Res {
    let node = solo(Hall::default()).await?;
    let hall = opera(&node);
    let begin = set(
        &hall,
        [
            ("a", After(3 * HOUR)),
            ("b", After(2 * HOUR)),
            ("c", After(HOUR)),
            ("", Unnamed(4 * HOUR)),
        ],
    )
    .await?;
    assert_eq!(timer_names(&hall).await?, ["c", "b", "a", ""]);
    let now = set(
        &hall,
        [
            ("a", At(begin - HOUR)),
            ("b", After(MOMENT)),
            ("c", Never),
            ("", Never),
        ],
    )
    .await?;
    let fired = notes(&hall, 2).await?;
    assert_eq!((&*fired[0].0, &*fired[1].0), ("a", "b"));
    assert!(fired[0].1 >= now && fired[1].1 >= now + MOMENT);
    assert_eq!(timer_names(&hall).await?, [""]);
    set(&hall, [("d", After(HOUR))]).await?;
    hall.delete().await?;
    assert_eq!(hall.timers().await?, []);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn rounds_go_on_in_step_after_errors_panics_and_the_loss_of_their_node() -> Res {
    let hall = Hall::default();
    let cluster = hall.cluster(steady).await?;
    let (actor, period) = (opera(&cluster.node(1)), 7 * MOMENT);
    let begin = set(&actor, [("rounds", Every(period))]).await?;
    notes(&actor, 1).await?;
    cluster.kill(0).await;
    let before = notes(&actor, 1).await?.len();
    let rounds = notes(&actor, before + 1).await?;
    assert!(rounds.is_sorted_by(|a, b| a < b), "each counts once");
    for run in hall.runs() {
        assert_eq!(
            run.duration_since(begin)?.as_millis() % period.as_millis(),
            0
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_timer_that_waits_for_another_actor_holds_up_no_other_timer() -> Res {
    let hall = Hall::default();
    let node = solo(hall.clone()).await?;
    set(&opera(&node), [("a", Asking), ("b", After(MOMENT))]).await?;
    notes(&opera(&node), 1).await?;
    until("it fires again", async || hall.runs().len() > 1).await;
    assert_eq!(hall.runs()[0], hall.runs()[1]);
    Ok(())
}

#[tokio::test]
async fn a_timer_that_cannot_be_set_fails_its_call_and_changes_nothing() -> Res {
    let node = solo(Hall::default()).await?;
    let hall = opera(&node);
    set(&hall, (0..TIMERS_MAX).map(|n| (n, After(HOUR)))).await?;
    let before = hall.timers().await?;
    for (name, when, advice) in [
        ("one more", After(HOUR), "the limit is 1000"),
        ("", After(HOUR), "it is empty"),
        ("1", Every(Duration::ZERO), "give a longer one"),
    ] {
        let error = set(&hall, [("0", After(2 * HOUR)), (name, when)])
            .await
            .expect_err(advice);
        assert!(error.to_string().contains(advice), "{error}");
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    assert_eq!(hall.timers().await?, before);
    set(
        &hall,
        [("0", After(Duration::MAX)), ("1", Every(Duration::MAX))],
    )
    .await?;
    assert_eq!(timer_names(&hall).await?[TIMERS_MAX - 2..], ["0", "1"]);
    Ok(())
}

#[tokio::test]
async fn an_operator_lists_the_timers() -> Res {
    let node = solo(Hall::default()).await?;
    let far = SystemTime::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    set(&opera(&node), [("closing", At(far)), ("bell", FullHours)]).await?;
    let timers = opera(&node).timers().await?;
    let lines: Vec<String> = timers.iter().map(ToString::to_string).collect();
    assert!(lines[0].ends_with(":00:00Z bell, every 3600s"), "{lines:?}");
    assert_eq!(lines[1..], ["2100-01-01T00:00:00Z closing"]);
    let shown = command(&node, "actor show hall opera").await?.join("\n");
    assert!(
        shown.contains("bell") && shown.contains("closing"),
        "{shown}"
    );
    assert!(command(&node, "actor show hall other").await.is_err());
    Ok(())
}
