//! The keys of a tenant, and their deletion.
//!
//! ```text
//!   ┌─▶ scan the tenant's records ─▶ delete each actor ─┬─▶ two quiet scans in a row: done
//!   └───────── an actor existed, or a send could create one ─┘
//! ```
//! A deletion stores no progress, so a repetition continues it. A scan is not atomic: a send may
//! leave a sender that the scan has yet to read, for a receiver that it has passed. So the scan
//! after the one without such sends must be quiet too.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::call::unreadable::UnreadableKind;
use crate::call::{self, CallTransport, Maintenance, ScannedActor};
use crate::error::CallError;
use crate::protocol::engine::Request;
use crate::protocol::sends::QueuedSend;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{Key, is_page};

use super::retry;

/// How many actors are deleted at once.
const DELETIONS_AT_ONCE: usize = 128;

/// For how many milliseconds a scan or a deletion is retried after a temporary error.
const RETRIES_MS: u64 = 60_000;

/// A deletion ends after so many scans, however many actors keep appearing. With their pauses, they
/// outlast a failover.
const SCANS_MAX: u32 = 12;
const SCAN_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The keys of a *tenant*, in all actor types: its name, and each key that continues with its
/// separator. So the tenant `acme` has `acme` and `acme:ann`, but not `acme2`.
///
/// The separator has no default, since a wrong one would miss the tenant's actors in silence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TenantKeys {
    name: String,
    separator: char,
}

/// The result of the deletion of a tenant. Each map has a count of actors for each actor type.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct DeletedTenant {
    /// The actors that the first scan has found.
    pub deleted: BTreeMap<String, u64>,
    /// The actors that calls, sends, timers or jobs have created meanwhile. They are deleted too.
    /// If their cause is outside the tenant, it may create more.
    pub appeared: BTreeMap<String, u64>,
}

/// Why a tenant was not deleted as a whole.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TenantError {
    /// The name or the separator is invalid. Nothing was deleted.
    #[error("the tenant is invalid: {0}")]
    Invalid(&'static str),
    /// A scan or a deletion has failed. A repetition deletes the other actors.
    #[error("only a part of the tenant may be deleted: {0}; fix that, and delete it again")]
    Interrupted(#[from] CallError),
    /// Its actors were deleted, but new ones kept appearing, or a send under way could create one.
    #[error(
        "the tenant's actors are deleted, but others keep appearing, or its sends still wait; stop its clients, see 'send list', and delete it again"
    )]
    StillInUse(DeletedTenant),
}

/// The actors that one scan has found.
#[derive(Default)]
pub(crate) struct TenantScan {
    pub(crate) counts: BTreeMap<String, u64>,
    /// Whether a send under way could create an actor of the tenant.
    has_sends: bool,
}

/// The scans of one tenant.
pub(crate) struct TenantScanner<'a> {
    pub(crate) transport: &'a dyn CallTransport,
    pub(crate) tenant: &'a TenantKeys,
    /// The actor whose job deletes the tenant. Its deletion would cancel that job.
    pub(crate) spared: Option<&'a Key>,
}

impl TenantKeys {
    pub(crate) fn new(name: &str, separator: char) -> Result<Self, TenantError> {
        let problem = if name.is_empty() {
            "its name is empty"
        } else if separator.is_alphanumeric() {
            "a letter or a digit cannot separate tenants; use a sign such as ':'"
        } else if name.ends_with(separator) {
            "its name ends with the separator; omit that"
        } else {
            Key::check(name).map_err(TenantError::Invalid)?;
            let name = name.to_owned();
            return Ok(Self { name, separator });
        };
        Err(TenantError::Invalid(problem))
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        key.strip_prefix(&self.name)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(self.separator))
    }
}

