//! A backup service under transfers and deletions, while nodes, the service and its S3 server are
//! killed.

use std::thread;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal;
use serde_json::json;
use statekeeper_harness::accounts::{Accounts, balance, total};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::{has, lock, seeded_rng, wait_until};

use super::s3::{REPOSITORY, S3Store};

const ACCOUNTS: u64 = 100;
const TOTAL: i64 = 1_000 * ACCOUNTS as i64;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Node(&'static str),
    Service,
    Store,
}

/// The service prefers the node `a`.
const VICTIMS: [Victim; 4] = [
    Victim::Node("a"),
    Victim::Service,
    Victim::Node("c"),
    Victim::Store,
];

fn start_service(bank: &Accounts) -> KillOnDrop {
    let sandbox = &bank.cluster.sandbox;
    let mut command = bank.command(&format!("backup create {REPOSITORY} --every 1s"));
    command
        .env("RCLONE_RETRIES", "1")
        .env("RCLONE_LOW_LEVEL_RETRIES", "1")
        .env("TMPDIR", sandbox.path("home"))
        .stdout(sandbox.open_log("service"))
        .stderr(sandbox.open_log("service"));
    KillOnDrop::spawn(&mut command)
}

/// Waits until the service prints that text once more.
#[track_caller]
fn wait_for_next(bank: &Accounts, text: &str) {
    let count = || bank.cluster.sandbox.log("service").matches(text).count();
    let before = count();
    wait_until(text, || count() > before);
}

#[test]
#[ignore = "slow"]
fn every_point_in_s3_has_the_right_sum_and_no_deleted_actor_through_kills() {
    if !has("weed") || !has("rclone") {
        return;
    }
    let mut rng = seeded_rng();
    let further = (0..at_depth(0, 0, 40)).filter_map(|_| rng.pick(&VICTIMS));
    let victims = Vec::from_iter(VICTIMS.into_iter().chain(further));
    let bank = Accounts::start(3);
    let mut store = S3Store::start(&bank.cluster.sandbox);
    bank.call_each("k", 0..ACCOUNTS, json!({"Deposit": 1_000}));
    bank.under_load(ACCOUNTS, || {
        let mut service = start_service(&bank);
        for victim in victims {
            wait_for_next(&bank, "created ");
            // The kill may hit any step of the next point.
            thread::sleep(Duration::from_millis(rng.between(0, 1_500)));
            eprintln!("killing {victim:?}");
            match victim {
                Victim::Node(name) => {
                    let dead = bank.cluster.kill9(name);
                    wait_for_next(&bank, "created ");
                    bank.cluster.restart(&dead);
                    bank.wait_safe();
                }
                Victim::Service => {
                    drop(service);
                    service = start_service(&bank);
                }
                Victim::Store => {
                    store.kill9();
                    wait_for_next(&bank, "error: ");
                    store.restart();
                }
            }
        }
        wait_for_next(&bank, "created ");
        service.signal(Signal::SIGTERM);
        assert!(service.wait_for_end().success());
    });

    assert!(!store.rclone("lsf -R s3:backups").contains("manifest"));
    // One copy is faster than a download of each chain.
    store.rclone("copy safe:bank copy");
    let points = bank.points("copy");
    let mut checked_deletions = 0;
    for point in &points {
        let lines = bank.export_point("copy", point);
        assert_eq!(
            total(&lines),
            TOTAL,
            "money is lost or counts twice: {point}"
        );
        assert_eq!(point["marks"], json!([]), "{point}");
        let end: jiff::Timestamp = serde_json::from_value(point["time"].clone()).expect("a time");
        let pause = Duration::from_millis(point["pause_ms"].as_u64().expect("a number"));
        let start = SystemTime::try_from(end).expect("a time") - pause;
        for (key, _) in lock(&bank.closed).iter().filter(|(_, time)| *time < start) {
            assert_eq!(
                balance(&lines, key),
                None,
                "the deletion of {key} is lost: {point}"
            );
            checked_deletions += 1;
        }
    }
    assert!(points.len() > VICTIMS.len() && checked_deletions > 0);

    let restored = Accounts::start(2);
    store.configure(&restored.cluster.sandbox);
    restored.output(&format!("backup restore {REPOSITORY}"));
    restored.output("cluster resume-import");
    assert_eq!(total(&restored.settled_export()), TOTAL);
}
