//! A table equals a map through faults: on real nodes, and in the simulation.

use std::time::Duration;

use statekeeper::testing::Simulation;
use statekeeper_harness::depth::{at_depth, seeds_at_depth};
use statekeeper_harness::rng::Rng;
use statekeeper_harness::seeded_rng;

use super::*;
use crate::actors::project::{ProjectActor, random_steps};
use crate::actors::text::{Call, Text};
use crate::actors::{actor, owner, power_cycle, with_short_leases};

/// Makes a random call. A quarter of them are refused or panic after their edits.
async fn edit_at_random(project: &ProjectClient, expected: &mut Tickets, rng: &mut Rng) -> Res {
    let mut steps = random_steps(rng);
    if rng.percent(75) {
        return expected.edit(project, &steps).await;
    }
    steps.push(match rng.percent(90) {
        true => Step::Refuse,
        false => Step::Panic,
    });
    match project.edit(steps).await {
        Ok(Err(_)) | Err(CallError::Crashed { .. }) => Ok(()),
        other => Err(format!("no refusal: {other:?}").into()),
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_table_equals_a_map_through_random_kills_power_losses_refusals_and_restores() -> Res {
    let builder = |config| with_short_leases(config).register(Project::actor()).disk();
    let cluster = Cluster::start(3, builder).await?;
    let mut rng = seeded_rng();
    let mut expected = Tickets::default();
    let mut saved = None;
    for round in 0..at_depth(8, 8, 80) {
        let node = cluster.node(rng.between(0, 3) as usize);
        let client = project(&node, KEY);
        expected.edit(&client, &[put(0..1, "first")]).await?;
        for _ in 0..40 {
            edit_at_random(&client, &mut expected, &mut rng).await?;
        }
        match round % 4 {
            0 => {
                let owner = owner::<ProjectActor>(&cluster, KEY).await;
                cluster.restart(owner.unwrap_or_default()).await?;
                cluster.ready().await?;
            }
            1 => {
                let durable = project(&node, KEY).durable();
                expected.edit(&durable, &random_steps(&mut rng)).await?;
                let mut possible = vec![expected.clone()];
                for _ in 0..10 {
                    edit_at_random(&client, &mut expected, &mut rng).await?;
                    possible.push(expected.clone());
                }
                power_cycle(&cluster).await?;
                let found = project(&cluster.node(0), KEY).digest().await?;
                let kept = possible.into_iter().find(|rows| rows.digest() == found);
                expected = kept.ok_or("the table is none of those since the durable call")?;
            }
            2 => saved = Some((export(&node).await?, expected.clone())),
            _ => {
                let (lines, rows) = saved.take().ok_or("no export")?;
                // The manual advises this wait.
                has_pages(&node, 0..=usize::MAX).await;
                node.import_replacing(lines.as_bytes()).await?;
                expected = rows;
            }
        }
        let found = project(&cluster.node(0), KEY).digest().await?;
        assert_eq!(found, expected.digest(), "round {round}");
    }
    assert!(project(&cluster.node(0), KEY).delete().await?);
    has_pages(&cluster.node(0), 0..=0).await;
    Ok(())
}

#[test]
fn a_table_equals_a_map_under_simulated_faults() {
    let simulation = Simulation::new().register(Project::actor());
    simulation.run(seeds_at_depth(10, 60, 500), async |sim| {
        let project = sim.actor::<Project>(KEY);
        let project = project.retry_for(Duration::from_secs(600));
        let mut rng = Rng::new(sim.random(0..u64::MAX));
        let mut expected = Tickets::default();
        for call in 0..40 {
            edit_at_random(&project, &mut expected, &mut rng).await?;
            sim.sleep(Duration::from_millis(200)).await;
            if call % 10 == 9 {
                assert_eq!(project.digest().await?, expected.digest());
            }
        }
        Ok(())
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn a_table_is_loaded_from_offloaded_pages() -> Res {
    const BUDGET: u64 = 64 << 20;
    let builder = |config| hosting(config).register(Text).memory_max(BUDGET).disk();
    let cluster = Cluster::start(3, builder).await?;
    let mut expected = Tickets::default();
    let first = project(&cluster.node(0), KEY);
    expected.fill(&first, 2_000, "a").await?;
    for number in 0..BUDGET / 200_000 {
        let text = actor::<Text>(&cluster.node(number as usize % 3), &number.to_string());
        text.call(|to| Call::Set('a', 300_000, to)).await?;
    }
    cluster.node(0).leave().await?;
    let node = cluster.node(1);
    let disk_reads = || {
        let of_node = |number| cluster.node(number).vitals().loads.timed.to_vec();
        [1, 2].into_iter().flat_map(of_node).sum::<u64>()
    };
    let before = disk_reads();
    assert_eq!(project(&node, KEY).digest().await?, expected.digest());
    assert!(disk_reads() > before, "no page was on a disk");
    Ok(())
}
