//! Each buggy application here passes without faults, and fails within a few seeds with them.

use futures_util::future::join_all;
use statekeeper::testing::Sim;

use super::theatre::{By, Call, Money, hall, purse, theatre};
use super::{HOUR, Res, fails_with, seeds};

async fn buy_three(sim: Sim, by: By) -> Res {
    let opera = hall(&sim, "opera");
    for bought in
        join_all((1..=3).map(|order| opera.call(move |to| Call::Buy(order, by, to)))).await
    {
        bought?;
    }
    sim.sleep(2 * HOUR).await;
    sim.settle().await;
    let paid = purse(&sim).call(Money::Paid).await?;
    assert!(paid <= 75, "too much is paid");
    assert!(paid >= 75, "too little is paid");
    assert_eq!(opera.call(Call::Count).await?, 3, "a ticket is missing");
    Ok(())
}

#[track_caller]
fn is_found(by: By, words: &[&str]) {
    theatre().run(0..10, async |sim| {
        sim.settle().await;
        buy_three(sim, by).await
    });
    fails_with(words, || {
        theatre().run(0..100, async |sim| buy_three(sim, by).await)
    });
}

#[test]
fn a_handler_without_an_id_charges_twice() {
    is_found(
        By::CallWithoutId,
        &[
            "too much",
            "hall 'opera' calls purse 'ann': Charge(25, -)",
            ") again",
        ],
    );
}

/// A lost reply cannot expose this bug: the handler must be killed between its call and its backup.
#[test]
fn a_handler_that_makes_a_new_id_in_each_run_charges_twice() {
    is_found(By::Retries, &["too much", ") again"]);
}

#[test]
fn a_cast_does_not_always_arrive() {
    is_found(
        By::Cast,
        &["too little", "hall 'opera' casts to purse 'ann'"],
    );
}

#[test]
fn a_timer_that_is_not_set_again_after_a_failure_is_missed() {
    is_found(
        By::ForgottenTimer,
        &[
            "a ticket is missing",
            "of its timer 'bill",
            "gets no answer",
        ],
    );
}

#[test]
fn calls_with_ids_and_timers_that_pass_errors_on_are_right() {
    for by in [By::CallWithId, By::Timer] {
        theatre().run(seeds(), async |sim| buy_three(sim, by).await);
    }
}

/// The cluster would quarantine such a call as a poison message.
#[test]
fn a_slow_call_is_not_with_one_lost_node_after_another() {
    theatre().run(seeds(), async |sim| {
        hall(&sim, "opera").call(Call::Linger).await?;
        Ok(())
    });
}
