//! A sample of a backup with a job, of its export, and of each request and reply about jobs.

use super::flagless;
use super::recorded::{check, check_all_variants, check_codec};
use crate::call::{self, Operation};
use crate::encoding;
use crate::node::admin::requests::transfer::TransferRequest;
use crate::protocol::blob::Blob;
use crate::protocol::jobs::{JobId, JobReply, JobRequest, JobTable, StoredJob};
use crate::protocol::snapshot::{self, Snapshot, SnapshotContent};
use crate::protocol::types::{Epoch, Member, NodeId};
use crate::saved;
use crate::saved::{Saved, SavedContent, SavedJob};

fn job() -> StoredJob {
    StoredJob {
        name: "order 7".into(),
        kind: "charge".into(),
        id: JobId([9; 16]),
        input: Blob::from(b"an input"),
        started_ms: 1_700_000_000_000,
        attempt: 5,
        runner: Some((NodeId::new("a@h", 7), Epoch(300))),
        failures: 2,
        losses: 1,
        retry_ms: 1_700_000_002_000,
        error: "why".to_owned(),
        is_paused: true,
        ..StoredJob::default()
    }
}

#[test]
fn what_stores_jobs_is_read_and_written_as_recorded() {
    let backup = Snapshot {
        content: SnapshotContent::State(Blob::from(b"state")),
        jobs: JobTable(vec![job()]),
        ..Snapshot::default()
    };
    let with_send_state = Snapshot {
        send_state: Some(Box::default()),
        ..backup.clone()
    };
    let mut with_retry = backup.clone();
    with_retry.jobs.0[0].retry_of = Some(JobId([8; 16]));
    let samples = [
        ("a job", backup),
        ("a job and a mailbox", with_send_state),
        ("a retried job", with_retry),
    ];
    for bytes in samples.iter().map(|(_, it)| saved::serialize(it)) {
        assert_eq!(
            (
                snapshot::job_count(&bytes),
                snapshot::has_sends_or_marks(&bytes)
            ),
            (1, false)
        );
    }
    check_codec("job_backups", &samples);

    let member = Member {
        knows_jobs: true,
        stopped_gracefully: Some(6),
        ..flagless(NodeId::new("a@h", 7), "10.0.0.1:4000")
    };
    check_codec("job_members", &[("a member with jobs", member)]);

    let content = SavedContent {
        jobs: vec![SavedJob::of(job())],
        ..SavedContent::default()
    };
    let saved = Saved {
        actor_type: "order".to_owned(),
        key: "7".to_owned(),
        version: call::Version::default(),
        content,
    };
    let import = TransferRequest::Import {
        actors: vec![saved],
        replaces: true,
    };
    check_codec("transfer_jobs", &[("Import", import)]);
}

#[test]
fn requests_and_replies_about_jobs_are_read_and_written_as_recorded() {
    let (id, attempt, a_call) = (job().id, job().attempt_id(), Blob::from(b"a call"));
    let why = || "why".to_owned();
    let requests = [
        ("Begin", JobRequest::Begin(id)),
        ("Call", JobRequest::Call(attempt.clone(), a_call.clone())),
        ("End", JobRequest::End(attempt.clone(), a_call)),
        ("Fail", JobRequest::Fail(attempt, why())),
        ("Release", JobRequest::Release(id)),
        ("BeginIsolated", JobRequest::BeginIsolated(id)),
        (
            "Keep",
            JobRequest::Keep(job().attempt_id(), Blob::from(b"a call")),
        ),
        ("Deliver", JobRequest::Deliver(job().attempt_id())),
    ];
    let write = |request: &JobRequest| call::of_job(request).call().to_vec();
    check(
        "job_requests",
        &requests,
        write,
        |bytes| match Operation::read(bytes)? {
            Operation::Job(asked) => call::job_request(asked),
            _ => None,
        },
    );
    check_all_variants(&requests);

    let replies = [
        ("Run", JobReply::Run(Box::new(job()))),
        ("Report", JobReply::Report(Box::new(job()))),
        ("Wait", JobReply::Wait(200, why())),
        ("Gone", JobReply::Gone),
        ("Dropped", JobReply::Dropped(why())),
        ("Isolate", JobReply::Isolate),
        ("Deliver", JobReply::Deliver(job().attempt_id())),
    ];
    let write = |reply: &JobReply| call::answered(reply).expect("it is written").to_vec();
    check("job_replies", &replies, write, |bytes| {
        encoding::read(call::read_outcome(bytes).ok()?).ok()
    });
    check_all_variants(&replies);
}
