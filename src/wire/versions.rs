//! Protocol version negotiation: which wire versions a release understands, and which of them two
//! nodes use.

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
        Err(IncompatibleRelease {
            ours: self.name.clone(),
            theirs: theirs.name.clone(),
            older: match self.newest < theirs.oldest {
                true => "this node",
                false => "that node",
            },
        })
    }
}

/// Two releases have no wire version in common.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "it runs release {theirs}, and this node {ours}, which is too far apart to be in one cluster: first upgrade {older} to a release \
     between the two"
)]
pub(crate) struct IncompatibleRelease {
    ours: String,
    /// The release of the other side.
    pub(crate) theirs: String,
    /// Which of the two runs the older release.
    pub(crate) older: &'static str,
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
