//! An outage, as a user of the library sees it: a partition isolates two of five nodes.

use futures_util::StreamExt;
use statekeeper::Outcome;
use statekeeper::config::OnPossibleLoss;

use super::*;
use crate::actors::retried;

#[tokio::test]
async fn only_actors_on_disk_wait_for_missing_nodes_and_their_lists_are_incomplete() -> Res {
    // A quarter of the keys have both copies on the isolated nodes, by chance.
    const KEYS: u64 = 80;
    let cluster = Cluster::start(5, |config| with_disk(config).register(Cache)).await?;
    let node = cluster.node(0);
    add_to_first::<Counter>(KEYS, &cluster.node(3), 1, 1).await?;
    add_to_first::<Cache>(KEYS, &cluster.node(3), 1, 1).await?;
    node.wait_safe(WAIT_TIMEOUT).await?;
    let missing = [3, 4].map(|it| cluster.node(it).name().clone());
    (0..3).for_each(|one| (3..5).for_each(|other| cluster.cut(one, other)));
    until("two are missing", async || {
        node.view().missing_nodes() == missing && node.view().status == statekeeper::Status::Serving
    })
    .await;

    let (mut served, mut begun_anew) = (0, 0);
    for key in (0..KEYS).map(|it| it.to_string()) {
        begun_anew += 1 - add(&actor::<Cache>(&node, &key), 0).await?;
        let (counter, mut answer) = (node.actor::<Counter>(&key), Err(CallError::Lost));
        // A busy machine may cost the node its lease for a moment.
        until("the node decides", async || {
            answer = add(&counter, 0).await;
            matches!(answer, Ok(_) | Err(CallError::PossibleLoss(_)))
        })
        .await;
        match answer {
            Ok(total) => served += total,
            Err(error) => {
                assert_eq!(error, CallError::PossibleLoss(missing.to_vec()));
                assert!(error.is_temporary() && error.outcome() == Outcome::NotDone);
            }
        }
    }
    assert!(
        served > 0 && served < KEYS && begun_anew > 0,
        "{served} {begun_anew}"
    );
    let mut names: Vec<_> = node.keys::<Counter>().collect().await;
    assert_eq!(
        names.pop(),
        Some(Err(CallError::PossibleLoss(missing.to_vec())))
    );
    assert_eq!(names.len() as u64, served);
    let caches = node.keys_with_prefix::<Cache>("");
    assert_eq!(retried(async || caches.count().await).await, KEYS);
    let unsafe_now = node.wait_safe(Duration::ZERO).await.expect_err("keys wait");
    assert!(
        unsafe_now.to_string().contains(missing[0].as_str()),
        "{unsafe_now}"
    );

    cluster.heal();
    add_to_first::<Counter>(KEYS, &node, 1, 2).await
}

#[tokio::test]
async fn a_node_cannot_both_refuse_a_loss_and_abandon_disks() {
    let mut config = Config::new("a@h");
    config.on_possible_loss = OnPossibleLoss::Refuse;
    let refused = with_disk(config)
        .give_up_after(WAIT_TIMEOUT)
        .start()
        .await
        .map(drop);
    assert!(refused.is_err_and(|error| error.to_string().contains("--give-up-after")));
}
