//! Jobs and sleeps in the simulation.

use super::*;

#[test]
fn a_long_job_resumes_from_its_progress_and_ends_once_under_simulated_faults() {
    let ends = std::cell::Cell::new(0);
    let simulation = Simulation::new().register(<Worker>::default);
    simulation.run(0..at_depth(30, 100, 2_000), async |sim| {
        let ann = sim
            .server::<Worker>("ann")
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
                    "failed: three nodes were lost while they ran the job"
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
#[should_panic(expected = "needs a runtime")]
fn a_simulation_says_that_a_job_cannot_use_tokio() {
    Simulation::new()
        .register(<Worker>::default)
        .run(0..1, async |sim| {
            start(
                &sim.server("ann").retry_for(Duration::from_secs(60)),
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
            sim.server::<Worker>("ann").call(Call::Nap).await?;
            assert!(sim.now() >= began + Duration::from_secs(5));
            Ok(())
        });
}
