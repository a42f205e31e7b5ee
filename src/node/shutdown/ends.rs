//! The log lines at a node's startup and shutdown.

use std::path::PathBuf;
use std::time::Duration;

use super::super::platform::{Platform, Rebalancing};
use super::disk::is_full_shutdown;
use crate::config::Config;
use crate::error::{Stopped, names};
use crate::host::registry::NameClaim;
use crate::log::{info, warn};
use crate::protocol::types::{ClusterConfig, NodeName};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::report::config_log::options;
use crate::runtime::shared::Shared;

/// The advice after a handover that has not ended. The other replicas of this node's actors may be
/// on a node that stops at the same time.
const KEEP: &str = "keep its data directory, and stop no other node, until 'node ok-to-stop' allows it; if the alarm possible_loss comes on, start this node again";

/// Logs the release, the address and the options. A second line reports if the node's previous
/// process ended without leaving.
pub(super) fn log_start(shared: &Shared, platform: &Platform, claim: &NameClaim) {
    let node = &shared.name;
    let release = env!("CARGO_PKG_VERSION");
    let addr = shared.net().map(|net| net.local_addr().to_string());
    let (addr, options) = (addr.unwrap_or_default(), in_force(&shared.config, platform));
    let application_release =
        Some(&*shared.config.release).filter(|it| !["", release].contains(it));
    info!(target: TARGET, %node, application_release, "statekeeper {release} starts on {addr} with {options}");
    if claim.ended_uncleanly() {
        let pid = claim.before().map_or(0, |record| record.pid);
        warn!(target: TARGET, %node, "the last process of this node ({pid}) was killed, or crashed: it did not leave");
    }
}

/// Logs the last line: whether other nodes have this node's data.
/// `silent` are the members that did not answer when the handover ended.
pub(super) fn log_end(shared: &Shared, why: &Stopped, silent: &[NodeName]) {
    let node = &shared.name;
    let info = shared.members.info().clone();
    let stays = |name: &&NodeName| *name != node && !info.leaving.contains(name);
    let others = names(info.members.iter().filter(stays));
    let refusing = names(&shared.memory().refusing(&shared.me()));
    let waits_for_stores = shared.disk.writer().is_some() && shared.disk.epoch().is_none();
    match why {
        // The reason is already in the log.
        Stopped::Failed(_) | Stopped::TooLittleMemory(_) | Stopped::DiskMismatch(_) => {}
        Stopped::Left(Ok(())) if is_full_shutdown(shared) => {
            info!(target: TARGET, %node, "this node has stopped together with the others, and its disk has all that it held");
        }
        Stopped::Left(Err(_)) if is_full_shutdown(shared) => {}
        // The disk writer has already logged what went wrong.
        Stopped::Left(Err(_)) if others.is_empty() && shared.disk.writer().is_some() => {}
        Stopped::Left(Ok(())) if others.is_empty() || waits_for_stores => {
            info!(target: TARGET, %node, "this node has left; no other one was there to hand over to");
        }
        Stopped::Left(Ok(())) => {
            info!(target: TARGET, %node, "this node has left, and has handed everything over to {others}");
        }
        Stopped::Left(Err(_)) if !refusing.is_empty() && silent.is_empty() => {
            warn!(target: TARGET, %node,
                "this node has left without handing over: there is no memory for all copies on {refusing}; start this node again, and stop no other one");
        }
        Stopped::Left(Err(_)) if silent.is_empty() => {
            warn!(target: TARGET, %node,
                "this node has left without handing over all its records in time, since it has many or a disk is slow; {KEEP}");
        }
        Stopped::Left(Err(_)) => {
            let whom = names(silent);
            warn!(target: TARGET, %node,
                "this node has left without handing over: no answer in time from {whom}; {KEEP}");
        }
    }
}

