//! The deletion of a tenant by a job, and a deletion as a send: on real nodes, and in the
//! simulation.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use statekeeper::testing::{Cluster, Simulation};
use statekeeper::{BoxError, CallError, Context, JobContext, JobFailure, Table, TenantError};
use statekeeper_harness::depth::seeds_at_depth;
use statekeeper_harness::until;

use crate::actors::exports::export;
use crate::actors::{Res, steady};

const RETRY: Duration = Duration::from_secs(120);
const LINES: Table<u32, String> = Table::new("lines");

#[derive(Default, Serialize, Deserialize)]
struct Company;

#[derive(Default, Serialize, Deserialize)]
struct Note {
    words: Vec<u32>,
}

#[statekeeper::actor(name = "company")]
impl Company {
    /// Lets a word travel through so many notes of this tenant.
    fn relay(&mut self, cx: &Context<Self>, hops: u32) -> Result<(), CallError> {
        cx.actor::<Note>(&format!("{}:0", cx.key()))
            .relay(0, hops)
            .send(cx)
            .map(drop)
    }

    fn rewrite(&mut self, cx: &Context<Self>, key: String) -> Result<(), CallError> {
        let note = cx.actor::<Note>(&key);
        note.write(1).send(cx)?;
        note.delete().send(cx)?;
        note.write(2).send(cx).map(drop)
    }

    fn discard(&mut self, cx: &Context<Self>, key: String) -> Result<(), CallError> {
        let note = cx.actor::<Note>(&key);
        note.write(3).send(cx)?;
        note.delete().send(cx).map(drop)
    }

    fn close(&mut self, cx: &Context<Self>) -> Result<(), CallError> {
        cx.job("purge").start(PurgeJob {}).map(drop)
    }

    #[job(result = purged, attempts = 100, lost_nodes = 100)]
    async fn purge(cx: &JobContext<Self>) -> Result<(), BoxError> {
        cx.delete_tenant(cx.key(), ':').await?;
        Ok(())
    }

    fn purged(
        &mut self,
        cx: &Context<Self>,
        result: Result<(), JobFailure>,
    ) -> Result<(), BoxError> {
        cx.delete();
        Ok(result?)
    }
}

#[statekeeper::actor(name = "note", tables(LINES))]
impl Note {
    /// The row is so long that each gets a page.
    async fn write(&mut self, cx: &Context<Self>, word: u32) -> Result<(), CallError> {
        self.words.push(word);
        cx.table(LINES).await?.insert(word, &"x".repeat(40_000))
    }

    fn relay(&mut self, cx: &Context<Self>, hop: u32, hops: u32) -> Result<(), CallError> {
        self.words.push(hop);
        if let Some((tenant, _)) = cx.key().split_once(':').filter(|_| hop < hops) {
            let next = cx.actor::<Self>(&format!("{tenant}:{}", hop + 1));
            next.relay(hop + 1, hops).send(cx)?;
        }
        Ok(())
    }
}

async fn three_nodes() -> Res<Cluster> {
    let builder = |config| {
        steady(config)
            .register(Company::actor())
            .register(Note::actor())
    };
    Cluster::start(3, builder).await
}

#[test]
fn a_deletion_keeps_its_place_among_the_sends_through_faults() {
    let simulation = Simulation::new()
        .register(Company::actor())
        .register(Note::actor());
    simulation.run(seeds_at_depth(10, 60, 300), async |sim| {
        let company = sim.actor::<Company>("acme").retry_for(RETRY);
        company.rewrite("kept".to_owned()).await?;
        company.discard("gone".to_owned()).await?;
        sim.settle().await;
        let kept = sim.actor::<Note>("kept").state().await?;
        assert_eq!(kept.map(|note| note.words), Some(vec![2]));
        assert!(sim.actor::<Note>("gone").state().await?.is_none());
        Ok(())
    });
}

#[test]
fn a_job_deletes_its_tenant_through_faults_while_sends_create_further_actors() {
    let simulation = Simulation::new()
        .register(Company::actor())
        .register(Note::actor());
    simulation.run(seeds_at_depth(10, 60, 300), async |sim| {
        for name in ["acme2", "acme"] {
            sim.actor::<Company>(name).retry_for(RETRY).relay(8).await?;
        }
        sim.actor::<Company>("acme")
            .retry_for(RETRY)
            .close()
            .await?;
        sim.settle().await;
        for (name, exists) in [("acme", false), ("acme2", true)] {
            assert_eq!(sim.actor::<Company>(name).state().await?.is_some(), exists);
            for hop in 0..=8 {
                let note = sim.actor::<Note>(&format!("{name}:{hop}")).state().await?;
                assert_eq!(note.is_some(), exists, "{name}:{hop}");
            }
        }
        assert!(sim.dead_letters().await.is_empty());
        Ok(())
    });
}

#[tokio::test]
async fn a_job_and_a_sent_deletion_leave_no_actor_and_no_page() -> Res {
    let cluster = three_nodes().await?;
    let node = cluster.node(0);
    let notes: Vec<_> = (0..20)
        .map(|number| node.actor::<Note>(&format!("acme:n{number}")))
        .collect();
    try_join_all(notes.iter().map(|note| note.write(1).into_future())).await?;
    // A deletion is a future, as it was before it could be sent.
    assert_eq!(
        try_join_all(notes[..2].iter().map(|note| note.delete())).await?,
        [true; 2]
    );
    let company = node.actor::<Company>("acme");
    company.discard("elsewhere".to_owned()).await?;
    company.close().await?;
    until("only deleted actors are left", async || {
        let lines = export(&cluster.node(1)).await.expect("an export");
        lines.lines().all(|line| line.contains(r#""deleted":true"#))
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_deletion_counts_the_actors_that_have_appeared_meanwhile() -> Res {
    let cluster = three_nodes().await?;
    let node = cluster.node(0);
    let refused = node.delete_tenant("", ':').await;
    assert!(matches!(refused, Err(TenantError::Invalid(_))));
    node.actor::<Company>("acme").relay(40).await?;
    let result = node.delete_tenant("acme", ':').await?;
    let notes =
        [&result.deleted, &result.appeared].map(|counts| counts.get("note").copied().unwrap_or(0));
    assert_eq!(
        (result.deleted["company"], notes[0] + notes[1]),
        (1, 41),
        "{result:?}"
    );
    assert_eq!(node.keys_with_prefix::<Note>("").count().await?, 0);
    Ok(())
}
