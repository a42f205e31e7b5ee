//! No deploy and no rollback changes a stored value, unless the program says so.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statekeeper::{CallError, StopCheckError, StoredValue};
use statekeeper_harness::WAIT_TIMEOUT;

use super::holder::{self, Call, Held, Holder, Place, Release, call, event, get, put};
use super::*;
use crate::actors::exports::{command, export};

const PLACES: [(Place, UnreadableKind); 5] = [
    (Place::State, UnreadableKind::State),
    (Place::Row, UnreadableKind::Table),
    (Place::Event, UnreadableKind::Event),
    (Place::Timer, UnreadableKind::Timer),
    (Place::Job, UnreadableKind::Job),
];

#[derive(Serialize, Deserialize)]
struct Address<Zip> {
    zip: Zip,
    email: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct WithMail {
    zip: String,
    mail: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct ZipOnly {
    zip: String,
}

holder::release!(Original: Address<String>, String);
holder::release!(Renamed: WithMail, String);
holder::release!(Retyped: Address<u32>, String);
holder::release!(Earlier: ZipOnly, String);
holder::release!(Dropping: ZipOnly, String,
    const TABLE: &'static str = "new";
    const DROPPED: &'static [&'static str] = &["email", "rows"];
);
holder::release!(OtherTable: Address<String>, String, const TABLE: &'static str = "new";);
holder::release!(OtherName: Address<String>, String, const NAME: &'static str = "renamed";);

fn address(zip: &str) -> Value {
    json!({"zip": zip, "email": "ann@example.org"})
}

/// A cluster of the original release, with an actor for each place. Its key is the kind's name.
async fn filled(zip: &str) -> Res<Cluster> {
    let cluster = Cluster::start(3, Holder::<Original>::builder).await?;
    for (place, kind) in PLACES {
        put(&cluster.node(1), kind.name(), place, &address(zip)).await?;
    }
    Ok(cluster)
}

async fn assert_intact(cluster: &Cluster, zip: &str) -> Res {
    let node = cluster.node(0);
    assert_eq!(get(&node, "state", Place::State).await?, address(zip));
    assert_eq!(get(&node, "table", Place::Row).await?, address(zip));
    assert_eq!(event::<Original>(&node, "event").await?, address(zip));
    Ok(())
}

/// Upgrades the first node. The rollout must stop there, while its rollback need not. Returns the
/// kinds that the node lists.
async fn stops_at_the_first_node<R: Release>(cluster: &Cluster) -> Res<Vec<UnreadableKind>> {
    cluster.upgrade(0, Holder::<R>::builder).await?;
    let [new, old] = [0, 1].map(|node| cluster.node(node));
    let checked = old.ok_to_stop(old.name().short(), WAIT_TIMEOUT).await;
    assert!(
        matches!(&checked, Err(StopCheckError::Unreadable { member, .. }) if member == new.name()),
        "{checked:?}"
    );
    until("the new node has the alarm", async || has_alarm(&new)).await;
    let allowed = command(&old, "node ok-to-stop --wait 1m --allow-unreadable").await?;
    assert_eq!(allowed, ["ok"]);
    if R::NAME == Original::NAME {
        old.ok_to_stop(new.name().short(), WAIT_TIMEOUT).await?;
    }
    let mut kinds: Vec<_> = new.unreadable().iter().map(|item| item.kind).collect();
    kinds.sort();
    Ok(kinds)
}

/// Deploys a release that does not fit, although the check has stopped it, and rolls it back.
async fn each_place_is_kept_and_listed<R: Release>(zip: &str) -> Res {
    let cluster = filled(zip).await?;
    assert_eq!(
        stops_at_the_first_node::<R>(&cluster).await?.len(),
        PLACES.len()
    );
    Holder::<R>::deploy(&cluster).await?;
    let node = cluster.node(0);
    for (key, place) in [("state", Place::State), ("table", Place::Row)] {
        assert!(get(&node, key, place).await.is_err(), "{key}");
    }
    assert!(node.actor::<Holder<R>>("state").state().await.is_err());
    assert!(event::<R>(&node, "event").await.is_err());
    for (_, kind) in PLACES {
        reported(&cluster, kind.name(), kind).await;
    }
    assert!(command(&node, "migrate holder").await.is_err());
    // All nodes are alike now, so a fix can be deployed.
    node.ok_to_stop(node.name().short(), WAIT_TIMEOUT).await?;
    Holder::<Original>::deploy(&cluster).await?;
    assert_intact(&cluster, zip).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_field_is_kept_and_listed_in_each_place() -> Res {
    each_place_is_kept_and_listed::<Renamed>("01234").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_string_does_not_become_a_number_in_any_place() -> Res {
    each_place_is_kept_and_listed::<Retyped>("01234").await?;
    each_place_is_kept_and_listed::<Retyped>("1234").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_renamed_table_or_type_stops_the_rollout_and_the_table_is_not_read_as_empty() -> Res {
    let cluster = filled("1").await?;
    let kinds = stops_at_the_first_node::<OtherName>(&cluster).await?;
    assert_eq!(kinds, [UnreadableKind::Type; PLACES.len()]);
    let kinds = stops_at_the_first_node::<OtherTable>(&cluster).await?;
    assert_eq!(kinds, [UnreadableKind::Table]);
    Holder::<OtherTable>::deploy(&cluster).await?;
    let error = get(&cluster.node(0), "table", Place::Row)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains(r#"Table::new("rows")"#),
        "{error}"
    );
    Holder::<Original>::deploy(&cluster).await?;
    assert_intact(&cluster, "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_without_a_field_keeps_it_until_it_names_it_as_dropped() -> Res {
    let cluster = filled("1").await?;
    Holder::<Earlier>::deploy(&cluster).await?;
    let node = cluster.node(0);
    put(&node, "state", Place::State, &json!({"zip": "2"})).await?;
    put(&node, "table", Place::Row, &json!({"zip": "2"})).await?;
    put(&node, "event", Place::Event, &json!({"zip": "2"})).await?;
    command(&node, "migrate holder").await?;
    // Neither a moved row, nor a timer or a job could keep it.
    let other = json!({"zip": "9"});
    call(&node, "table", |to| {
        Call::Put(Place::Row, "9".into(), other, to)
    })
    .await?;
    let replacing = call(&node, "table", |to| {
        Call::Move("7".into(), Some("9".into()), to)
    });
    assert_eq!(replacing.await, Err(CallError::OtherRelease));
    let moved = call(&node, "table", |to| {
        Call::Move("7".into(), Some("8".into()), to)
    });
    assert_eq!(moved.await, Err(CallError::OtherRelease));
    for kind in [
        UnreadableKind::Table,
        UnreadableKind::Timer,
        UnreadableKind::Job,
    ] {
        let (_, item) = reported(&cluster, kind.name(), kind).await;
        assert!(item.error.contains("`email`"), "{item}");
    }

    Holder::<Original>::deploy(&cluster).await?;
    let node = cluster.node(0);
    assert_eq!(get(&node, "state", Place::State).await?, address("2"));
    assert_eq!(get(&node, "table", Place::Row).await?, address("2"));

    Holder::<Dropping>::deploy(&cluster).await?;
    let node = cluster.node(0);
    let lines = command(&node, "migrate holder").await?;
    assert_eq!(lines, ["migrated: 1", "rewritten tables: 1"]);
    for line in export(&node).await?.lines() {
        let actor: Value = serde_json::from_str(line)?;
        assert!(!actor["state"].to_string().contains("email") && actor["tables"].is_null());
    }
    assert!((0..3).all(|node| cluster.node(node).unreadable().is_empty()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_send_waits_for_a_release_that_knows_its_fields() -> Res {
    let cluster = Cluster::start(3, Holder::<Original>::builder).await?;
    cluster.upgrade(0, Holder::<Earlier>::builder).await?;
    put(&cluster.node(0), "send", Place::State, &json!({"zip": "0"})).await?;
    put(&cluster.node(1), "sender", Place::Send, &address("1")).await?;
    let (_, item) = reported(&cluster, "send", UnreadableKind::Send).await;
    assert!(
        item.name == "Take" && item.error.contains("`email`"),
        "{item}"
    );
    cluster.upgrade(0, Holder::<Original>::builder).await?;
    let receiver = actor::<Holder<Original>>(&cluster.node(1), "send");
    let has_event = async || {
        receiver
            .events()
            .last(1)
            .await
            .is_ok_and(|page| !page.events.is_empty())
    };
    until("the send arrives", has_event).await;
    assert_eq!(
        event::<Original>(&cluster.node(1), "send").await?,
        address("1")
    );
    Ok(())
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Setting {
    Theme,
}

/// A key that ignores case.
#[derive(Clone, Serialize, Deserialize)]
struct Name(String);

impl Ord for Name {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.to_lowercase().cmp(&other.0.to_lowercase())
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Name {}

holder::release!(Settings: Address<String>, Setting);
holder::release!(Names: Address<String>, Name);
holder::release!(Numbers: Address<String>, u64);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_the_keys_of_live_rows_must_fit() -> Res {
    let cluster = Cluster::start(3, Holder::<Original>::builder).await?;
    let node = cluster.node(0);
    let tables = [
        ("settings", "Theme", "Beta"),
        ("names", "ann", "Ann"),
        ("numbers", "007", "8"),
    ];
    for (actor, kept, removed) in tables {
        // The large row keeps the journal from being cleaned.
        for (key, zip) in [(kept, "1".repeat(5_000)), (removed, String::new())] {
            call(&node, actor, |to| {
                Call::Put(Place::Row, key.into(), address(&zip), to)
            })
            .await?;
        }
        call(&node, actor, |to| Call::Move(removed.into(), None, to)).await?;
    }
    let key_of = async |actor| {
        let rows = call(&cluster.node(0), actor, |to| Call::Get(Place::Row, to)).await?;
        assert_eq!(rows.as_array().map(Vec::len), Some(1));
        Ok::<_, CallError>(rows[0][0].clone())
    };
    Holder::<Settings>::deploy(&cluster).await?;
    assert_eq!(key_of("settings").await?, "Theme");
    Holder::<Names>::deploy(&cluster).await?;
    assert_eq!(key_of("names").await?, "ann");
    Holder::<Numbers>::deploy(&cluster).await?;
    assert!(matches!(key_of("numbers").await, Err(CallError::Codec(_))));
    Holder::<Original>::deploy(&cluster).await?;
    assert_eq!(key_of("numbers").await?, "007");
    Ok(())
}

holder::release!(WithIds: u64, String,
    const VERSION: u32 = 1;
    fn migrate(_: StoredValue<'_>) -> Res<Held<u64>> {
        Ok(Held { value: Some(rand::random()) })
    }
);

#[tokio::test(flavor = "multi_thread")]
async fn a_random_migration_is_stored_before_anybody_sees_it() -> Res {
    let cluster = Cluster::start(3, Holder::<Original>::builder).await?;
    let ways = ["method", "refusal", "state", "committed", "listing"];
    for key in ways {
        put(&cluster.node(0), key, Place::State, &address("1")).await?;
    }
    Holder::<WithIds>::deploy(&cluster).await?;
    let node = cluster.node(0);
    let holder = |key| node.actor::<Holder<WithIds>>(key);
    let id = |state: Option<Held<u64>>| json!(state.and_then(|state| state.value));
    let mut seen = vec![
        get(&node, "method", Place::State).await?,
        call(&node, "refusal", Call::Refuse).await?.unwrap_err(),
        id(holder("state").state().await?),
        id(holder("committed").committed_state().await?),
    ];
    // This activates the actor, and does not read its state.
    holder("listing").timers().await?;
    for node in 0..3 {
        let actors = cluster.node(node).local::<Holder<WithIds>>().await?;
        let listed = actors.into_iter().find(|actor| actor.key == "listing");
        seen.extend(listed.map(|actor| id(Some(actor.state))));
    }
    assert_eq!(seen.len(), ways.len());
    Holder::<WithIds>::deploy(&cluster).await?;
    for (key, seen) in ways.into_iter().zip(seen) {
        assert!(seen.is_u64(), "{key}");
        assert_eq!(
            get(&cluster.node(1), key, Place::State).await?,
            seen,
            "{key}"
        );
    }
    Ok(())
}
