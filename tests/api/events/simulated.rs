//! Events in the simulation.

use std::ops::Range;

use futures_util::future::try_join;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A writer emits events that fill several pages, and a reader follows them through the faults.
fn follow_through_faults(simulation: Simulation, seeds: Range<u64>) {
    const CALLS: u64 = 40;
    simulation
        .register(<Room>::default)
        .run(seeds, async |sim| {
            let room = sim.actor::<Room>("kitchen").retry_for(10 * MINUTE);
            let write = async {
                for _ in 0..CALLS {
                    room.call(|to| Call::Say(2, 500, to)).await?;
                    sim.sleep(Duration::from_millis(200)).await;
                }
                Ok(())
            };
            let lines = room
                .events()
                .stream(Position::START)
                .take(2 * CALLS as usize);
            let read = lines.try_collect::<Vec<_>>();
            let poll = async {
                let mut end = Position::START;
                while end.number() < 2 * CALLS {
                    end = room.events().after(end, 99).await?.end;
                    sim.sleep(Duration::from_millis(20)).await;
                }
                Ok(())
            };
            let (((), ()), events) = try_join(try_join(write, poll), read).await?;
            assert_eq!(numbers(&events), Vec::from_iter(1..=2 * CALLS));
            sim.settle().await;
            assert_eq!(room.events().last(999).await?.events, events);
            Ok(())
        });
}

#[test]
fn a_reader_gets_each_event_once_under_simulated_faults() {
    follow_through_faults(Simulation::new(), seeds_at_depth(30, 100, 500));
}

#[cfg(debug_assertions)]
#[test]
#[should_panic(expected = "not in the actor's history")]
fn the_simulation_finds_a_read_of_events_that_are_not_backed_up() {
    use statekeeper::protocol::defect::Defect;

    follow_through_faults(Simulation::new().plant(Defect::CommittedReadAtOnce), 0..500);
}

#[test]
fn events_expire_without_a_call() {
    let simulation = Simulation::new().register(Room::<ONE_MINUTE>::default);
    simulation.run(seeds_at_depth(5, 20, 100), async |sim| {
        let room = sim.actor::<Room<ONE_MINUTE>>("kitchen");
        let room = room.retry_for(10 * MINUTE);
        let began = sim.now();
        say(&room, 200).await?;
        let page = room.events().last(999).await?;
        assert!(page.events.len() == 200 || sim.now() >= began + MINUTE);
        assert_eq!(room.timers().await?.len(), 0, "the expiry is not listed");
        sim.settle().await;
        sim.sleep(2 * MINUTE).await;
        let error = room.events().after(Position::START, 1).await;
        assert_eq!(error, Err(HistoryError::Dropped { resume: page.end }));
        assert_eq!(say(&room, 1).await?, 201);
        Ok(())
    });
}
