//! A seed reproduces its run, each run terminates, and a failure says what to do.

use std::future::pending;
use std::process::Command;

use futures_util::future::try_join_all;
use statekeeper::Node;
use statekeeper::testing::{Sim, Simulation};

use super::theatre::{By, Call, Hall, hall, theatre};
use super::{MINUTE, Res, SECOND, fails_with};

async fn long_and_failing(sim: Sim) -> Res {
    for order in 0..15 {
        hall(&sim, "opera")
            .call(|to| Call::Buy(order, By::Retries, to))
            .await?;
        sim.sleep(SECOND * sim.random(0..10) as u32).await;
    }
    sim.note("the curtain falls");
    Err("no applause".into())
}

#[test]
fn a_seed_repeats_its_trace_and_a_few_seeds_have_all_faults() {
    let trace = |seed| {
        fails_with(&["no applause"], || {
            theatre().run(seed..seed + 1, long_and_failing)
        })
    };
    let traces: String = (0..6).map(trace).collect();
    assert_eq!(traces, (0..6).map(trace).collect::<String>());
    for fault in [
        "is lost",
        "is partitioned",
        "is killed",
        "is passivated",
        "gets no answer",
        "starts again",
        "by its id",
    ] {
        assert!(traces.contains(fault), "{fault}");
    }
}

/// Prints a fingerprint of several runs with that many halls.
fn print_ends(halls: u64) {
    theatre().run(0..4, async |sim| {
        sim.settle().await;
        for key in 0..halls {
            hall(&sim, &key.to_string()).cast(Call::Round)?;
        }
        sim.settle().await;
        sim.resume_faults();
        let client = async |_| {
            for _ in 0..10 {
                hall(&sim, &sim.random(0..halls).to_string())
                    .call(Call::Count)
                    .await?;
                sim.sleep(SECOND / 100 * sim.random(0..15) as u32).await;
            }
            Res::Ok(())
        };
        try_join_all((0..10).map(&client)).await?;
        println!("ends with {}", sim.random(0..u64::MAX));
        Ok(())
    });
}

/// Starting a real node randomizes the order of the hash tables in its process.
#[tokio::test]
async fn a_seed_repeats_its_run_in_another_process() -> Res {
    let ends = |scene| {
        let output = Command::new(std::env::current_exe().expect("this program"))
            .args(["a_seed_repeats_its_run_in_another_process", "--nocapture"])
            .env("SIMULATED_SCENE", scene)
            .output();
        let text = String::from_utf8(output.expect("it runs").stdout).expect("text");
        let ends: Vec<_> = text.lines().filter(|it| it.contains("ends with")).collect();
        assert_eq!(ends.len(), 4, "{text}");
        ends.concat()
    };
    match std::env::var("SIMULATED_SCENE").as_deref() {
        Ok("many") => print_ends(200),
        Ok("few") => print_ends(12),
        Ok(_) => {
            let _node = Node::builder("real")
                .no_disk()
                .register(Hall)
                .solo()
                .start()
                .await?;
            print_ends(12);
        }
        Err(_) => {
            assert_eq!(ends("many"), ends("many"));
            assert_eq!(ends("few"), ends("few, after a node"));
        }
    }
    Ok(())
}

#[test]
fn a_short_trace_has_the_seed_the_faults_and_the_end() {
    let words = [
        "seed 3: ",
        "the range 3..4",
        "the curtain falls",
        " ! ",
        "more)",
    ];
    let short = fails_with(&words, || theatre().run(3..9, long_and_failing));
    let whole = fails_with(&[], || theatre().run(3..4, long_and_failing));
    assert!(short.lines().count() < 65 && whole.lines().count() > 90);
    assert_eq!(short.matches(" ! ").count(), whole.matches(" ! ").count());
}

#[test]
fn the_panic_of_a_task_that_nobody_awaits_fails_the_run() {
    fails_with(&["seed 0: out of tune", "runs.rs"], || {
        theatre().run(0..2, async |sim| {
            sim.spawn::<()>(async { panic!("out of tune") });
            sim.sleep(SECOND).await;
            Ok(())
        })
    });
}

#[test]
fn a_test_that_does_not_retry_is_told_to() {
    fails_with(&["'retry_for'"], || {
        theatre().steps_max(10_000).run(0..2, async |sim| {
            sim.settle().await;
            sim.resume_faults();
            loop {
                sim.actor::<Hall>("opera").call(Call::Count).await?;
            }
        })
    });
}

#[test]
fn a_test_that_would_never_end_fails() {
    fails_with(&["waits for ever"], || {
        theatre().run(0..2, async |_| pending().await)
    });
    fails_with(&["after 500 steps"], || {
        theatre().steps_max(500).run(0..2, async |sim| {
            hall(&sim, "opera")
                .call(|to| Call::Every(MINUTE, to))
                .await?;
            pending().await
        })
    });
}

#[test]
fn a_type_that_is_not_registered_is_named_by_its_key() {
    fails_with(&["'ann' is unknown", "register"], || {
        Simulation::new()
            .register(|| Hall)
            .run(0..2, long_and_failing)
    });
}

fn code_may_yield_and_must_not_sleep_in_tokio() {
    theatre().run(0..3, async |sim| {
        for _ in 0..50 {
            hall(&sim, "opera").call(Call::Yield).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    });
    fails_with(
        &["the handler waits", "in hall 'opera'", "no tokio runtime"],
        || {
            theatre().run(0..2, async |sim| {
                Ok(hall(&sim, "opera").call(Call::Sleep).await?)
            })
        },
    );
    fails_with(&["'sim.sleep'"], || {
        theatre().run(0..2, async |_| {
            tokio::time::sleep(MINUTE).await;
            Ok(())
        })
    });
}

#[test]
fn who_waits_for_tokio_is_told_so_outside_of_a_runtime() {
    code_may_yield_and_must_not_sleep_in_tokio();
}

#[tokio::test]
async fn who_waits_for_tokio_is_told_so_inside_of_a_runtime() {
    code_may_yield_and_must_not_sleep_in_tokio();
}

#[test]
fn a_short_trace_shows_the_actor_that_the_failure_names() {
    let run = || {
        theatre().run(0..2, async |sim| {
            sim.settle().await;
            hall(&sim, "studio").call(Call::Count).await?;
            for _ in 0..30 {
                hall(&sim, "opera").call(Call::Count).await?;
            }
            Err("the studio is empty".into())
        });
    };
    fails_with(&["hall 'studio' answers the test", "more)"], run);
}
