//! The store in `tests/stores/4/tables` has an actor with two tables. The journal of the larger one
//! has pages, overwritten rows and tombstones. The rules of `recorded.rs` apply.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use statekeeper::{CallError, Context, Node, Table};
use statekeeper_harness::WAIT_TIMEOUT;
use tempfile::tempdir;

use super::recorded::{copy, fixtures_dir};
use super::solo;
use crate::actors::pages::has_pages;
use crate::actors::{Res, steady};

const TITLES: Table<u32, String> = Table::new("titles");

/// The number of edits of each title.
const REVISIONS: Table<u32, u8> = Table::new("revisions");

/// The key of a row, and its new value. None removes the row.
type Edit = (u32, Option<String>);

type Content = (BTreeMap<u32, String>, BTreeMap<u32, u8>);

#[derive(Default, Serialize, Deserialize)]
struct Catalogue {}

#[statekeeper::actor(name = "catalogue", tables(TITLES, REVISIONS))]
impl Catalogue {
    async fn edit(&mut self, cx: &Context<Self>, edits: Vec<Edit>) -> Result<(), CallError> {
        let (mut titles, mut revisions) = (cx.table(TITLES).await?, cx.table(REVISIONS).await?);
        for (number, title) in edits {
            match title {
                Some(title) => titles.insert(number, &title)?,
                None => drop(titles.remove(&number)?),
            }
            revisions.insert(number, &(revisions.get(&number).unwrap_or(0) + 1))?;
        }
        Ok(())
    }

    async fn content(&self, cx: &Context<Self>) -> Result<Content, CallError> {
        let (titles, revisions) = (cx.table(TITLES).await?, cx.table(REVISIONS).await?);
        Ok((titles.iter().collect(), revisions.iter().collect()))
    }
}

async fn start(data: &Path) -> Res<Node> {
    let builder = steady(solo::config("solo@127.0.0.1", data)).register(Catalogue::actor());
    Ok(builder.disk().solo().start().await?)
}

fn catalogue(node: &Node) -> CatalogueClient {
    node.actor::<Catalogue>("library").retry_for(WAIT_TIMEOUT)
}

/// The edits of each call. The first writes 160 rows, and each later one changes some of them.
fn calls() -> [Vec<Edit>; 3] {
    let title = |number: u32, text: &str| (number, Some(format!("{text} {number};").repeat(40)));
    [
        (0..160).map(|number| title(number, "title")).collect(),
        (0..160).step_by(7).map(|it| title(it, "new")).collect(),
        (0..160).step_by(11).map(|number| (number, None)).collect(),
    ]
}

fn content_after(edits: impl IntoIterator<Item = Edit>) -> Content {
    let (mut titles, mut revisions) = Content::default();
    for (number, title) in edits {
        match title {
            Some(title) => titles.insert(number, title),
            None => titles.remove(&number),
        };
        *revisions.entry(number).or_default() += 1;
    }
    (titles, revisions)
}

/// Opens a copy of the store, checks it, and checks it again after further edits and a restart.
async fn open(set: &Path) -> Res {
    let data = tempdir()?;
    copy(set, data.path())?;
    let mut edits = calls().concat();
    for _ in 0..2 {
        let node = start(data.path()).await?;
        let catalogue = catalogue(&node);
        assert!(catalogue.content().await? == content_after(edits.clone()));
        let [_, overwrites, _] = calls();
        edits.extend(overwrites.clone());
        catalogue.edit(overwrites).await?;
        node.leave().await?;
    }
    Ok(())
}

#[tokio::test]
async fn recorded_tables_give_their_rows() -> Res {
    open(&fixtures_dir().join("4/tables")).await
}

#[tokio::test]
#[ignore = "slow"]
async fn newly_recorded_stores_with_tables_open() -> Res {
    let data = tempdir()?;
    let node = start(data.path()).await?;
    for edits in calls() {
        catalogue(&node).edit(edits).await?;
    }
    has_pages(&node, 2..=usize::MAX).await;
    node.leave().await?;
    open(data.path()).await?;
    if std::env::var_os("RECORD_STORES").is_some() {
        let set = fixtures_dir().join("4/tables");
        assert!(!set.exists(), "a recorded format never changes");
        copy(data.path(), &set)?;
    }
    Ok(())
}
