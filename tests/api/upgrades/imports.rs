//! Tests which imported values are converted, and that an export loses nothing of a value.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statekeeper::testing;
use tempfile::tempdir;

use super::holder::{self, Call, Holder, Place, Release, call, event, get, put};
use super::*;
use crate::actors::exports::export;
use crate::api::disks::{recorded, solo};

#[derive(Serialize, Deserialize)]
struct Sample<Zip> {
    zip: Zip,
    #[serde(default)]
    floats: Vec<(f32, f64)>,
}

#[derive(Serialize, Deserialize)]
struct WithoutFloats {
    zip: String,
}

holder::release!(Texts: Sample<String>, String);
holder::release!(Numbers: Sample<u32>, u64);
holder::release!(Earlier: WithoutFloats, String);

const PLACES: [Place; 4] = [Place::State, Place::Row, Place::Event, Place::Timer];

async fn start<R: Release>() -> Res<Node> {
    Ok(testing::solo().register(Holder::<R>::new()).start().await?)
}

/// The export of an actor that has this value in each place.
async fn exported(value: &Value) -> Res<String> {
    let node = start::<Texts>().await?;
    for place in PLACES {
        put(&node, "a", place, value).await?;
    }
    export(&node).await
}

/// The fields of an export's line that depend on the bytes of its values.
fn forms(line: &str) -> Res<Value> {
    let line: Value = serde_json::from_str(line)?;
    let version = &line["version"];
    Ok(json!([
        version["forms"],
        version["checksum"],
        line["tables"][0]["bytes"]
    ]))
}

#[tokio::test]
async fn an_import_brings_the_very_bytes_so_floats_stay_short_and_fields_are_kept() -> Res {
    let value = json!({"zip": "01234", "floats": vec![(0.1_f32, 0.1); 100]});
    let lines = exported(&value).await?;
    let earlier = start::<Earlier>().await?;
    earlier.import(lines.as_bytes()).await?;
    assert_eq!(forms(&export(&earlier).await?)?, forms(&lines)?);
    for place in [Place::State, Place::Row] {
        put(&earlier, "a", place, &json!({"zip": "5"})).await?;
    }
    let node = start::<Texts>().await?;
    node.import(export(&earlier).await?.as_bytes()).await?;
    for place in [Place::State, Place::Row] {
        let read = get(&node, "a", place).await?;
        assert_eq!(
            (&read["zip"], &read["floats"]),
            (&json!("5"), &value["floats"])
        );
    }
    Ok(())
}

#[tokio::test]
async fn only_the_values_of_an_edited_line_are_converted() -> Res {
    let lines = exported(&json!({"zip": "01234"})).await?;
    let node = start::<Numbers>().await?;
    node.import(lines.as_bytes()).await?;
    assert!(get(&node, "a", Place::State).await.is_err());
    assert!(event::<Numbers>(&node, "a").await.is_err());
    assert_eq!(forms(&export(&node).await?)?, forms(&lines)?);

    node.import_replacing(lines.replace("01234", "007").as_bytes())
        .await?;
    // The mark of an event or a row from outside outlasts a further export.
    node.import_replacing(export(&node).await?.as_bytes())
        .await?;
    for place in [Place::State, Place::Row] {
        assert_eq!(get(&node, "a", place).await?["zip"], 7);
    }
    assert_eq!(event::<Numbers>(&node, "a").await?["zip"], 7);
    Ok(())
}

/// Release 0.2.19 has imported these actors, with texts and floats in place of their integers.
#[tokio::test]
async fn what_the_previous_release_has_imported_is_converted_where_that_is_reversible() -> Res {
    let data = tempdir()?;
    recorded::copy(&recorded::fixtures_dir().join("4/imported"), data.path())?;
    let builder = steady(solo::config("solo@127.0.0.1", data.path()));
    let node = builder
        .register(Holder::<Numbers>::new())
        .disk()
        .solo()
        .start()
        .await?;
    let expected = json!({"zip": 1234, "floats": [[0.1_f32, 0.1]]});
    let rows = call(&node, "reversible", |to| Call::Get(Place::Row, to)).await?;
    assert_eq!(rows, json!([[7, expected], [8, expected]]));
    assert_eq!(event::<Numbers>(&node, "reversible").await?, expected);
    assert!(get(&node, "padded", Place::Row).await.is_err());
    assert!(event::<Numbers>(&node, "padded").await.is_err());
    // This one has a field and a table that its program had removed, and lacks a later field.
    let expected = json!({"zip": 5, "floats": []});
    assert_eq!(get(&node, "stale", Place::State).await?, expected);
    assert_eq!(get(&node, "stale", Place::Row).await?, Value::Null);
    put(&node, "stale", Place::State, &json!({"zip": 6})).await?;
    let lines = export(&node).await?;
    assert!(
        !lines.contains("removed") && lines.contains("01234"),
        "{lines}"
    );
    Ok(node.leave().await?)
}
