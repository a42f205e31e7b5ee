//! Protocol version negotiation: which wire versions a release understands, and which of them two
//! nodes use.

use crate::protocol::types::OLDEST_RELEASE;

/// The wire version that this release sends.
pub(crate) const VERSION: u8 = 12;

/// The oldest version that this release understands.
const OLDEST: u8 = 12;

/// The length limit of a release name.
const NAME_MAX: usize = 32;

/// What each side of a handshake sends first. The format is the same in every release: the oldest
/// and the newest version, the length of the name, and the name. So even two releases with nothing
/// else in common can report their incompatibility.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Release {
    /// The oldest wire version that the release understands.
    oldest: u8,
    /// The newest wire version that the release understands.
    newest: u8,
    /// The name of the release.
    name: String,
}

impl Release {
    /// The release that this build belongs to.
    pub(crate) fn ours() -> Self {
        Self {
            oldest: OLDEST,
            newest: VERSION,
            name: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// This release, as it answers a node that is [too old](Self::check_supported). It claims to
    /// have no wire version in common with that node, which then also logs that it needs an
    /// upgrade.
    pub(crate) fn ours_for_unsupported() -> Self {
        Self {
            oldest: VERSION + 1,
            newest: VERSION + 1,
            ..Self::ours()
        }
    }

    /// Serializes the release for the handshake.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let name = &self.name.as_bytes()[..self.name.len().min(NAME_MAX)];
        [&[self.oldest, self.newest, name.len() as u8], name].concat()
    }

    /// Deserializes the other side's release, and returns the bytes after it. None if no node would
    /// send these bytes.
    pub(crate) fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ([oldest, newest, len], remaining) = bytes.split_first_chunk()?;
        let (name, remaining) = remaining.split_at_checked(usize::from(*len))?;
        // Logs and shells show the name.
        let is_shown =
            |name: &[u8]| name.len() <= NAME_MAX && name.iter().all(u8::is_ascii_graphic);
        let name = str::from_utf8(name)
            .ok()
            .filter(|name| is_shown(name.as_bytes()))?;
        let release = Self {
            oldest: *oldest,
            newest: *newest,
            name: name.to_owned(),
        };
        (oldest <= newest).then_some((release, remaining))
    }

    /// Negotiates the wire version with a node of that release: the newest one that both
    /// understand.
    ///
    /// # Errors
    /// There is no common version.
    pub(crate) fn agree(&self, theirs: &Self) -> Result<u8, IncompatibleRelease> {
        let newest = self.newest.min(theirs.newest);
        if newest >= self.oldest.max(theirs.oldest) {
            return Ok(newest);
        }
        let older = match self.newest < theirs.oldest {
            true => "this node",
            false => "that node",
        };
        Err(IncompatibleRelease {
            ours: self.name.clone(),
            theirs: theirs.name.clone(),
            advice: format!("first upgrade {older} to a release between the two"),
        })
    }

    /// Checks that `node`, which runs this release, is not older than [`OLDEST_RELEASE`].
    ///
    /// The wire version does not tell, since all releases from 0.2.0 on have the same.
    ///
    /// # Errors
    /// The release is too old.
    pub(crate) fn check_supported(&self, node: &str) -> Result<(), IncompatibleRelease> {
        if precedence(&self.name).is_none_or(|it| Some(it) >= precedence(OLDEST_RELEASE)) {
            return Ok(());
        }
        Err(IncompatibleRelease {
            ours: Self::ours().name,
            theirs: self.name.clone(),
            advice: format!("first upgrade {node} to {OLDEST_RELEASE}, one release at a time"),
        })
    }
}

/// The order of a semantic version: its numbers, and then whether it is no pre-release.
fn precedence(name: &str) -> Option<(Vec<u64>, bool)> {
    let numbers = name.split('-').next()?.split('.');
    let numbers: Option<_> = numbers.map(|it| it.parse().ok()).collect();
    Some((numbers?, !name.contains('-')))
}

/// Two releases cannot be in one cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "it runs release {theirs}, and this node {ours}, which is too far apart to be in one cluster: {advice}"
)]
pub(crate) struct IncompatibleRelease {
    ours: String,
    /// The release of the other side.
    pub(crate) theirs: String,
    /// The advice, which names the node to upgrade and the release that it needs.
    pub(crate) advice: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(name: &str, oldest: u8, newest: u8) -> Release {
        let name = name.to_owned();
        Release {
            oldest,
            newest,
            name,
        }
    }

    #[test]
    fn the_newest_version_that_both_understand_counts() {
        let ours = release("0.4.0", 12, 14);
        for (oldest, newest, agreed) in [(12, 14, 14), (1, 12, 12), (13, 20, 14), (14, 14, 14)] {
            let theirs = release("other", oldest, newest);
            assert_eq!(ours.agree(&theirs), Ok(agreed));
            assert_eq!(theirs.agree(&ours), Ok(agreed));
        }
    }

    #[test]
    fn releases_that_are_too_far_apart_hear_of_each_other_and_what_to_do() {
        let (old, new) = (release("0.2.0", 12, 12), release("0.9.0", 13, 15));
        let of =
            |one: &Release, other| one.agree(other).expect_err("nothing in common").to_string();
        let (old, new) = (of(&old, &new), of(&new, &old));
        assert!(old.starts_with("it runs release 0.9.0, and this node 0.2.0"));
        assert!(new.starts_with("it runs release 0.2.0, and this node 0.9.0"));
        assert!(old.contains("upgrade this node") && new.contains("upgrade that node"));
    }

    #[test]
    fn releases_before_the_oldest_are_told_by_their_names() {
        let is_supported = |name| release(name, 12, 12).check_supported("b@h").is_ok();
        for name in ["0.2.0", "0.2.9", "0.2.18", "0.2.19-dev"] {
            assert!(!is_supported(name), "{name}");
        }
        for name in ["0.2.19", "0.3.0-dev", "0.2.100", "0.3.0", "1.0.0", "other"] {
            assert!(is_supported(name), "{name}");
        }
    }

    /// Never change these bytes: nodes of all releases read them.
    #[test]
    fn what_a_node_says_first_has_one_form_for_ever() {
        let bytes = b"\x0c\x0e\x050.4.0";
        let release = release("0.4.0", 12, 14);
        assert_eq!(release.to_bytes(), bytes);
        let more = [&bytes[..], b"more"].concat();
        assert_eq!(Release::read(&more), Some((release, &b"more"[..])));
        for strange in [
            &bytes[..7],
            b"",
            b"\x0e\x0c\x010",
            b"\x0c\x0e\x01\n",
            &[40; 50],
        ] {
            assert_eq!(Release::read(strange), None);
        }
    }

    #[test]
    fn our_own_release_is_understood() {
        let ours = Release::ours();
        assert_eq!(
            Release::read(&ours.to_bytes()),
            Some((ours.clone(), &b""[..]))
        );
        assert_eq!(ours.agree(&ours), Ok(VERSION));
    }
}
