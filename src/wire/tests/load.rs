//! Samples of the messages about the load of the members, for `recorded.rs`.

use super::super::*;
use super::backup::{RESTORED, repository};
use super::recorded::check;
use super::samples::{id, somewhere};
use crate::protocol::load::RepositoryProblem::{Failing, Gone, Marked, OtherCluster};
use crate::protocol::load::{
    Activity, BackupStatus, JobLoad, LostGroup, LostMembers, MemberRole, NodeLoad,
    RepositoryStatus, RestorePointAge, StoppedNode,
};
use crate::protocol::memory::Usage;
use crate::protocol::sends::pause::PauseReport;
use crate::protocol::types::{Member, Millis};
use crate::protocol::view::View;

/// A view that has admitted a newcomer before the copies of a lost member were replaced.
fn degraded_view() -> View {
    let member = Member {
        reports_load: true,
        ..somewhere("a@h")
    };
    let mut view = View::alone(ClusterId(1), member.clone());
    view.set_vanished(vec![(id("b@h"), member.site), (id("c@h"), None)]);
    view
}

fn load() -> NodeLoad {
    NodeLoad {
        memory: Usage {
            sample: 1,
            budget: 1 << 40,
            resident: 3,
            used: 4,
            active: 5,
            stored: 6,
            margin: 7,
            for_growth: 0,
            refuses_copies: true,
            reserves_for_failover: false,
            offloadable: None,
            offloaded: 0,
        },
        actors: Activity {
            busy: vec![(ActorKind::of("room"), 8)],
            is_available: true,
            is_stable: false,
            release: 9,
            moves: 10,
            asks: 11,
            answers: 12,
            jobs: JobLoad::default(),
        },
        pause: None,
        import_ms: 0,
        stalled_rebalance: 0,
        lost: None,
        restore_point: None,
        lacks_capacity: false,
        backups: None,
    }
}

#[test]
fn the_load_and_a_degraded_view_are_read_and_written_as_recorded() {
    let epoch = Epoch(300);
    let ping = |load| membership::Msg::Ping {
        epoch,
        sent: Millis(70_000),
        unheard: Vec::new(),
        pong: None,
        can_wait: false,
        disk: None,
        load: Some(Box::new(load)),
    };
    let exporting = NodeLoad {
        pause: Some(PauseReport {
            counter: 3,
            echoes: vec![(id("b@h"), 5)],
        }),
        ..load()
    };
    let importing = NodeLoad {
        import_ms: 9_000,
        ..load()
    };
    let mut with_jobs = load();
    with_jobs.actors.jobs = JobLoad {
        count: 13,
        max: 14,
        of_types: vec![((ActorKind::of("room"), "mail".into()), 15)],
    };
    let mut stalled = load();
    stalled.stalled_rebalance = 16;
    let mut with_lost = load();
    let role = MemberRole {
        is_host: true,
        has_disk: false,
    };
    let group = LostGroup {
        full_size: 18,
        nodes: vec![(id("c@h").name, 19)],
    };
    with_lost.lost = Some(LostMembers {
        revision: 17,
        groups: vec![(role, group)],
        stopped: Vec::new(),
    });
    let stopped = StoppedNode {
        name: id("d@h").name,
        since_ms: 23,
        has_stepped_out: true,
    };
    let with_stopped = NodeLoad {
        lost: Some(LostMembers {
            stopped: vec![stopped],
            ..LostMembers::default()
        }),
        lacks_capacity: true,
        ..load()
    };
    let mut with_point = load();
    with_point.restore_point = Some(RestorePointAge {
        cluster: ClusterId(20),
        revision: 21,
        age_ms: 22,
    });
    let status = |problem| RepositoryStatus {
        report: repository(problem),
        revision: 24,
        age_ms: 25,
        point_age_ms: Some(26),
        is_forgotten: true,
    };
    let mut with_backups = load();
    with_backups.backups = Some(BackupStatus {
        cluster: ClusterId(20),
        repositories: [Gone, OtherCluster, Failing, Marked].map(status).into(),
        restored: RESTORED,
    });
    let (view, asked) = (degraded_view(), epoch);
    let samples = [
        ("Ping: load", ping(load())),
        ("Ping: export pause", ping(exporting)),
        ("ViewIs: degraded", membership::Msg::ViewIs { view, asked }),
        ("Ping: import", ping(importing)),
        ("Ping: jobs", ping(with_jobs)),
        ("Ping: stalled rebalance", ping(stalled)),
        ("Ping: lost members", ping(with_lost)),
        ("Ping: restore point", ping(with_point)),
        ("Ping: stopped members", ping(with_stopped)),
        ("Ping: backups", ping(with_backups)),
    ];
    check("load", &samples, control, |bytes| read_control(bytes).ok());
}
