//! Handles, timers and time work in a simulation as on a node.

use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join;
use statekeeper::testing::simulate;
use statekeeper::{CallError, ReplyTo};

use super::theatre::{By, Call, Hall, Money, Purse, hall, purse, theatre};
use super::{HOUR, MINUTE, SECOND, seeds};

#[test]
fn a_day_of_rounds_and_a_year_without_any_take_few_steps() {
    theatre().steps_max(5_000).run(seeds(), async |sim| {
        let (opera, begun) = (hall(&sim, "opera"), sim.now());
        opera.call(|to| Call::Every(HOUR, to)).await?;
        sim.sleep(24 * HOUR + MINUTE).await;
        assert_eq!(opera.call(Call::Count).await?, 24);
        assert_eq!(opera.timers().await?[0].due, begun + 25 * HOUR);
        sim.settle().await;
        sim.resume_faults();
        assert!(opera.delete().await?);
        let next_year = sim.now() + 365 * 24 * HOUR;
        sim.sleep(365 * 24 * HOUR).await;
        assert_eq!(opera.call(Call::Now).await?, next_year);
        assert_eq!(opera.call(Call::Count).await?, 0);
        Ok(())
    });
}

#[test]
fn a_follower_hears_of_each_change_and_costs_nothing_between_them() {
    theatre().steps_max(5_000).run(seeds(), async |sim| {
        let mut sums = purse(&sim).follow(Money::Paid);
        for _ in 0..3 {
            let paid = purse(&sim).call(|to| Money::Charge(1, to)).await?;
            while sums.try_next().await?.ok_or("the stream has ended")? < paid {}
            sim.sleep(24 * HOUR).await;
        }
        Ok(())
    });
}

#[test]
fn one_call_of_a_deadlock_is_refused_and_the_seed_decides_which() {
    let refused = || {
        let mut refused = Vec::new();
        theatre().run(0..20, async |sim| {
            sim.settle().await;
            let ask = async |one, other: &str| {
                sim.actor::<Hall>(one)
                    .call(|to| Call::Ask(other.into(), to))
                    .await
            };
            match join(ask("a", "b"), ask("b", "a")).await {
                (Err(CallError::Loop), Ok(0)) => refused.push('a'),
                (Ok(0), Err(CallError::Loop)) => refused.push('b'),
                answers => assert_eq!(answers, (Ok(0), Ok(0))),
            }
            Ok(())
        });
        refused
    };
    let first = refused();
    assert!(first.contains(&'a') && first.contains(&'b'));
    assert_eq!(first, refused());
}

#[test]
fn casts_timeouts_and_panics_have_their_usual_outcomes() {
    theatre().run(seeds(), async |sim| {
        sim.settle().await;
        purse(&sim).cast(Money::Charge(5, ReplyTo::NOBODY))?;
        assert_eq!(purse(&sim).call(Money::Paid).await?, 5);
        let hasty = sim.actor::<Purse>("ann").timeout(Duration::from_millis(1));
        assert_eq!(
            hasty.call(|to| Money::Charge(1, to)).await,
            Err(CallError::Unknown { timeout_ms: 1 })
        );
        let opera = hall(&sim, "opera");
        assert!(matches!(
            opera.call(Call::Panic).await,
            Err(CallError::Crashed(_))
        ));
        assert_eq!(opera.call(Call::Count).await?, 0);
        Ok(())
    });
}

#[test]
fn a_lone_actor_may_use_the_time_and_has_no_timers_and_no_others() {
    simulate(
        seeds(),
        || Hall,
        |number| match number % 6 {
            0 => Call::Now(ReplyTo::NOBODY),
            1 => Call::Every(SECOND / 100, ReplyTo::NOBODY),
            2 => Call::Buy(number, By::Cast, ReplyTo::NOBODY),
            3 => Call::Buy(number, By::Retries, ReplyTo::NOBODY),
            4 => Call::Yield(ReplyTo::NOBODY),
            _ => Call::Count(ReplyTo::NOBODY),
        },
    );
}
