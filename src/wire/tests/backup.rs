//! A sample of each request of the `backup` commands, of each reply, and of their key scans.

use super::recorded::{check_all_variants, check_codec};
use crate::call::Version;
use crate::node::admin::requests::backup::{
    ActorVersion, BackupReply, BackupRequest, ClusterDescription, VersionPage,
};
use crate::node::admin::requests::transfer::{TransferReply, TransferRequest};
use crate::protocol::blob::Blob;
use crate::protocol::engine::{
    Capture, CapturePage, ChangeCursor, ListedVersion, Msg, Page, Selection,
};
use crate::protocol::load::{RepositoryProblem, RepositoryReport, RestoredData};
use crate::protocol::types::{ActorKind, ClusterId, Epoch, Key, NodeId, ViewId};
use crate::saved::{Saved, SavedContent};

const HASHES: [u64; 2] = [1 << 60, 1 << 61];

pub(super) const RESTORED: RestoredData = RestoredData {
    revision: 9,
    from_cluster: 8,
    has_held_work: true,
};

pub(super) fn repository(problem: RepositoryProblem) -> RepositoryReport {
    RepositoryReport {
        id: 12,
        location: "/backup".to_owned(),
        place: 11,
        is_service: true,
        problem: Some(problem),
    }
}

#[test]
fn backup_requests_are_read_and_written_as_recorded() {
    let shard = 3;
    let from = 1 << 59;
    let since = Some(Blob::from(b"a cursor"));
    let hashes = HASHES.into();
    let report = BackupRequest::Report {
        cluster: 7,
        time_ms: 1_700_000_000_000,
        repository: None,
    };
    let named_report = BackupRequest::Report {
        cluster: 7,
        time_ms: 0,
        repository: Some(repository(RepositoryProblem::Gone)),
    };
    let restored = BackupRequest::Restored {
        from_cluster: Some(8),
        has_held_work: true,
    };
    let end = BackupRequest::EndRestore {
        since: Some(300),
        accepts_loss: true,
    };
    let requests = [
        ("Describe", BackupRequest::Describe),
        ("Versions", BackupRequest::Versions { shard, from }),
        ("Changes", BackupRequest::Changes { shard, from, since }),
        (
            "Fetch",
            BackupRequest::Fetch {
                shard,
                hashes,
                knows_failed_work: false,
            },
        ),
        ("Pause", BackupRequest::Pause(300)),
        ("Renew", BackupRequest::Renew(300)),
        ("Resume", BackupRequest::Resume(300)),
        ("Report", report),
        (
            "BeginRestore",
            BackupRequest::BeginRestore {
                command: 300,
                abandons: true,
            },
        ),
        ("EndRestore", end),
        ("Report: a repository", named_report),
        ("Restored", restored),
        ("Forget", BackupRequest::Forget("/backup".to_owned())),
    ];
    check_all_variants(&requests);
    let requests = requests.map(|(name, request)| (name, TransferRequest::Backup(request)));
    check_codec("backup_requests", &requests);
}

#[test]
fn backup_replies_are_read_and_written_as_recorded() {
    let next = Some(1 << 62);
    let version = Version {
        generation: 3,
        number: 300,
    };
    let description = ClusterDescription {
        cluster: 7,
        epoch: 300,
        serves: true,
        lost_at: 200,
        has_stores: true,
        has_possible_loss: true,
        missing: vec!["a@h".to_owned()],
        restoring_since: Some(250),
        ..ClusterDescription::default()
    };
    let with_backups = BackupReply::Cluster(ClusterDescription {
        can_hold: true,
        restored: Some(RESTORED),
        repositories: vec![(11, 12)],
        ..description.clone()
    });
    let cluster = BackupReply::Cluster(description);
    let versions = BackupReply::Versions(VersionPage {
        actors: vec![ActorVersion {
            actor_type: "player".to_owned(),
            key: "a".to_owned(),
            version,
            is_tombstone: true,
        }],
        next,
        is_incomplete: true,
    });
    let changes = BackupReply::Changes {
        hashes: HASHES.into(),
        next,
        cursor: Blob::from(b"a cursor"),
    };
    let fetched = BackupReply::Fetched {
        actors: vec![Saved {
            actor_type: "player".to_owned(),
            key: "a".to_owned(),
            version,
            content: SavedContent::default(),
        }],
        unavailable: HASHES.into(),
        next,
    };
    let replies = [
        ("Done", BackupReply::Done),
        ("Lapsed", BackupReply::Lapsed),
        ("Cluster", cluster),
        ("Versions", versions),
        ("Changes", changes),
        ("Fetched", fetched),
        ("Cluster: backups", with_backups),
    ];
    check_all_variants(&replies);
    let replies = replies.map(|(name, reply)| (name, TransferReply::Backup(reply)));
    check_codec("backup_replies", &replies);
}

#[test]
fn the_key_scans_of_a_backup_are_read_and_written_as_recorded() {
    let cursors = vec![ChangeCursor {
        member: NodeId::new("a@h", 7),
        view: ViewId {
            epoch: Epoch(3),
            cluster: ClusterId(9),
        },
        round: 300,
    }];
    let captures = [
        ("Versions", Capture::Versions),
        ("Hashes", Capture::Hashes(HASHES.into())),
        ("Changes: start", Capture::Changes(None)),
        ("Changes", Capture::Changes(Some(cursors.clone()))),
    ];
    check_all_variants(&captures);
    let request = |capture| Msg::ListKeys {
        token: 5,
        kind: ActorKind(0),
        from: 1 << 59,
        to: Some(u64::MAX),
        selection: Some(Box::new(Selection::of_capture(capture))),
    };
    let capture = CapturePage {
        versions: vec![ListedVersion {
            key: Key::new(ActorKind::of("player"), "a"),
            gen_: Epoch(3),
            ver: 300,
            is_tombstone: true,
        }],
        unavailable: vec![1 << 59],
        changed: HASHES.into(),
        cursors,
        has_lapsed: true,
    };
    let page = Page {
        to: 1 << 62,
        count: Some(0),
        backups: Some(Vec::new()),
        capture: Some(Box::new(capture)),
        ..Page::default()
    };
    let mut samples = Vec::from(captures.map(|(name, capture)| (name, request(capture))));
    samples.push(("Keys", Msg::Keys { token: 5, page }));
    check_codec("backup_scans", &samples);
}
