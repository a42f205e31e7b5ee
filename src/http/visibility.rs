//! Masks the keys that a token may not see in the views of the cluster.
//!
//! | token | keys | error texts |
//! | --- | --- | --- |
//! | full | of exposed types, and of those without secret keys | all |
//! | read-only | of exposed types | none, since an error may name any actor |

use statekeeper::inspect::{MethodStats, TopActor, TypeInfo};
use statekeeper::{AlarmKind, JobInfo, WaitingSends};

use super::guard::TokenScope;

/// The placeholder for a key, or for a name that may contain one.
const HIDDEN_KEY: &str = "<hidden>";
/// The placeholder for a text that may contain a key.
pub(super) const HIDDEN_TEXT: &str = "(hidden from the read-only token)";

/// The alarms whose texts never contain a key. The read-only token gets no other text.
pub(super) const KEYLESS_ALARMS: &[AlarmKind] = &[
    AlarmKind::NoMajority,
    AlarmKind::PossibleLoss,
    AlarmKind::CopyMissing,
    AlarmKind::MemberMissing,
    AlarmKind::DiskBehind,
    AlarmKind::DiskSlow,
    AlarmKind::LoadsSlow,
    AlarmKind::OptionsDiffer,
    AlarmKind::MemoryHigh,
    AlarmKind::MemoryFull,
    AlarmKind::NoFailoverRoom,
    AlarmKind::ActorsNearLimit,
    AlarmKind::CertificateExpiry,
    AlarmKind::ImportPaused,
    AlarmKind::WorkBehind,
];

/// The keys and the texts that one request may see.
pub(super) struct KeyVisibility<'a> {
    scope: TokenScope,
    exposed: &'a [&'a str],
    hosted: &'a [TypeInfo],
}

impl<'a> KeyVisibility<'a> {
    pub(super) fn new(scope: TokenScope, exposed: &'a [&'a str], hosted: &'a [TypeInfo]) -> Self {
        Self {
            scope,
            exposed,
            hosted,
        }
    }

    /// Whether the keys of a type are visible. Those of an unknown type may be secrets.
    pub(super) fn shows(&self, actor_type: &str) -> bool {
        let releases = self
            .hosted
            .iter()
            .filter(|info| info.actor_type == actor_type);
        let is_secret = releases.map(|info| info.has_secret_keys).max();
        self.exposed.contains(&actor_type)
            || (self.scope == TokenScope::Full && is_secret == Some(false))
    }

    pub(super) fn mask_methods(&self, methods: &mut [MethodStats]) {
        for method in methods {
            if let Some(failure) = &mut method.last_error {
                self.mask_key(&method.actor_type, &mut failure.key);
                self.mask_text(Some(&mut failure.error));
            }
        }
    }

    pub(super) fn mask_top(&self, actors: &mut [TopActor]) {
        for actor in actors {
            self.mask_key(&actor.actor_type, &mut actor.key);
        }
    }

    pub(super) fn mask_jobs<'b>(&self, jobs: impl IntoIterator<Item = &'b mut JobInfo>) {
        for job in jobs {
            self.mask_key(&job.actor_type, &mut job.key);
            self.mask_key(&job.actor_type, &mut job.name);
            self.mask_text(job.waits_for.as_mut());
            self.mask_text(job.last_error.as_mut());
        }
    }

    pub(super) fn mask_sends<'b>(&self, all: impl IntoIterator<Item = &'b mut WaitingSends>) {
        for sends in all {
            let receiver_type = sends.receiver_type.as_deref().unwrap_or_default();
            self.mask_key(&sends.sender_type, &mut sends.sender);
            self.mask_key(receiver_type, &mut sends.receiver);
            self.mask_text(sends.reason.as_mut());
        }
    }

    fn mask_key(&self, actor_type: &str, key: &mut String) {
        if !self.shows(actor_type) {
            HIDDEN_KEY.clone_into(key);
        }
    }

    fn mask_text(&self, text: Option<&mut String>) {
        if let Some(text) = text.filter(|_| self.scope != TokenScope::Full) {
            HIDDEN_TEXT.clone_into(text);
        }
    }
}
