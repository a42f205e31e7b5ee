//! Tests that reads of passivated actors and of old events write little to the disks.

use crate::actors::with_idle;
use statekeeper::testing::Cluster;

use super::*;
use crate::actors::steady;
use crate::actors::text::{self, Text};

#[tokio::test]
#[ignore = "slow"]
async fn reads_do_not_write_states_or_pages_again() -> Res {
    const TEXTS: usize = 30;
    const EVENTS: u64 = 3_000;
    let builder = |config| {
        let idle = Duration::from_millis(200);
        let builder = steady(with_idle(config, idle)).disk();
        builder.register(Room::<ALL>).register(Text)
    };
    let cluster = Cluster::start(3, builder).await?;
    let nodes = [0, 1, 2].map(|it| cluster.node(it));
    // The logs are too small for a compaction, so they only grow.
    let written = async || -> Res<u64> {
        until("all are passivated", async || {
            nodes.iter().all(|it| it.vitals().awake == 0)
        })
        .await;
        nodes[0].wait_safe(WAIT_TIMEOUT).await?;
        Ok(nodes.iter().filter_map(|it| it.vitals().disk_bytes).sum())
    };
    let text = |node, number: usize| actor::<Text>(node, &number.to_string());
    for number in 0..TEXTS {
        text(&nodes[0], number)
            .call(|to| text::Call::Set('a', 100_000, to))
            .await?;
    }
    for _ in 0..EVENTS / 100 {
        room::<ALL>(&nodes[0])
            .call(|to| Call::Say(100, 1_000, to))
            .await?;
    }
    // Each export pauses the sends, so they get their time first.
    written().await?;
    has_pages(&nodes[0], 300..=600).await;
    let mut before = written().await?;
    for node in &nodes {
        for number in 0..TEXTS {
            assert_eq!(
                text(node, number).call(text::Call::Measure).await?,
                (Some('a'), 100_000)
            );
        }
        expect(
            &mut room::<ALL>(node).events().stream(Position::START),
            1..=EVENTS,
        )
        .await?;
        let more = written().await? - before;
        assert!(more < 300_000, "reading 6 MB has written {more} bytes");
        before += more;
    }
    Ok(())
}
