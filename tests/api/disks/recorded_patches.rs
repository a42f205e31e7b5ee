//! The store in `tests/stores/4/patches` has patches with one delta and with several. They also
//! hold the replies to calls with ids. The rules of `recorded.rs` apply.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use statekeeper::{Answer, Context, GenServer, Node, ReplyTo};
use tempfile::tempdir;

use super::recorded::{copy, fixtures_dir, format_of};
use super::{flush, offsets_of, records_in, solo};
use crate::actors::{Res, actor, steady};

const KEY: &str = "chronicle";

/// The dedup window keeps the replies of so many calls, however old they are.
const EDITS: usize = 30;

struct Manuscript;

/// Replaces a range of the text. The reply is the former content of that range.
#[derive(Serialize, Deserialize)]
struct Splice(usize, usize, String, ReplyTo<String>);

impl GenServer for Manuscript {
    const NAME: &'static str = "manuscript";
    type State = String;
    type Call = Splice;

    async fn init(&self, _: &Context<Self>) -> Res<String> {
        Ok(String::new())
    }

    async fn handle_call(&self, _: &Context<Self>, call: Splice, text: &mut String) -> Res<Answer> {
        let Splice(start, end, new, to) = call;
        let former = text[start..end].to_owned();
        text.replace_range(start..end, &new);
        to.reply(&former)
    }
}

async fn start(data: &Path) -> Res<Node> {
    let builder = steady(solo::config("solo@127.0.0.1", data));
    Ok(builder.register(Manuscript).disk().solo().start().await?)
}

/// The range and the new text of an edit. The first one writes the base.
fn edit(number: usize) -> (usize, usize, String) {
    if number == 0 {
        return (
            0,
            0,
            (0..1_200).map(|line| format!("line {line}\n")).collect(),
        );
    }
    let start = number * 3_701 % 10_000;
    (start, start + number, format!("<edit {number}>"))
}

/// Makes or repeats all edits, and checks their replies and the state.
async fn edit_all(node: &Node) -> Res {
    let mut expected = String::new();
    for number in 0..EDITS {
        let (start, end, new) = edit(number);
        let manuscript = actor::<Manuscript>(node, KEY).with_id(number as u64);
        let reply = manuscript
            .call(|to| Splice(start, end, new.clone(), to))
            .await?;
        assert_eq!(reply, expected[start..end], "edit {number}");
        expected.replace_range(start..end, &new);
        // Checkpoints get one edit and four edits in turn.
        if number % 5 < 2 {
            flush(node).await?;
        }
    }
    assert!(actor::<Manuscript>(node, KEY).state().await? == Some(expected));
    Ok(())
}

/// Opens a copy of the store, and checks it.
async fn open(set: &Path) -> Res {
    assert_eq!(format_of(set)?, "4");
    let data = tempdir()?;
    copy(set, data.path())?;
    for _ in 0..2 {
        let node = start(data.path()).await?;
        let manuscript = actor::<Manuscript>(&node, KEY);
        let recovered = manuscript.state().await?;
        edit_all(&node).await?;
        assert!(manuscript.state().await? == recovered, "an edit was lost");
        node.leave().await?;
    }
    Ok(())
}

#[tokio::test]
async fn recorded_patches_give_their_state_and_their_replies() -> Res {
    open(&fixtures_dir().join("4/patches")).await
}

#[tokio::test]
#[ignore = "slow"]
async fn newly_recorded_stores_with_patches_open() -> Res {
    let data = tempdir()?;
    let node = start(data.path()).await?;
    edit_all(&node).await?;
    node.leave().await?;
    open(data.path()).await?;
    if std::env::var_os("RECORD_STORES").is_some() {
        let logs = records_in(data.path()).into_iter().map(fs::read);
        let log = logs.collect::<Result<Vec<_>, _>>()?.concat();
        assert_eq!(
            offsets_of("line 1199", &log).len(),
            1,
            "the log has one base"
        );
        // A patch and its trailer both have the key.
        let patches = offsets_of(KEY, &log).len() / 2;
        assert!(
            patches < EDITS / 2,
            "few patches have several deltas; record again"
        );
        let set = fixtures_dir().join("4/patches");
        assert!(!set.exists(), "a recorded format never changes");
        copy(data.path(), &set)?;
    }
    Ok(())
}
