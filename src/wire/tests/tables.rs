//! A sample of a backup with a table, and of each message about tables.

use super::recorded::check_codec;
use crate::call::unreadable::UnreadableKind;
use crate::call::{Maintenance, Version};
use crate::node::admin::requests::transfer::TransferRequest;
use crate::protocol::blob::Blob;
use crate::protocol::history::{HistoryPage, Position, StoredEvent, StoredHistory};
use crate::protocol::snapshot::{Snapshot, SnapshotContent};
use crate::protocol::tables::{StoredTable, TableSize};
use crate::protocol::types::{ActorKind, Key};
use crate::saved;
use crate::saved::Saved;

#[test]
fn what_stores_tables_is_read_and_written_as_recorded() {
    let row = StoredEvent {
        position: "1-1-0102030405060708".parse().expect("a position"),
        time_ms: 1_700_000_000_000,
        data: Blob::from(b"\x92\x07\xa2hi"),
    };
    let backup = Snapshot {
        content: SnapshotContent::State(Blob::from(b"\xc0")),
        tables: vec![StoredTable {
            name: "tickets".into(),
            revision: 0xabcd,
            size: TableSize { rows: 1, bytes: 5 },
            journal: StoredHistory::of_page(HistoryPage::new(1, Position::START, &[row])),
            is_marked: false,
            later: Default::default(),
        }],
        ..Snapshot::default()
    };
    let key = Key::new(ActorKind::of("project"), "7");
    let types = [(key.kind(), "project".to_owned())].into();
    let saved = Saved::of_backup(&key, Version::default(), &saved::serialize(&backup), &types);
    let mut marked = backup.clone();
    marked.tables[0].is_marked = true;
    check_codec("table_backups", &[("a table", backup)]);
    check_codec("marked_tables", &[("a marked table", marked)]);

    let import = TransferRequest::Import {
        actors: vec![saved.expect("it is whole").0],
        replaces: true,
    };
    check_codec("transfer_tables", &[("Import", import)]);

    let name = || "tickets".to_owned();
    let requests = [
        (
            "Discard",
            Maintenance::Discard(UnreadableKind::Table, name()),
        ),
        ("RewriteTable", Maintenance::RewriteTable(name(), 300)),
        ("HasTablePage", Maintenance::HasTablePage(key)),
    ];
    check_codec("table_requests", &requests);
}
