//! A node's replies to the requests with which `backup create` reads a cluster.

use statekeeper::Node;
use statekeeper::admin::requests::backup::BackupReply::{Done, Lapsed};
use statekeeper::admin::requests::backup::BackupRequest::{
    Changes, Fetch, Pause, Renew, Resume, Versions,
};
use statekeeper::admin::requests::backup::{
    BackupReply, BackupRequest, Blob, VersionPage, key_of, shard_of_hash,
};
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper_harness::until;

use crate::actors::account::{Account, add};
use crate::actors::exports::ask;
use crate::actors::{Res, actor, cluster, solo, steady};

async fn reply(node: &Node, request: BackupRequest) -> BackupReply {
    let request = TransferRequest::Backup(request);
    let mut found = None;
    until("the node replies", async || {
        if let TransferReply::Backup(reply) = ask(node, &request).await.expect("it is valid") {
            found = Some(reply);
        }
        found.is_some()
    })
    .await;
    found.expect("it has replied")
}

/// The changed hashes and the next cursor. None if the cursor has lapsed.
async fn changes(node: &Node, shard: u32, since: Option<&Blob>) -> Option<(Vec<u64>, Blob)> {
    let since = since.cloned();
    let from = 0;
    match reply(node, Changes { shard, from, since }).await {
        BackupReply::Changes { hashes, cursor, .. } => Some((hashes, cursor)),
        Lapsed => None,
        other => panic!("{other:?}"),
    }
}

async fn follows_an_actor(node: &Node) -> Res {
    let hash = key_of("account", "ann")?.hash();
    let shard = shard_of_hash(hash);
    let (_, start) = changes(node, shard, None).await.ok_or("lapsed")?;
    add(&actor(node, "ann"), 1).await?;
    assert_eq!(reply(node, Pause(7)).await, Done);
    let (hashes, cursor) = changes(node, shard, Some(&start)).await.ok_or("lapsed")?;
    assert_eq!(hashes, [hash]);
    let BackupReply::Fetched { actors, .. } = reply(
        node,
        Fetch {
            shard,
            hashes,
            knows_failed_work: true,
        },
    )
    .await
    else {
        panic!("nothing is fetched");
    };
    assert_eq!(reply(node, Renew(7)).await, Done);
    assert_eq!(reply(node, Resume(7)).await, Done);
    assert_eq!(reply(node, Renew(7)).await, Lapsed);
    assert_eq!(reply(node, Resume(7)).await, Lapsed);

    let versions = reply(node, Versions { shard, from: 0 }).await;
    let BackupReply::Versions(VersionPage { actors: listed, .. }) = versions else {
        panic!("{versions:?}");
    };
    assert_eq!(listed[0].actor_type, "account");
    assert_eq!(listed[0].version, actors[0].version);
    let (hashes, _) = changes(node, shard, Some(&cursor)).await.ok_or("lapsed")?;
    assert!(hashes.is_empty());

    let other_shard = shard ^ 1;
    changes(node, other_shard, None).await;
    for foreign in [start, Blob::from(b"no cursor")] {
        assert_eq!(changes(node, other_shard, Some(&foreign)).await, None);
    }
    let fetch = |shard, hashes| Fetch {
        shard,
        hashes,
        knows_failed_work: true,
    };
    let versions = |shard, from| Versions { shard, from };
    for (request, reason) in [
        (fetch(other_shard, vec![hash]), "another shard"),
        (fetch(shard, vec![hash, hash]), "unsorted"),
        (fetch(0, (0..5_000).collect()), "too many"),
        (versions(4, 0), "without keys"),
        (versions(0, u64::MAX), "without keys"),
    ] {
        let refused = ask(node, &TransferRequest::Backup(request)).await;
        assert!(refused.is_err_and(|text| text.contains(reason)), "{reason}");
    }
    Ok(())
}

#[tokio::test]
async fn a_solo_node_lists_and_fetches_its_changes() -> Res {
    follows_an_actor(&solo(Account).await?).await
}

#[tokio::test]
async fn a_solo_node_refuses_restore_mode() -> Res {
    let begin = TransferRequest::Backup(BackupRequest::BeginRestore {
        command: 1,
        abandons: false,
    });
    let refused = ask(&solo(Account).await?, &begin).await;
    assert!(refused.is_err_and(|text| text.contains("has no restore mode")));
    Ok(())
}

#[tokio::test]
async fn a_cluster_lists_and_fetches_its_changes() -> Res {
    let cluster = cluster(3, &Account, steady).await?;
    follows_an_actor(&cluster.node(0)).await
}
