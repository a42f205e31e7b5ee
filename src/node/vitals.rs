//! Collects the metrics (vitals) of a node on request.

use std::sync::atomic::Ordering::Relaxed;

use crate::call::meter::Meters;
use crate::encoding;
use crate::error::CallError;
use crate::http_stats::HttpStats;
use crate::inspect::MethodStats;
use crate::inspect::work::{JobInfo, SlowHandler, WaitingSends};
use crate::protocol::engine::Holdings;
use crate::runtime::disk_writer::DiskWriter;
use crate::util::clock;
use crate::util::sync::lock;
use crate::vitals::{Alarm, RepositoryInfo, Vitals};

use super::Node;
use super::alarms::lag;
use super::slow_handlers;
use super::{jobs, sends};

/// A state of at most this size is read without a limit on memory.
const SMALL_STATE_BYTES: usize = 4 * 1024;

impl Node {
    /// The metrics of this node, for a monitoring system. They are collected now; the actor counts
    /// are as of the last tick.
    #[doc(alias = "metrics")]
    pub fn vitals(&self) -> Vitals {
        let (shared, stats) = (&self.shared, &self.shared.stats);
        let (view, holdings) = (self.view(), self.holdings());
        let disk = self.own_disk();
        let (behind, disk_bytes) = disk.map_or((None, None), |it| (it.behind, it.bytes));
        let (memory, activity) = (shared.memory(), lock(&shared.rebalancer).own().clone());
        let report = sends::report(shared, 1);
        let (jobs, job_counts) = (jobs::summary(shared), &shared.jobs().counts);
        let sync_latency = shared.disk.writer().map(DiskWriter::sync_latency);
        let repositories = lock(&stats.backup_status).repositories(shared.lease.now());
        let repositories: Vec<_> = repositories.iter().map(RepositoryInfo::new).collect();
        let ledger = memory.ledger();
        let (usage, offload) = (ledger.own(), shared.offload_counts());
        Vitals {
            is_ready: self.is_ready(),
            epoch: view.epoch.0,
            members: view.members.len() as u64,
            backups: stats.backups.load(Relaxed),
            lease_ms: shared.net().map(|_| clock::ms_of(shared.lease.left())),
            nodes_joined: stats.joined.load(Relaxed),
            nodes_lost: stats.lost.load(Relaxed),
            awake: holdings.owned as u64,
            at_rest: holdings.loose as u64,
            kept: holdings.kept as u64,
            copies_missing: match stats.may_lack_copies.load(Relaxed) {
                true => holdings.under_replicated as u64,
                false => 0,
            },
            waiting_calls: shared
                .shards
                .iter()
                .map(|it| it.load.clients() as u64)
                .sum(),
            waiting_bytes: self.waiting_bytes() as u64,
            crashes: shared.this_node.throttles.crashes.total(),
            disk_behind_ms: behind.map(clock::ms_of),
            disk_bytes,
            calls: stats.meters.get().map(Meters::counts).unwrap_or_default(),
            alarms: self.alarms(),
            memory_used: usage.used,
            memory_max: memory.budget(),
            memory_resident: memory.resident(),
            memory_stored: usage.stored,
            memory_active: usage.active,
            memory_after_failover: ledger.after_failover(),
            writes_refused: memory.refused(),
            actors_max: shared.config.actors_max as u64,
            disk_max: shared.disk.writer().map(DiskWriter::bytes_max),
            disk_capacity: shared.disk.writer().map(DiskWriter::capacity),
            state_max: encoding::VALUE_BYTES_MAX as u64,
            largest_states: shared.largest_states(),
            busy: activity.busy.iter().map(|(_, count)| count).sum(),
            moves: activity.moves,
            sends_delivered: report.counts.delivered,
            sends_refused: report.counts.refused,
            sends_dropped: report.counts.dropped,
            sends_in_doubt: report.counts.in_doubt,
            sends_waiting: report.waiting,
            sends_oldest_ms: sends::oldest_ms(&report, clock::now_ms()),
            jobs_running: jobs.running,
            jobs_waiting: jobs.waiting,
            jobs_max: shared.jobs().permits.max() as u64,
            jobs_oldest_ms: jobs.oldest_ms,
            jobs_highest_attempt: jobs.highest_attempt,
            job_attempts: job_counts.attempts.load(Relaxed),
            job_errors: job_counts.errors.load(Relaxed),
            jobs_completed: job_counts.completed.load(Relaxed),
            jobs_failed: job_counts.failed.load(Relaxed),
            jobs_dropped: job_counts.dropped.load(Relaxed),
            unreadable: self.unreadable().len() as u64,
            dead_letters: shared.dead_letters(),
            offloaded: offload.records,
            offloaded_bytes: offload.bytes,
            offloaded_damaged: offload.damaged,
            memory_tables: shared.memory().tables.bytes() as u64,
            table_loads: shared.memory().tables.loads.load(Relaxed),
            work_behind_ms: lag::behind_ms(shared),
            missing_members: self.missing_members(),
            disk_sync_ms: sync_latency.map(clock::ms_of),
            restore_point_age_ms: repositories
                .iter()
                .filter_map(|repository| repository.restore_point_age_ms)
                .max(),
            repositories,
            loads: shared
                .disk
                .writer()
                .map(DiskWriter::load_counts)
                .unwrap_or_default(),
        }
    }