/// The cluster config, and the options that differ from the defaults, as flags of the binary.
/// Defaults that scale with a container's memory also count as different.
fn in_force(config: &Config, platform: &Platform) -> String {
    let shared = options(ClusterConfig {
        lease: config.timings.lease,
        promise: config.timings.promise,
        backups: config.backups as u64,
        on_possible_loss: config.on_possible_loss,
    });
    let own = own(config)
        .into_iter()
        .zip(own(&Config::within(usize::MAX, "")));
    let unusual = own.filter(|(mine, usual)| mine != usual);
    let unusual = unusual.map(|(mine, _)| mine);
    let all = shared
        .into_iter()
        .chain(unusual)
        .chain(platform_options(platform));
    let mut texts: Vec<String> = all.map(|(name, value)| format!("{name} {value}")).collect();
    if platform.budget.reserves_for_failover {
        texts.push("--reserve-for-failover".to_owned());
    }
    if config.guardian.is_none() {
        texts.push("--no-guardian".to_owned());
    }
    if !platform.disk.is_on() {
        texts.push("--no-disk".to_owned());
    }
    if platform.is_write_behind {
        texts.push("--write-behind".to_owned());
    }
    texts.join(" ")
}

/// The platform options that were set.
fn platform_options(platform: &Platform) -> impl Iterator<Item = (&'static str, String)> {
    let begin_with = Some(platform.begin_with).filter(|nodes| *nodes > 0);
    let zone = Some(&platform.zone).filter(|zone| !zone.is_empty());
    let limit = platform.disk.limit;
    let rebalancing = platform.rebalancing.map(|it| match it {
        Rebalancing::After(time) => format!("{time:?}"),
        Rebalancing::OnRequest => "never".to_owned(),
    });
    let options = [
        (
            "--bootstrap-expect",
            begin_with.map(|nodes| nodes.to_string()),
        ),
        ("--advertise", platform.advertise.clone()),
        ("--zone", zone.cloned()),
        ("--disk-max", limit.map(|limit| limit.0.to_string())),
        (
            "--memory-max",
            platform.budget.bytes.map(|it| it.to_string()),
        ),
        ("--rebalance-after", rebalancing),
        (
            "--stop-time",
            platform.stop_time.map(|time| format!("{time:?}")),
        ),
    ];
    let given = options.into_iter();
    given.filter_map(|(name, value)| Some((name, value?)))
}

/// The per-node options.
fn own(config: &Config) -> [(&'static str, String); 10] {
    let path = |path: &Option<PathBuf>| {
        let path = path.as_ref().map(|path| path.display().to_string());
        path.unwrap_or_default()
    };
    let ms = |time: Duration| time.as_millis().to_string();
    [
        ("--connect", config.connect.join(",")),
        ("--data", path(&config.data)),
        ("--cookie-file", path(&config.cookie_file)),
        ("--heartbeat", config.timings.heartbeat.0.to_string()),
        ("--suspicion", config.timings.suspicion.0.to_string()),
        ("--call-timeout", ms(config.call_timeout)),
        ("--idle", ms(config.idle)),
        ("--actors-max", config.actors_max.to_string()),
        ("--active-max", config.awake_max.to_string()),
        ("--waiting-bytes", config.waiting_bytes_max.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_has_what_is_shared_and_what_is_unusual() {
        let mut config = Config::within(usize::MAX, "a");
        let shared = "--lease 1000 --promise 1250 --backups 1 --on-possible-loss continue";
        let mut platform = Platform::default();
        let usual = in_force(&config, &platform);
        assert_eq!(usual, format!("{shared} --no-guardian --no-disk"));
        config.connect = vec!["a".to_owned(), "b".to_owned()];
        config.idle = Duration::from_millis(5);
        (config.guardian, platform.disk.choice) = (Some(Vec::new()), Some(true));
        (platform.begin_with, platform.zone) = (3, "east".to_owned());
        assert_eq!(
            in_force(&config, &platform),
            format!("{shared} --connect a,b --idle 5 --bootstrap-expect 3 --zone east")
        );
        platform.budget.bytes = Some(1 << 30);
        platform.budget.reserves_for_failover = true;
        platform.rebalancing = Some(Rebalancing::OnRequest);
        let line = in_force(&config, &platform);
        assert!(
            line.ends_with(
                "--memory-max 1073741824 --rebalance-after never --reserve-for-failover"
            )
        );
        let small = in_force(&Config::within(1 << 30, "a"), &Platform::default());
        assert!(small.contains("--active-max 21845"), "{small}");
    }
}
