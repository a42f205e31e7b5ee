//! The bearer token of the HTTP API. It is read from a file, since other users of a machine can see
//! the arguments of a process. The file is read again while requests arrive, so that the token can
//! be rotated without a restart.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::log::log_reload;
use crate::host::secret_file::{self, GroupAccess, SecretFileError};
use crate::util::advice::shell_word;
use crate::util::blocking::spawn_blocking;
use crate::util::text;
use subtle::ConstantTimeEq;
use tokio::sync::{RwLock, oneshot};
use tokio::time::timeout;

const CHARS_MIN: usize = 16;
const CHARS_MAX: usize = 512;
/// How many tokens a file may have: the old and the new one, during a rotation.
const TOKENS_MAX: usize = 2;

/// After this time, a request makes the node read the file again.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How long requests wait for that. If the file system hangs, they use the previous tokens.
const RELOAD_WAIT_MAX: Duration = Duration::from_millis(100);

/// The bearer token of an HTTP API. All nodes behind one load balancer need the same one.
///
/// The API follows changes of the token's file within a second, and keeps the previous token while
/// the file is missing or invalid. For a rotation, the file may have a second token on another
/// line. Give clients a file of their own then, since they would send both lines. An open event
/// stream ends within two seconds after its token is removed.
///
/// `openssl rand -base64 32` makes a token. Beyond 48 bytes, it would begin a second line.
#[derive(Clone)]
pub struct Token {
    path: PathBuf,
    /// One for each line of the file.
    secrets: Vec<String>,
}

/// A token that follows its file.
pub(super) struct ReloadingToken(RwLock<TokenState>);

struct TokenState {
    token: Token,
    checked: Instant,
    /// The read in progress. There is at most one, so a hung file system blocks only one thread.
    reading: Option<oneshot::Receiver<Result<Token, TokenError>>>,
    /// Why the latest read failed. Each reason is logged once.
    failure: Option<String>,
}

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
    /// The file cannot be read, or is world-readable. Or it holds anything other than one or two
    /// lines, each a word of 16 to 512 letters, digits and `-._~+/`, which may end with `=`. These
    /// are the characters of RFC 6750, and include base64.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref().to_owned();
        match read(&path) {
            Ok(secrets) => Ok(Self { path, secrets }),
            Err(reason) => Err(TokenError { path, reason }),
        }
    }

    /// The secret itself, from the first line that the file had when it was read. In a URL,
    /// percent-encode any `+`, `/` and `=`.
    pub fn as_str(&self) -> &str {
        &self.secrets[0]
    }

    /// Whether the two files have a line in common.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.secrets.iter().any(|secret| other.is(secret))
    }

    /// The comparison takes constant time, and leaks only the length.
    fn is(&self, presented: &str) -> bool {
        let is = |secret: &String| secret.as_bytes().ct_eq(presented.as_bytes()).into();
        self.secrets.iter().any(is)
    }
}

impl ReloadingToken {
    pub(super) fn new(token: Token) -> Self {
        Self(RwLock::new(TokenState {
            token,
            checked: Instant::now(),
            reading: None,
            failure: None,
        }))
    }

    /// Whether a client has presented a token that the file has now.
    pub(super) async fn is(&self, presented: &str) -> bool {
        let state = self.0.read().await;
        if state.checked.elapsed() < RELOAD_INTERVAL {
            return state.token.is(presented);
        }
        drop(state);
        let mut state = self.0.write().await;
        if state.checked.elapsed() >= RELOAD_INTERVAL {
            state.reload().await;
        }
        state.token.is(presented)
    }
}

impl TokenState {
    async fn reload(&mut self) {
        // A read that no request has waited for may be long out of date.
        if let Some(finished) = self.reading.take_if(|read| !read.is_empty()) {
            self.apply(finished.await.ok());
        }
        let path = self.token.path.clone();
        let read = || spawn_blocking(|| Token::read(path));
        if let Ok(read) = timeout(RELOAD_WAIT_MAX, self.reading.get_or_insert_with(read)).await {
            self.reading = None;
            self.apply(read.ok());
        }
        self.checked = Instant::now();
    }

    fn apply(&mut self, read: Option<Result<Token, TokenError>>) {
        let what = format!("the token in {}", self.token.path.display());
        match read.map(|it| it.map_err(|error| error.to_string())) {
            Some(Ok(token)) => {
                if token.secrets != self.token.secrets {
                    log_reload(&what, Ok(()));
                }
                (self.token, self.failure) = (token, None);
            }
            Some(Err(reason)) if self.failure.as_ref() != Some(&reason) => {
                log_reload(&what, Err(&reason));
                self.failure = Some(reason);
            }
            Some(Err(_)) | None => {}
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

fn read(path: &Path) -> Result<Vec<String>, String> {
    let file = shell_word(path);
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
    let bytes_max = (2 * TOKENS_MAX * CHARS_MAX) as u64;
    let bytes = secret_file::read(path, GroupAccess::Allow, bytes_max).map_err(unreadable)?;
    let text = text::decode(&bytes).map_err(|invalid| format!("{invalid}; save it as UTF-8"))?;
    if text.contains('\0') {
        return Err("has zero bytes, as UTF-16 has; save it as UTF-8".to_owned());
    }
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let secrets = Vec::from_iter(lines.map(str::to_owned));
    if !(1..=TOKENS_MAX).contains(&secrets.len()) || !secrets.iter().all(|it| is_valid(it)) {
        return Err(format!(
            "must have one word of {CHARS_MIN} to {CHARS_MAX} letters, digits and '-._~+/', with '=' only at its end, or two such lines; \
             if clients have the token already, copy it from another node; otherwise {making}"
        ));
    }
    Ok(secrets)
}

/// Whether a word is a bearer token of RFC 6750, section 2.1, and has a permitted length.
fn is_valid(word: &str) -> bool {
    let unpadded = word.trim_end_matches('=');
    let is_permitted = |c: char| c.is_ascii_alphanumeric() || "-._~+/".contains(c);
    unpadded.len() >= CHARS_MIN && word.len() <= CHARS_MAX && unpadded.chars().all(is_permitted)
}
