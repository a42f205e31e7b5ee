//! Decides how logs, alarms and errors show the keys of actors.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::log::{SECRET, key_hash, replace_key};
use crate::protocol::types::{ActorKind, Key};

/// The visibility of the keys of an actor type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyPrivacy {
    /// The log has the keys.
    Logged,
    /// Commands have the keys, and the log has their hashes.
    Hashed,
    /// Only listings have the keys.
    Secret,
}

/// The reader of a text that may contain a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Audience {
    /// An operator, through a command or the dashboard.
    Operator,
    /// The log. Errors count too, since programs log them.
    Log,
}

/// The privacy of the keys on one node. It cannot tell for a type that it does not host, and hides
/// its keys.
#[derive(Default)]
pub(crate) struct KeyPolicy {
    hosted: BTreeMap<ActorKind, KeyPrivacy>,
    /// See [`Config::log_keys`](crate::config::Config::log_keys).
    logs_keys: bool,
}

impl KeyPrivacy {
    /// The choice of a type: see [`GenServer::SECRET_KEYS`](crate::GenServer::SECRET_KEYS) and
    /// [`GenServer::LOG_KEYS`](crate::GenServer::LOG_KEYS).
    pub(crate) const fn of_type(has_secret_keys: bool, logs_keys: bool) -> Self {
        match (has_secret_keys, logs_keys) {
            (true, _) => Self::Secret,
            (false, true) => Self::Logged,
            (false, false) => Self::Hashed,
        }
    }

    /// The key as this audience may see it.
    pub(crate) fn key_for(self, audience: Audience, key: &str) -> Cow<'_, str> {
        match (self, audience) {
            (Self::Secret, _) => SECRET.into(),
            (Self::Hashed, Audience::Log) => key_hash(key).into(),
            (Self::Logged, _) | (Self::Hashed, Audience::Operator) => key.into(),
        }
    }

    pub(crate) fn logged_key(self, key: &str) -> Cow<'_, str> {
        self.key_for(Audience::Log, key)
    }

    /// A text of the application, with this key as the log may show it.
    pub(crate) fn logged_text(self, text: &str, key: &str) -> String {
        replace_key(text, key, &self.logged_key(key))
    }
}

impl KeyPolicy {
    pub(crate) fn new(hosted: BTreeMap<ActorKind, KeyPrivacy>, logs_keys: bool) -> Self {
        Self { hosted, logs_keys }
    }

    /// The privacy on this node of a type that has made this choice.
    pub(crate) fn apply(&self, of_type: KeyPrivacy) -> KeyPrivacy {
        match of_type {
            KeyPrivacy::Hashed if self.logs_keys => KeyPrivacy::Logged,
            _ => of_type,
        }
    }

    pub(crate) fn privacy(&self, kind: ActorKind) -> KeyPrivacy {
        self.apply(
            self.hosted
                .get(&kind)
                .copied()
                .unwrap_or(KeyPrivacy::Secret),
        )
    }

    pub(crate) fn logged_key<'a>(&self, key: &'a Key) -> Cow<'a, str> {
        self.privacy(key.kind()).logged_key(key.name())
    }

    /// A text of the application, with this key as the log may show it.
    pub(crate) fn logged_text(&self, text: &str, key: &Key) -> String {
        self.privacy(key.kind()).logged_text(text, key.name())
    }

    /// Truncates a text of the protocol at the first key that the log must not have. Such a text
    /// has keys in their `Debug` form: eight hexadecimal digits for the type, a slash, and the
    /// name.
    pub(crate) fn logged_diagnostic(&self, text: &str) -> String {
        let is_hidden = |slash: &usize| {
            let digits = slash
                .checked_sub(8)
                .and_then(|start| text.get(start..*slash));
            let kind = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
            kind.is_some_and(|kind| self.privacy(ActorKind(kind)) != KeyPrivacy::Logged)
        };
        match text
            .match_indices('/')
            .map(|(slash, _)| slash)
            .find(is_hidden)
        {
            Some(slash) => format!("{}/{SECRET}", &text[..slash]),
            None => text.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diagnostic_ends_at_the_key_of_an_unknown_type() {
        let [open, unknown] = [1, 2].map(|kind| Key::new(ActorKind(kind), "a/b c"));
        let policy = KeyPolicy::new([(open.kind(), KeyPrivacy::Logged)].into(), false);
        assert_eq!(
            policy.logged_diagnostic(&format!("{open:?} and {unknown:?} differ")),
            "00000001/a/b c and 00000002/<secret>"
        );
    }
}
