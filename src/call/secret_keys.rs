//! Decides which keys stay out of logs, alarms and errors.

use std::collections::BTreeSet;

use super::method_meter::TypeSpec;
use crate::log::SECRET;
use crate::protocol::types::{ActorKind, Key};

/// The policy of one node. It cannot tell for a type that it does not host, and hides its keys.
#[derive(Default)]
pub(crate) struct SecretKeys {
    shown: BTreeSet<ActorKind>,
}

impl TypeSpec {
    /// The key as logs, alarms and errors may show it.
    pub(crate) fn shown_key<'a>(&self, key: &'a str) -> &'a str {
        if self.has_secret_keys { SECRET } else { key }
    }
}

impl SecretKeys {
    pub(crate) fn new(hosted: impl Iterator<Item = &'static TypeSpec>) -> Self {
        let shown = hosted.filter(|spec| !spec.has_secret_keys);
        let shown = shown.map(|spec| ActorKind::of(spec.name)).collect();
        Self { shown }
    }

    /// The key as logs, alarms and errors may show it.
    pub(crate) fn shown_key<'a>(&self, key: &'a Key) -> &'a str {
        match self.hides_keys(key.kind()) {
            true => SECRET,
            false => key.name(),
        }
    }

    /// Truncates a text of the protocol at its first secret key. Such a text has keys in their
    /// `Debug` form: eight hexadecimal digits for the type, a slash, and the name.
    pub(crate) fn shown_diagnostic(&self, text: &str) -> String {
        let kind_before = |slash: usize| {
            let digits = text.get(slash.checked_sub(8)?..slash)?;
            u32::from_str_radix(digits, 16).ok().map(ActorKind)
        };
        let mut slashes = text.match_indices('/').map(|(slash, _)| slash);
        match slashes.find(|slash| kind_before(*slash).is_some_and(|kind| self.hides_keys(kind))) {
            Some(slash) => format!("{}/{SECRET}", &text[..slash]),
            None => text.to_owned(),
        }
    }

    fn hides_keys(&self, kind: ActorKind) -> bool {
        !self.shown.contains(&kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diagnostic_ends_at_the_key_of_an_unknown_type() {
        let [open, unknown] = [1, 2].map(|kind| Key::new(ActorKind(kind), "a/b c"));
        let shown = [open.kind()].into();
        assert_eq!(
            SecretKeys { shown }.shown_diagnostic(&format!("{open:?} and {unknown:?} differ")),
            "00000001/a/b c and 00000002/<secret>"
        );
    }
}
