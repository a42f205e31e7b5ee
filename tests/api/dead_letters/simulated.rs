//! Failures that last for long, in the virtual time of the simulation.

use statekeeper::testing::{Sim, Simulation};
use statekeeper_harness::depth::seeds_at_depth;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Begins one piece of work of each kind, while the database is in this condition.
fn simulate(seeds: u64, database: &Database, test: impl AsyncFn(&Sim, &Outside) -> Res) {
    let outside = Outside::default();
    let simulation = Simulation::new().register(Shop::actor(outside.clone()));
    simulation.run(seeds_at_depth(1, seeds, 5 * seeds), async |sim| {
        sim.settle().await;
        outside.charges.lock().unwrap().clear();
        outside.set(database.clone());
        sim.actor::<Shop>("ann").begin(all_kinds()).await?;
        test(&sim, &outside).await
    });
}

async fn kinds(sim: &Sim) -> Vec<DeadLetterKind> {
    let letters = sim.dead_letters().await;
    let mut kinds: Vec<_> = letters.iter().map(|letter| letter.kind).collect();
    kinds.sort();
    kinds
}

#[test]
fn all_work_outlasts_half_an_hour_of_back_pressure() {
    simulate(
        1,
        &Database::Returns(CallError::Overloaded),
        async |sim, outside| {
            sim.sleep(30 * MINUTE).await;
            outside.set(Database::Works);
            sim.settle().await;
            assert_eq!(kinds(sim).await, []);
            assert_eq!(sim.actor::<Shop>("ann").lines().await?.len(), 3);
            assert_eq!(sim.actor::<Shop>("bob").lines().await?, ["sent"]);
            assert_eq!(outside.charges(), [100]);
            Ok(())
        },
    );
}

#[test]
fn a_timer_with_another_temporary_error_is_a_dead_letter_after_five_minutes() {
    simulate(1, &Database::Returns(CallError::Loop), async |sim, _| {
        sim.sleep(4 * MINUTE).await;
        assert_eq!(kinds(sim).await, []);
        sim.sleep(2 * MINUTE).await;
        assert_eq!(kinds(sim).await, [DeadLetterKind::Timer]);
        Ok(())
    });
}

#[test]
fn back_pressure_between_other_errors_uses_up_no_retries_of_a_timer() {
    let error = Database::Returns(CallError::Loop);
    simulate(1, &error, async |sim, outside| {
        sim.sleep(MINUTE).await;
        outside.set(Database::Returns(CallError::Overloaded));
        sim.sleep(10 * MINUTE).await;
        outside.set(error.clone());
        sim.sleep(MINUTE).await;
        assert!(!kinds(sim).await.contains(&DeadLetterKind::Timer));
        Ok(())
    });
}

#[test]
fn a_job_does_not_run_again_for_its_result_method_under_simulated_faults() {
    for database in [Database::Fails, Database::Panics] {
        simulate(20, &database, async |sim, outside| {
            sim.sleep(Duration::from_secs(1)).await;
            sim.resume_faults();
            sim.sleep(2 * MINUTE).await;
            sim.settle().await;
            let (timer, send) = (DeadLetterKind::Timer, DeadLetterKind::Send);
            assert_eq!(kinds(sim).await, [timer, send, send, DeadLetterKind::Job]);
            assert_eq!(outside.charges(), [100]);
            Ok(())
        });
    }
}

#[test]
fn a_result_is_delivered_after_a_short_failure_without_an_operator() {
    simulate(3, &Database::Fails, async |sim, outside| {
        sim.sleep(Duration::from_secs(5)).await;
        outside.set(Database::Works);
        sim.settle().await;
        assert_eq!(sim.actor::<Shop>("ann").lines().await?, ["paid Some(100)"]);
        assert_eq!(outside.charges(), [100]);
        Ok(())
    });
}
