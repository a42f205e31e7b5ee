//! The deployment settings of a node: its advertised address, its zone, its disk, its memory
//! budget, and how many nodes bootstrap its cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::stop_schedule::{RESERVE_MIN, StopSchedule};
use super::store::DiskOptions;
use crate::config::memory::{BUDGET_MIN, Mib};
use crate::config::{Config, WAITING_BYTES_MIN};
use crate::error::StartError;
use crate::host::names;
use crate::protocol::types::NodeName;
use crate::runtime::erasure::ErasureSettings;
use crate::runtime::load::budget::Budget;
use crate::runtime::load::rebalancer::Rebalancer;
use crate::runtime::shared::Shared;
use crate::util::sync::lock;
use crate::util::temp_dir::TempDir;

/// The default stabilization delay before rebalancing. It is longer than the pause between two
/// nodes of a usual rolling restart.
const REBALANCE_AFTER: Duration = Duration::from_secs(30);

/// The settings of the builder. They cannot be added to [`Config`], since applications may list all
/// of its fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Platform {
    /// Where the other nodes reach this one: `HOST` or `HOST:PORT`.
    pub(super) advertise: Option<String>,
    /// The zone of its machine.
    pub(super) zone: String,
    /// How many nodes bootstrap a cluster; 0 if the list of nodes decides that.
    pub(super) begin_with: usize,
    pub(super) disk: DiskOptions,
    /// Whether the requests of its clients wait for no disk.
    pub(super) is_write_behind: bool,
    /// How long the node keeps answering after it is told to leave.
    pub(super) drain: Duration,
    /// How long a graceful shutdown may take, if that is not the default.
    pub(super) stop_time: Option<Duration>,
    /// How long the node waits for stores that are needed. None: until an operator abandons them.
    pub(super) give_up_after: Option<Duration>,
    /// For tests: how long the node waits for a missing store if the others have all the data.
    pub(super) store_timeout: Option<Duration>,
    /// For tests: how long tombstones stay, and how long an erasure waits for retries.
    pub(super) grace_period: Option<Duration>,
    /// If no size is set, the limit of the container or the machine applies.
    pub(super) budget: Budget,
    /// None: after [`REBALANCE_AFTER`].
    pub(super) rebalancing: Option<Rebalancing>,
    /// How many jobs run at a time, if that is not the default.
    pub(super) jobs_max: Option<usize>,
    /// For tests: the data directory, if it is removed when the node has stopped.
    pub(super) temp_dir: Option<Arc<TempDir>>,
}

/// When actors are rebalanced.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rebalancing {
    /// When the membership has been stable for this long.
    After(Duration),
    OnRequest,
}

impl Platform {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`StartError::Other`].
    pub(super) fn check(&self, has_list: bool) -> Result<(), StartError> {
        let advertise = self.advertise.as_deref();
        let stop_time_min = self.drain.saturating_add(RESERVE_MIN);
        let wrong = match advertise.map(names::parse_host) {
            Some(Err(_) | Ok((_, Some(0)))) => {
                "the address to be reached at (--advertise) is HOST or HOST:PORT, with an IPv6 address in brackets".to_owned()
            }
            _ if self.begin_with == 1 => {
                "a cluster bootstraps with two nodes or more: replicas need a second one".to_owned()
            }
            _ if self.begin_with > 0 && !has_list => {
                "a cluster that bootstraps by number needs a list of names where its nodes are found (Config::connect, --connect)".to_owned()
            }
            _ if self.budget.bytes.is_some_and(|it| it < BUDGET_MIN) => {
                format!("a node needs at least {} of memory; give more (NodeBuilder::memory_max, --memory-max)", Mib(BUDGET_MIN))
            }
            _ if self.jobs_max == Some(0) => {
                "a node must run at least one job at a time (NodeBuilder::jobs_max, --jobs-max)".to_owned()
            }
            _ if self.stop_time.is_some_and(|time| time < stop_time_min) => {
                format!("the stop time is too short for a drain of {:?} and the handover; give at least {stop_time_min:?} (NodeBuilder::stop_time, --stop-time), or shorten the drain (NodeBuilder::drain, --http-drain)", self.drain)
            }
            _ => return Ok(()),
        };
        Err(StartError::Other(wrong))
    }

    pub(super) fn stop_schedule(&self) -> StopSchedule {
        StopSchedule::new(self.drain, self.stop_time)
    }

    /// Limits waiting calls to an eighth of the memory budget, if one was set.
    pub(super) fn limit_waiting(&self, config: &mut Config) {
        let eighth = self
            .budget
            .bytes
            .and_then(|it| usize::try_from(it / 8).ok());
        let max = eighth.unwrap_or(usize::MAX).max(WAITING_BYTES_MIN);
        config.waiting_bytes_max = config.waiting_bytes_max.min(max);
    }

    /// Gives a new node its budget, its limit of jobs and its rebalancer.
    pub(super) fn apply(&self, shared: &Shared) {
        if let Some(max) = self.jobs_max {
            shared.jobs().permits.set_max(max);
        }
        shared
            .disk
            .set_abandons_stores(self.give_up_after.is_some());
        shared.disk.set_write_behind(self.is_write_behind);
        shared.erasure.configure(ErasureSettings {
            members_min: self.begin_with,
            grace_period: self.grace_period,
        });
        shared.memory().set_budget(&shared.name, self.budget);
        let after = match self.rebalancing {
            None => Some(REBALANCE_AFTER),
            Some(Rebalancing::After(time)) => Some(time),
            Some(Rebalancing::OnRequest) => None,
        };
        let mut rebalancer = Rebalancer::new(after, &shared.config.release);
        rebalancer.job_grace = self.stop_schedule().jobs_end();
        *lock(&shared.rebalancer) = rebalancer;
    }

    /// The address that other nodes dial: the advertised one if set; else the listen address
    /// `addr`, or the host in the node's name if it listens on all interfaces.
    pub(super) fn address(&self, name: &NodeName, addr: SocketAddr) -> String {
        if let Some(advertised) = &self.advertise {
            let has_port = matches!(names::parse_host(advertised), Ok((_, Some(_))));
            return match has_port {
                true => advertised.clone(),
                false => format!("{advertised}:{}", addr.port()),
            };
        }
        match name.as_str().split_once('@') {
            Some((_, host)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
            Some(_) | None => addr.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_others_dial_what_they_were_told_or_where_the_node_listens() {
        let name = NodeName::new("a@web-1");
        let address = |advertised: Option<&str>, addr: &str| {
            let platform = Platform {
                advertise: advertised.map(str::to_owned),
                ..Platform::default()
            };
            platform.check(false).map_err(|e| e.to_string())?;
            Ok::<_, String>(platform.address(&name, addr.parse().unwrap()))
        };
        for (advertised, addr, dialled) in [
            (None, "10.0.0.1:7", "10.0.0.1:7"),
            (None, "0.0.0.0:7", "web-1:7"),
            (Some("game.example"), "0.0.0.0:7", "game.example:7"),
            (
                Some("game.example:31501"),
                "0.0.0.0:7",
                "game.example:31501",
            ),
            (Some("[2001:db8::1]"), "[::]:7", "[2001:db8::1]:7"),
        ] {
            assert_eq!(address(advertised, addr).as_deref(), Ok(dialled));
        }
        for wrong in ["", "a b", "h:0", "::1"] {
            assert!(address(Some(wrong), "0.0.0.0:7").is_err(), "{wrong}");
        }
    }
}
