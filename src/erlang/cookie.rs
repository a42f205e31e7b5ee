//! The cookie that authenticates Erlang nodes. Its file is read for each connection, because a
//! user's first `erl` creates it, perhaps after this node has started.

use std::env;
use std::path::{Path, PathBuf};

use crate::host::secret_file::{self, GroupAccess, SecretFileError};
use crate::node::Node;

const FILE: &str = ".erlang.cookie";
/// The maximum length of a cookie, which is an atom.
const CHARS_MAX: usize = 255;

/// The location of the cookie.
#[derive(Clone, Debug)]
pub(super) enum CookieFile {
    Named(PathBuf),
    /// Erlang's default locations.
    Usual,
}

/// The secret itself.
pub(super) struct ErlangCookie(pub(super) Vec<u8>);

impl CookieFile {
    /// Reads the cookie, which must differ from the cluster's cookie. None if Erlang has not
    /// created its default file yet.
    ///
    /// # Errors
    /// The message says what is wrong with the file, and how to fix it.
    pub(super) fn read(&self, node: &Node) -> Result<Option<ErlangCookie>, String> {
        let path = match self {
            Self::Named(path) => path.clone(),
            Self::Usual => match usual_paths()?.into_iter().find(|it| it.exists()) {
                Some(path) => path,
                None => return Ok(None),
            },
        };
        let cookie = read(&path).and_then(|cookie| match node.has_secret(cookie.0.trim_ascii()) {
            // An Erlang shell sends its proof to anyone who poses as a node, and MD5 is cheap to
            // brute-force.
            true => Err("it has the cookie of the statekeeper cluster, which Erlang's handshake would expose to guesses; give Erlang one of its own".to_owned()),
            false => Ok(Some(cookie)),
        });
        cookie.map_err(|reason| format!("Erlang's cookie file {}: {reason}", path.display()))
    }
}

fn usual_paths() -> Result<[PathBuf; 2], String> {
    let home = env::home_dir().filter(|home| home.is_absolute());
    let home = home.ok_or("there is no home directory for Erlang's cookie; name a file for it")?;
    let config = env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty());
    let config = config.map_or_else(|| home.join(".config"), PathBuf::from);
    Ok([home.join(FILE), config.join("erlang").join(FILE)])
}

fn read(path: &Path) -> Result<ErlangCookie, String> {
    let unreadable = |error| match error {
        SecretFileError::Io(error) => {
            format!("cannot be read: {error}; name the file that your Erlang nodes have")
        }
        SecretFileError::NotAFile => "is not a file; name one".to_owned(),
        SecretFileError::Exposed { .. } => {
            "others have rights on it; take them away with chmod 400".to_owned()
        }
    };
    let bytes =
        secret_file::read(path, GroupAccess::Refuse, 4 * CHARS_MAX as u64).map_err(unreadable)?;
    let wrong = || format!("must have one line of 1 to {CHARS_MAX} characters of ASCII");
    secret_in(&bytes)
        .map(|it| ErlangCookie(it.to_vec()))
        .ok_or_else(wrong)
}

/// Parses the secret as Erlang does: spaces on its line belong to it.
fn secret_in(file: &[u8]) -> Option<&[u8]> {
    let length = file
        .iter()
        .take_while(|it| matches!(it, b' '..=b'~'))
        .count();
    let (secret, tail) = file.split_at(length);
    let is_whole = tail.iter().all(|byte| b"\r\n ".contains(byte));
    (is_whole && (1..=CHARS_MAX).contains(&length)).then_some(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_the_only_line_of_the_file() {
        assert_eq!(secret_in(b"A b \r\n\n"), Some(&b"A b "[..]));
        for file in [
            &b""[..],
            b"\n",
            b"a\nb\n",
            "\u{feff}a".as_bytes(),
            &[b'a'; 256],
        ] {
            assert_eq!(secret_in(file), None);
        }
    }
}
