//! The bearer token of the HTTP API. It is read from a file, since other users of a machine can see
//! the arguments of a process.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use statekeeper::secret_file::{self, GroupAccess, SecretFileError};
use subtle::ConstantTimeEq;

const CHARS_MIN: usize = 16;
const CHARS_MAX: usize = 512;

/// The bearer token of an HTTP API. All nodes behind one load balancer need the same one.
#[derive(Clone)]
pub struct Token(String);

/// Why the file of a [`Token`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("token file {}: {reason}", path.display())]
pub struct TokenError {
    path: PathBuf,
    reason: String,
}

impl Token {
    /// Reads the token in that file. If the file does not exist, creates it with a random token,
    /// readable only by this user.
    ///
    /// # Errors
    /// See [`read`](Self::read), or the file cannot be created.
    pub fn read_or_create(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref();
        let token = format!("{:032x}", rand::random::<u128>());
        secret_file::create_if_missing(path, &token).map_err(|error| TokenError {
            path: path.to_owned(),
            reason: format!("cannot be created: {error}; name another file"),
        })?;
        Self::read(path)
    }

    /// Reads the token in that file.
    ///
    /// # Errors
    /// The file cannot be read, or is world-readable. Or it holds anything other than one word of
    /// 16 to 512 letters, digits and `-._~`.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref();
        read(path).map(Self).map_err(|reason| TokenError {
            path: path.to_owned(),
            reason,
        })
    }

    /// The secret itself. It is URL-safe.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether a client has presented this token. The comparison takes constant time, and leaks
    /// only the length.
    pub(super) fn is(&self, presented: &str) -> bool {
        self.0.as_bytes().ct_eq(presented.as_bytes()).into()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

fn read(path: &Path) -> Result<String, String> {
    let file = path.display();
    let making = format!("(umask 077; openssl rand -hex 16 > {file}) makes one");
    let unreadable = |error| match error {
        SecretFileError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
            format!("does not exist; copy it from another node, or: {making}")
        }
        SecretFileError::Io(error) => {
            format!("cannot be read: {error}; name a file that this user can read")
        }
        SecretFileError::NotAFile => "is not a file; name one".to_owned(),
        SecretFileError::Exposed { .. } => format!("everybody can read it; run: chmod 600 {file}"),
    };
    let bytes =
        secret_file::read(path, GroupAccess::Allow, 2 * CHARS_MAX as u64).map_err(unreadable)?;
    let text = String::from_utf8_lossy(&bytes);
    let token = text.trim_start_matches('\u{feff}').trim();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    if !(CHARS_MIN..=CHARS_MAX).contains(&token.len()) || !token.chars().all(is_plain) {
        return Err(format!(
            "must have one word of {CHARS_MIN} to {CHARS_MAX} letters, digits and '-._~'; {making}"
        ));
    }
    Ok(token.to_owned())
}
