//! A damaged base or patch makes its record damaged, never older (D3).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use statekeeper::config::Config;
use statekeeper::testing::Cluster;
use statekeeper::{CallError, Node, Status};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::until;

use super::with_texts;
use crate::actors::exports::command;
use crate::actors::text::{Call, Text, append};
use crate::actors::{Res, actor, power_cycle};
use crate::api::disks::{flush, offsets_of, records_in, three_with_data};

/// Each actor has a base and three patches in each log.
const ENTRIES: usize = 4;

/// The actors whose records get damaged, each with the number of that entry.
const DAMAGED: [(&str, usize); 3] = [("bad-base", 0), ("bad-middle", 2), ("bad-last", 3)];

const INTACT: &str = "intact";

fn all_keys() -> impl Iterator<Item = &'static str> {
    DAMAGED.into_iter().map(|(key, _)| key).chain([INTACT])
}

/// The text that an entry adds to the state. It does not contain the key.
fn addition(key: &str, entry: usize) -> String {
    let padding = if entry == 0 { 10_000 } else { 0 };
    format!("{entry}{}{entry}{:padding$}", key.to_uppercase(), "")
}

fn state_of(key: &str) -> String {
    (0..ENTRIES).map(|entry| addition(key, entry)).collect()
}

/// Three nodes after a power loss. Node 0 was the owner of all actors.
async fn stopped_cluster() -> Res<(Cluster, PathBuf)> {
    let builder = |mut config: Config| {
        config.backups = 2;
        with_texts(config)
    };
    let (cluster, data) = three_with_data(builder).await?;
    flush(&cluster.node(0)).await?;
    // The intact actor comes last, so that no damage looks like a torn tail.
    for key in all_keys() {
        let text = actor(&cluster.node(0), key).durable();
        for entry in 0..ENTRIES {
            append(&text, &addition(key, entry)).await?;
        }
    }
    flush(&cluster.node(0)).await?;
    cluster.power_off().await;
    Ok((cluster, data))
}

/// Flips a bit in each entry of [`DAMAGED`], in the store of one node.
fn damage(data: &Path, node: usize) -> Res {
    let files = records_in(&data.join(format!("node{node}.disk/records")));
    let mut logs = files.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?;
    for (key, entry) in DAMAGED {
        // A base has the key once, and a patch has it again in its trailer.
        assert_eq!(offsets_of(key, &logs.concat()).len(), 2 * ENTRIES - 1);
        let added = addition(key, entry);
        let byte = logs.iter_mut().find_map(|log| {
            let offset = *offsets_of(added.trim_end(), log).first()?;
            log.get_mut(offset)
        });
        *byte.ok_or("the log lacks the entry")? ^= 1;
    }
    for (file, log) in files.iter().zip(logs) {
        fs::write(file, log)?;
    }
    Ok(())
}

async fn read(node: &Node, key: &str) -> Result<String, CallError> {
    node.actor::<Text>(key).call(Call::Read).await
}

#[tokio::test]
#[ignore = "slow"]
async fn peers_supply_the_records_whose_base_or_patch_is_damaged_in_one_store() -> Res {
    // The log of an owner is damaged first, and then that of a keeper.
    for damaged in [0, 1] {
        let (cluster, data) = stopped_cluster().await?;
        damage(&data, damaged)?;
        cluster.power_on().await?;
        let node = cluster.node(damaged);
        assert_eq!(node.view().possible_loss, []);
        for key in all_keys() {
            assert!(read(&node, key).await? == state_of(key), "{key}");
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_record_that_is_damaged_in_all_stores_is_unavailable_until_it_is_discarded() -> Res {
    let (cluster, data) = stopped_cluster().await?;
    (0..3).try_for_each(|node| damage(&data, node))?;
    let accept = until("the loss is accepted", async || {
        let node = cluster.node(2);
        let view = node.view();
        let has_met_all = view.status != Status::Leaving && view.members.len() == 3;
        has_met_all && node.accept_loss().await.is_ok()
    });
    tokio::join!(cluster.power_on(), accept).0?;

    let check = async || -> Res {
        for node in [0, 1, 2].map(|index| cluster.node(index)) {
            assert!(read(&node, INTACT).await? == state_of(INTACT));
            for (key, _) in DAMAGED {
                let len = read(&node, key).await.map(|text| text.len());
                assert_eq!(len, Err(CallError::Damaged), "{key}");
            }
        }
        Ok(())
    };
    check().await?;
    // The nodes replace their damaged files, and must still know which actors are lost.
    flush(&cluster.node(0)).await?;
    power_cycle(&cluster).await?;
    check().await?;

    let node = cluster.node(0);
    for (key, _) in DAMAGED {
        command(&node, &format!("discard text {key} state")).await?;
        assert_eq!(append(&actor(&node, key).durable(), "new").await?, 3);
    }
    power_cycle(&cluster).await?;
    for (key, _) in DAMAGED {
        assert_eq!(read(&cluster.node(1), key).await?, "new");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_offline_export_takes_a_patched_state_from_any_store_that_can_read_it() -> Res {
    let (_cluster, data) = stopped_cluster().await?;
    let check = |lost: &[&str]| -> Res {
        let ended = Sandbox::new().run(&["--export-stores", &data.to_string_lossy()], "");
        let mut states = BTreeMap::new();
        for line in ended.stdout.lines() {
            let line: Value = serde_json::from_str(line)?;
            if let Some(key) = line["key"].as_str() {
                states.insert(key.to_owned(), line["state"].clone());
            }
        }
        for key in all_keys() {
            let is_lost = lost.contains(&key);
            let expected = (!is_lost).then(|| Value::from(state_of(key)));
            assert!(states.remove(key) == expected, "{key}: {}", ended.stderr);
            let warning = format!("no store can read text '{key}'");
            assert_eq!(ended.stderr.contains(&warning), is_lost, "{}", ended.stderr);
        }
        Ok(())
    };
    // The last intact store is read between two damaged ones.
    for node in [0, 2, 1] {
        check(&[])?;
        damage(&data, node)?;
    }
    check(&DAMAGED.map(|(key, _)| key))
}
