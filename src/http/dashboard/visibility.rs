//! Masks the keys that a token may not see in the dashboard's lists.
//!
//! | token | keys | error texts |
//! | --- | --- | --- |
//! | full | of all known types, unless they are secret | all |
//! | read-only | of exposed types, unless they are secret | none, since an error may name any actor |

use std::collections::BTreeSet;

use crate::inspect::{ClusterActivity, TopActor, TypeInfo};
use crate::{Alarm, AlarmKind, DeadLetter, JobInfo, WaitingSends};

use super::super::exposed::ExposedTypes;
use super::super::guard::TokenScope;

/// The placeholder for a key, or for a name that may contain one. `route.js` matches this text,
/// and [`SECRET`](crate::log::SECRET).
const HIDDEN_KEY: &str = "<hidden>";
/// The placeholder for a text that may contain a key.
const HIDDEN_TEXT: &str = "(hidden from the read-only token)";

/// The alarms whose texts never contain a key. The read-only token gets no other text.
const KEYLESS_ALARMS: &[AlarmKind] = &[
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
    AlarmKind::RestoreMode,
    AlarmKind::WorkBehind,
    AlarmKind::DeadLetters,
];

pub(super) fn mask_alarms(scope: TokenScope, alarms: &mut [Alarm]) {
    for alarm in alarms {
        if scope != TokenScope::Full && !KEYLESS_ALARMS.contains(&alarm.kind) {
            HIDDEN_TEXT.clone_into(&mut alarm.text);
        }
    }
}

/// The keys and the texts that one request may see.
pub(super) struct KeyVisibility {
    scope: TokenScope,
    /// The types whose keys are visible. The keys of an unknown type may be secrets.
    shown: BTreeSet<String>,
}

impl KeyVisibility {
    pub(super) fn new(scope: TokenScope, exposed: &ExposedTypes, hosted: &[TypeInfo]) -> Self {
        let mut shown = BTreeSet::from_iter(exposed.names().into_iter().map(str::to_owned));
        if scope == TokenScope::Full {
            shown.extend(hosted.iter().map(|info| info.actor_type.clone()));
        }
        // A key is a secret if any release in the cluster says so.
        shown.retain(|name| !exposed.has_secret_keys(name));
        for info in hosted.iter().filter(|info| info.has_secret_keys) {
            shown.remove(&info.actor_type);
        }
        Self { scope, shown }
    }

    pub(super) fn shows(&self, actor_type: &str) -> bool {
        self.shown.contains(actor_type)
    }

    pub(super) fn mask_activity(&self, activity: &mut ClusterActivity) {
        for method in &mut activity.methods.items {
            if let Some(failure) = &mut method.last_error {
                self.mask_key(&method.actor_type, &mut failure.key);
                self.mask_text(Some(&mut failure.error));
            }
        }
        for handler in &mut activity.handlers.items {
            self.mask_key(&handler.item.actor_type, &mut handler.item.key);
        }
        self.mask_top(&mut activity.top.items);
        self.mask_jobs(activity.jobs.items.iter_mut().map(|row| &mut row.item));
        self.mask_sends(activity.sends.items.iter_mut().map(|row| &mut row.item));
    }

    pub(super) fn mask_top(&self, actors: &mut [TopActor]) {
        for actor in actors {
            self.mask_key(&actor.actor_type, &mut actor.key);
        }
    }

    pub(super) fn mask_jobs<'a>(&self, jobs: impl IntoIterator<Item = &'a mut JobInfo>) {
        for job in jobs {
            self.mask_key(&job.actor_type, &mut job.key);
            self.mask_key(&job.actor_type, &mut job.name);
            self.mask_text(job.waits_for.as_mut());
            self.mask_text(job.last_error.as_mut());
        }
    }

    pub(super) fn mask_sends<'a>(&self, all: impl IntoIterator<Item = &'a mut WaitingSends>) {
        for sends in all {
            let receiver_type = sends.receiver_type.as_deref().unwrap_or_default();
            self.mask_key(&sends.sender_type, &mut sends.sender);
            self.mask_key(receiver_type, &mut sends.receiver);
            self.mask_text(sends.reason.as_mut());
        }
    }

    pub(super) fn mask_dead_letters(&self, letters: &mut [DeadLetter]) {
        for letter in letters {
            self.mask_key(&letter.actor_type, &mut letter.key);
            self.mask_key(&letter.actor_type, &mut letter.name);
            if let (Some(sender_type), Some(sender)) = (&letter.sender_type, &mut letter.sender) {
                self.mask_key(sender_type, sender);
            }
            self.mask_text(Some(&mut letter.error));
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
