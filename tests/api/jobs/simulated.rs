//! Jobs and sleeps in the simulation.

use super::*;

#[test]
fn a_long_job_resumes_from_its_progress_and_ends_once_under_simulated_faults() {
    let ends = std::cell::Cell::new(0);
    let simulation = Simulation::new().register(<Worker>::default);
    simulation.run(seeds_at_depth(30, 100, 500), async |sim| {
        let ann = sim
            .actor::<Worker>("ann")
            .retry_for(Duration::from_secs(60));
        start(&ann, Work::Count(6)).await?;
        sim.sleep(Duration::from_secs(600)).await;
        sim.settle().await;
        let mut lines = ann.call(Call::Lines).await?;
        let last = lines.pop().ok_or("the job has not ended")?;
        let count = match &*last {
            "end" => 6,
            other => {
                assert_eq!(
                    other,
                    "failed: too many nodes were lost while they ran the job"
                );
                lines.len()
            }
        };
        ends.set(ends.get() + usize::from(last == "end"));
        assert_eq!(lines, Vec::from_iter((0..count).map(|it| it.to_string())));
        Ok(())
    });
    assert!(ends.get() > 0);
}

#[test]
fn a_last_call_that_keeps_failing_is_a_dead_letter_and_repeats_no_attempt() {
    let worker: Worker = Worker::default();
    let outside = Arc::clone(&worker.0);
    let simulation = Simulation::new().register(move || worker.clone());
    for (work, attempts, error) in [
        (Work::FailRefused, 3, "refused"),
        (Work::EndTooLarge, 1, "the limit is"),
    ] {
        simulation.run(0..1, async |sim| {
            sim.settle().await;
            outside.attempts.lock().unwrap().clear();
            start(&sim.actor::<Worker>("ann"), work.clone()).await?;
            sim.settle().await;
            let letters = sim.dead_letters().await;
            assert!(
                letters.len() == 1 && letters[0].error.contains(error),
                "{letters:?}"
            );
            assert_eq!(outside.attempts().len(), attempts);
            Ok(())
        });
    }
}

#[test]
#[should_panic(expected = "needs a runtime")]
fn a_simulation_says_that_a_job_cannot_use_tokio() {
    Simulation::new()
        .register(<Worker>::default)
        .run(0..1, async |sim| {
            start(
                &sim.actor::<Worker>("ann")
                    .retry_for(Duration::from_secs(60)),
                Work::Sleep,
            )
            .await?;
            sim.settle().await;
            Ok(())
        });
}

#[test]
fn a_handler_sleeps_in_virtual_time() {
    Simulation::new()
        .register(<Worker>::default)
        .run(0..3, async |sim| {
            sim.settle().await;
            let began = sim.now();
            sim.actor::<Worker>("ann").call(Call::Nap).await?;
            assert!(sim.now() >= began + Duration::from_secs(5));
            Ok(())
        });
}

#[test]
fn a_timeout_takes_virtual_time_in_a_handler_and_in_a_job() {
    let simulation = Simulation::new().register(<Worker>::default);
    simulation.run(0..3, async |sim| {
        sim.settle().await;
        let ann = sim.actor::<Worker>("ann");
        for (seconds, is_enough) in [(4, false), (6, true), (u64::MAX, true)] {
            assert_eq!(
                ann.call(|to| Call::NapWithin(seconds, to)).await?,
                is_enough
            );
        }
        for ms in [59_000, 61_000] {
            start(&ann, Work::Take(ms)).await?;
            sim.sleep(Duration::from_secs(600)).await;
        }
        let timed_out = "failed: timed out after 60s; the outcome is unknown";
        assert_eq!(ann.call(Call::Lines).await?, ["end", timed_out]);
        Ok(())
    });
}

#[test]
fn a_job_that_is_retried_after_lost_nodes_keeps_its_id_under_simulated_faults() {
    let (worker, mut retries): (Worker, _) = (Worker::default(), 0);
    let outside = Arc::clone(&worker.0);
    let simulation = Simulation::new().register(move || worker.clone());
    simulation.run(seeds_at_depth(30, 60, 300), async |sim| {
        outside.attempts.lock().unwrap().clear();
        let ann = sim
            .actor::<Worker>("ann")
            .retry_for(Duration::from_secs(60));
        ann.call(|to| Call::StartTuned(Work::Take(15_000), to))
            .await?;
        sim.sleep(Duration::from_secs(60)).await;
        sim.settle().await;
        let (mut lines, attempts) = (ann.call(Call::Lines).await?, outside.attempts());
        assert_eq!(lines.pop().as_deref(), Some("end"));
        assert!(lines.iter().all(|it| it == "retried"), "{lines:?}");
        assert!(
            attempts.iter().all(|it| it.0 == attempts[0].0),
            "{attempts:?}"
        );
        retries += lines.len();
        Ok(())
    });
    assert!(retries > 0);
}

#[test]
fn a_backoff_of_an_hour_is_honoured_under_simulated_faults() {
    let worker: Worker = Worker::default();
    let outside = Arc::clone(&worker.0);
    let simulation = Simulation::new().register(move || worker.clone());
    simulation.run(seeds_at_depth(3, 5, 25), async |sim| {
        sim.settle().await;
        outside.attempts.lock().unwrap().clear();
        let ann = sim.actor::<Worker>("ann");
        ann.call(|to| Call::StartTuned(Work::Fail, to)).await?;
        sim.sleep(Duration::from_secs(10)).await;
        sim.resume_faults();
        sim.sleep(Duration::from_secs(59 * 60)).await;
        assert_eq!(outside.attempts().len(), 1);
        sim.settle().await;
        sim.sleep(Duration::from_secs(17 * 60)).await;
        assert_eq!(ann.call(Call::Lines).await?, ["failed: no service"]);
        Ok(())
    });
}