impl TenantScanner<'_> {
    pub(crate) async fn delete(&self) -> Result<DeletedTenant, TenantError> {
        let mut result = DeletedTenant::default();
        let mut was_quiet = false;
        for number in 0..SCANS_MAX {
            let scan = self.delete_found().await?;
            let is_quiet = scan.counts.is_empty() && !scan.has_sends;
            if is_quiet && was_quiet {
                return Ok(result);
            }
            was_quiet = is_quiet;
            let counts = if number == 0 {
                &mut result.deleted
            } else {
                &mut result.appeared
            };
            for (actor_type, count) in scan.counts {
                *counts.entry(actor_type).or_default() += count;
            }
            if !is_quiet {
                self.transport.sleep(SCAN_PAUSE_MIN * (1 << number)).await;
            }
        }
        Err(TenantError::StillInUse(result))
    }

    /// Counts the actors, and changes nothing.
    pub(crate) async fn count(&self) -> Result<TenantScan, CallError> {
        let mut scan = TenantScan::default();
        let mut pages = self.transport.scan(&self.tenant.name);
        while let Some(page) = pages.try_next().await? {
            self.select(page, &mut scan);
        }
        Ok(scan)
    }

    /// Scans the tenant once, and deletes the actors that it finds.
    async fn delete_found(&self) -> Result<TenantScan, CallError> {
        let mut scan = TenantScan::default();
        let mut retries = Retries::new(self.transport);
        let mut pages = self.transport.scan(&self.tenant.name);
        while let Some(page) = pages.next().await {
            match page {
                Ok(page) => {
                    let keys = stream::iter(self.select(page, &mut scan)).map(Ok);
                    keys.try_for_each_concurrent(DELETIONS_AT_ONCE, |key| self.delete_actor(key))
                        .await?;
                }
                Err(error) => {
                    retries.pause_after(error).await?;
                    pages = self.transport.scan(&self.tenant.name);
                }
            }
        }
        Ok(scan)
    }

    /// Adds the records of a page to a scan. Returns the keys of the tenant's actors.
    fn select(&self, page: Vec<ScannedActor>, scan: &mut TenantScan) -> Vec<Key> {
        let is_target = |key: &Key| {
            self.tenant.contains(key.name()) && !is_page(key.kind()) && Some(key) != self.spared
        };
        let mut keys = Vec::new();
        for actor in page {
            if !self.tenant.contains(actor.key.name()) || is_page(actor.key.kind()) {
                continue;
            }
            // A damaged record counts as an actor.
            let snapshot = Snapshot::decode(&actor.backup).ok();
            let send_state = snapshot
                .as_ref()
                .and_then(|snapshot| snapshot.send_state.as_ref());
            let may_create = |send: &QueuedSend| {
                is_target(&send.to) || send.or_else.is_some() && is_target(&actor.key)
            };
            scan.has_sends |= send_state.is_some_and(|state| state.outbox.iter().any(may_create));
            let exists = snapshot.is_none_or(|snapshot| {
                snapshot.content.state().is_some() || !snapshot.dead_letters.is_empty()
            });
            if exists && is_target(&actor.key) {
                *scan.counts.entry(actor.actor_type).or_default() += 1;
                keys.push(actor.key);
            }
        }
        keys
    }

    async fn delete_actor(&self, key: Key) -> Result<(), CallError> {
        let mut retries = Retries::new(self.transport);
        let mut request = call::delete();
        loop {
            let Err(error) = self.ask(&key, request.clone()).await else {
                // A million active actors would fill the memory of this node.
                self.transport.passivate(&key);
                return Ok(());
            };
            if error == CallError::NotHosted {
                request = Maintenance::Discard(UnreadableKind::Type, String::new()).request();
            }
            retries.pause_after(error).await?;
        }
    }

    async fn ask(&self, key: &Key, request: Request) -> Result<(), CallError> {
        let asked = self.transport.ask(key.borrowed(), request, None)?;
        call::read_outcome(&asked.outcome().await?).map(drop)
    }
}

/// The retries of one step.
struct Retries<'a> {
    transport: &'a dyn CallTransport,
    count: u32,
    /// None before the first error.
    deadline_ms: Option<u64>,
}

impl<'a> Retries<'a> {
    fn new(transport: &'a dyn CallTransport) -> Self {
        Self {
            transport,
            count: 0,
            deadline_ms: None,
        }
    }

    /// Waits before the next try. Returns the error if there is none.
    async fn pause_after(&mut self, error: CallError) -> Result<(), CallError> {
        let now_ms = self.transport.now_ms();
        let deadline_ms = *self.deadline_ms.get_or_insert(now_ms + RETRIES_MS);
        if !error.is_temporary() || now_ms >= deadline_ms || self.transport.is_leaving() {
            return Err(error);
        }
        let pause = retry::backoff(self.count, self.transport.random());
        self.count += 1;
        self.transport.sleep(pause).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_has_its_name_and_the_keys_that_continue_with_its_separator() {
        let acme = TenantKeys::new("acme", ':').expect("a tenant");
        for key in ["acme", "acme:", "acme:ann", "acme:ann:trip"] {
            assert!(acme.contains(key), "{key}");
        }
        for key in ["acme2", "acme2:ann", "acme/ann", "acm", "Acme", "x:acme"] {
            assert!(!acme.contains(key), "{key}");
        }
        assert!(TenantKeys::new("acme", '/').is_ok_and(|acme| acme.contains("acme/ann")));
    }

    #[test]
    fn a_name_that_could_mean_other_keys_is_invalid() {
        assert!(TenantKeys::new("acme:ann", ':').is_ok());
        for (name, separator) in [("", ':'), ("acme:", ':'), ("acme", '2'), ("a\n", ':')] {
            assert!(TenantKeys::new(name, separator).is_err(), "{name}");
        }
    }
}