    /// Enables counts and latency histograms for the calls of this node's clients, for
    /// [`Vitals::calls`].
    pub fn count_calls(&self) {
        let meters = self.shared.stats.meters.get_or_init(Meters::new);
        // A counter that appears with its first failure shows no increase.
        for (kind, hosted) in &self.shared.types {
            if !hosted.meter().spec.is_built_in() {
                meters.of(*kind, hosted.name());
            }
        }
    }

    /// The figures of each method on this node.
    #[doc(hidden)]
    pub fn method_stats(&self) -> Vec<MethodStats> {
        self.shared.this_node.meters.stats()
    }

    /// How many bytes the bodies of HTTP requests may take. So may the responses that are not read.
    pub(crate) fn memory_for_http(&self) -> usize {
        self.shared.memory().for_clients()
    }

    /// The memory budget, which the default limits of HTTP follow. 0 if there is none.
    pub(crate) fn budget_for_http(&self) -> usize {
        let bytes = self.shared.memory().budget().unwrap_or(0);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The memory budget without the records that must stay in memory. The default limit on HTTP
    /// connections follows it.
    pub(crate) fn budget_for_connections(&self) -> usize {
        let usage = self.shared.memory().usage();
        let pinned = usage.stored.saturating_sub(usage.offloadable.unwrap_or(0));
        self.budget_for_http().saturating_sub(pinned as usize)
    }

    /// Waits until this node has the memory to read a state, and returns a guard for that read. The
    /// size of the state is not known yet, so the largest one on this node counts.
    pub(crate) async fn admit_state_read(&self) -> Result<impl Send + use<>, CallError> {
        let reads = &self.shared.subscriptions.feeds.reads;
        match self.shared.memory().largest_state() {
            ..=SMALL_STATE_BYTES => Ok(None),
            bytes => reads.admit(bytes).await.map(Some),
        }
    }

    /// The statistics that the HTTP API and the HTTP server share.
    #[doc(hidden)]
    pub fn http_stats(&self) -> &HttpStats {
        self.shared.stats.http.get_or_init(HttpStats::default)
    }

    /// How many calls this node's actors have dropped because another call had their id.
    pub(crate) fn reused_ids(&self) -> u64 {
        self.shared.this_node.throttles.reused_ids.total()
    }

    /// How the log of this node shows keys.
    pub(crate) fn key_policy(&self) -> &crate::call::key_privacy::KeyPolicy {
        &self.shared.this_node.key_policy
    }

    /// Lists this node's active alarms, the most severe first. The log records when each alarm is
    /// raised and cleared. The guide has [the list](crate::guide::monitoring#alarms).
    ///
    /// An alarm whose cause is normal for a moment is raised after three seconds. The log target is
    /// `statekeeper::alarm`.
    pub fn alarms(&self) -> Vec<Alarm> {
        lock(&self.shared.stats.alarms).clone()
    }

    /// Lists the [sends](crate::Context::send) that wait in the outboxes of this node's active
    /// actors, as of the last tick. Each entry is one pair of sender and receiver. The oldest comes
    /// first, and at most 1,000 are listed. The guide explains
    /// [the reasons](crate::guide::troubleshooting#sends-wait).
    #[doc(alias = "outbox")]
    pub fn waiting_sends(&self) -> Vec<WaitingSends> {
        sends::waiting(&self.shared).items
    }

    /// Lists the [jobs](crate::Job) of this node's active actors, the oldest first. Beyond those
    /// that run, a node knows at most 10,000 that wait.
    ///
    /// While over 5,000 jobs of a type wait, the list omits those that begin a backoff. The command
    /// `actor show` always has all jobs of its actor.
    pub fn jobs(&self) -> Vec<JobInfo> {
        jobs::list(&self.shared)
    }

    /// Lists the handlers on this node that have been waiting for a second or more, each with its
    /// actor and its call. The oldest comes first, and at most 1,000 are listed. A handler that
    /// blocks its thread without ever suspending is not listed. The guide explains
    /// [the consequences](crate::guide::actors#slow-handlers).
    #[doc(alias = "busy actors")]
    pub fn slow_handlers(&self) -> Vec<SlowHandler> {
        slow_handlers::list(&self.shared).items
    }

    /// Sums the record counts of all shards.
    pub(super) fn holdings(&self) -> Holdings {
        let shards = self
            .shared
            .shards
            .iter()
            .map(|shard| *lock(&shard.holdings));
        shards.fold(Holdings::default(), |all, shard| Holdings {
            owned: all.owned + shard.owned,
            kept: all.kept + shard.kept,
            loose: all.loose + shard.loose,
            under_replicated: all.under_replicated + shard.under_replicated,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::NodeName;
    use crate::vitals::{AlarmKind, CallCounts, LargestState, MissingMember};
    use crate::wire::tests::recorded::check;

    #[test]
    fn vitals_are_asked_for_and_written_as_recorded() {
        let calls = CallCounts {
            server_type: "player".to_owned(),
            calls: 17,
            not_done: 18,
            unknown: 19,
            timed: vec![20, 21],
            timed_us: 22,
        };
        let alarm = |kind: &AlarmKind| Alarm {
            kind: *kind,
            text: "a text".to_owned(),
            since_ms: 23,
        };
        let first_alarms = AlarmKind::ALL.iter().filter(|it| **it < AlarmKind::Other);
        let vitals = Vitals {
            is_ready: true,
            epoch: 1,
            members: 2,
            backups: 3,
            lease_ms: Some(4),
            nodes_joined: 5,
            nodes_lost: 6,
            awake: 7,
            at_rest: 8,
            kept: 9,
            copies_missing: 10,
            waiting_calls: 11,
            waiting_bytes: 12,
            crashes: 13,
            disk_behind_ms: Some(14),
            disk_bytes: Some(15),
            calls: vec![calls],
            alarms: first_alarms.map(alarm).collect(),
            ..Vitals::default()
        };
        let with_memory = Vitals {
            alarms: AlarmKind::ALL[..13].iter().map(alarm).collect(),
            memory_used: 24,
            memory_max: Some(25),
            memory_resident: Some(26),
            memory_stored: 27,
            memory_active: 28,
            memory_after_failover: 29,
            writes_refused: 30,
            actors_max: 31,
            disk_max: Some(32),
            state_max: 33,
            largest_states: vec![LargestState {
                server_type: "player".to_owned(),
                bytes: 34,
            }],
            busy: 35,
            moves: 36,
            ..vitals.clone()
        };
        let with_certificate = Vitals {
            alarms: vec![alarm(&AlarmKind::CertificateExpiry)],
            ..with_memory.clone()
        };
        let with_sends = Vitals {
            alarms: vec![alarm(&AlarmKind::SendsStuck)],
            sends_delivered: 37,
            sends_refused: 38,
            sends_dropped: 39,
            sends_in_doubt: 40,
            sends_waiting: 41,
            sends_oldest_ms: 42,
            ..with_memory.clone()
        };
        let with_jobs = Vitals {
            jobs_running: 43,
            jobs_waiting: 44,
            jobs_max: 45,
            jobs_oldest_ms: 46,

            jobs_highest_attempt: 47,
            job_attempts: 48,
            job_errors: 49,
            jobs_completed: 50,
            jobs_failed: 51,
            jobs_dropped: 52,
            ..with_sends.clone()
        };
        let with_unreadable = Vitals {
            alarms: vec![alarm(&AlarmKind::Unreadable)],
            unreadable: 53,
            ..with_jobs.clone()
        };
        let with_lag = Vitals {
            alarms: vec![alarm(&AlarmKind::WorkBehind)],
            work_behind_ms: 60,
            ..with_unreadable.clone()
        };
        let with_missing = Vitals {
            alarms: vec![alarm(&AlarmKind::MemberMissing)],
            missing_members: vec![MissingMember {
                node: NodeName::new("c@h"),
                since_ms: 61,
            }],
            disk_sync_ms: Some(62),
            ..with_lag.clone()
        };
        let with_dead_letters = Vitals {
            alarms: vec![alarm(&AlarmKind::DeadLetters)],
            dead_letters: 63,
            ..with_missing.clone()
        };
        let write = |vitals: &Vitals| {
            let mut bytes = Vec::new();
            encoding::append(vitals, &mut bytes).unwrap();
            // Earlier releases serialize only the first fields, and skip the others when they
            // deserialize.
            let first_unknown = match (vitals.state_max, vitals.sends_delivered, vitals.jobs_max) {
                (0, ..) => "memory_used",
                (_, 0, _) => "sends_delivered",
                (.., 0) => "jobs_running",
                _ if vitals.unreadable == 0 => "unreadable",
                _ if vitals.work_behind_ms == 0 => "work_behind_ms",
                _ if vitals.missing_members.is_empty() => "missing_members",
                _ if vitals.dead_letters == 0 => "dead_letters",
                _ => return bytes,
            };
            if let rmpv::Value::Map(fields) = encoding::read(&bytes).unwrap() {
                let first = fields
                    .into_iter()
                    .take_while(|it| it.0.as_str() != Some(first_unknown));
                bytes.clear();
                rmpv::encode::write_value(&mut bytes, &rmpv::Value::Map(first.collect())).unwrap();
            }
            bytes
        };
        // The name of the sample is the request line, so that is recorded too.
        check(
            "vitals",
            &[
                ("statekeeper:vitals", vitals),
                ("with memory", with_memory),
                ("with a certificate", with_certificate),
                ("with sends", with_sends),
                ("with jobs", with_jobs),
                ("with unreadable items", with_unreadable),
                ("with work behind", with_lag),
                ("with a missing member", with_missing),
                ("with dead letters", with_dead_letters),
            ],
            write,
            |bytes| encoding::read(bytes).ok(),
        );
    }
}
