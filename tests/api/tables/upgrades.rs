//! A later release of the project, written by hand: its rows have another field, and an index.

use serde::{Deserialize, Serialize};
use statekeeper::{
    Answer, Context, GenServer, ReplyTo, StoredValue, Table, TableIndex, TableType, UnreadableKind,
};

use super::*;
use crate::actors::actor;
use crate::actors::project::Ticket;

const BY_LENGTH: TableIndex<Measured, usize> = TableIndex::new("by_length", |row| row.length);

#[derive(Serialize, Deserialize)]
struct Measured {
    text: String,
    length: usize,
}

/// The release after this one has dropped the migration of rows.
#[derive(Clone, Copy)]
struct Later<const MIGRATES: bool>;

impl<const MIGRATES: bool> Later<MIGRATES> {
    const TICKETS: Table<u32, Measured> = Table::new("tickets").version(1, |_, stored| {
        if !MIGRATES {
            return Err("this version is too old".into());
        }
        let Ticket { text, .. } = stored.read()?;
        let length = text.len();
        Ok(Measured { text, length })
    });
}

/// Replies with the number of rows, and the key of the longest.
#[derive(Serialize, Deserialize)]
struct Longest(ReplyTo<(usize, Option<u32>)>);

impl<const MIGRATES: bool> GenServer for Later<MIGRATES> {
    const NAME: &'static str = "project";
    const VERSION: u32 = 1;
    const TABLES: &'static [TableType] = &[TableType::of(&Self::TICKETS)];
    type State = Project;
    type Call = Longest;

    async fn init(&self, _: &Context<Self>) -> Res<Project> {
        Ok(Project::default())
    }

    fn migrate(_: u32, stored: StoredValue<'_>) -> Res<Project> {
        stored.read()
    }

    async fn handle_call(&self, cx: &Context<Self>, call: Longest, _: &mut Project) -> Res<Answer> {
        let tickets = cx.table(Self::TICKETS).await?;
        let longest = tickets.index(BY_LENGTH).await?.iter().next_back();
        let reply = (tickets.len(), longest.map(|(number, _)| number));
        call.0.reply(&reply)
    }
}

async fn deploy<const MIGRATES: bool>(cluster: &Cluster) -> Res {
    for node in 0..3 {
        let builder = |config| steady(config).register(Later::<MIGRATES>);
        cluster.upgrade(node, builder).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn rows_are_migrated_at_their_load_and_stored_so_by_the_command() -> Res {
    let cluster = Cluster::start(3, hosting).await?;
    let first = project(&cluster.node(0), KEY);
    Tickets::default().fill(&first, 2_000, "a").await?;
    first.edit(vec![put(77..78, &"b".repeat(2_000))]).await??;
    let longest = async || {
        let project = actor::<Later<true>>(&cluster.node(1), KEY);
        project.call(Longest).await
    };

    deploy::<false>(&cluster).await?;
    let error = longest().await.unwrap_err().to_string();
    assert!(error.contains("'tickets'") && error.contains("too old"));
    let mut items = (0..3).flat_map(|node| cluster.node(node).unreadable());
    assert!(items.any(|item| item.kind == UnreadableKind::Table));

    deploy::<true>(&cluster).await?;
    assert_eq!(longest().await?, (2_000, Some(77)));
    for count in [1, 0] {
        let lines = command(&cluster.node(0), "migrate project").await?;
        assert_eq!(lines[1], format!("rewritten tables: {count}"));
    }
    deploy::<false>(&cluster).await?;
    assert_eq!(longest().await?, (2_000, Some(77)));
    Ok(())
}

#[test]
#[should_panic(expected = "project table labels is gone")]
fn the_check_of_compatibility_finds_a_table_that_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("project.txt");
    std::panic::catch_unwind(|| testing::assert_compatible::<Project>(&file)).unwrap_err();
    testing::assert_compatible::<Later<true>>(&file);
}
