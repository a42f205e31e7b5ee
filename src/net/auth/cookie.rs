//! The cluster's shared secret: its file, its rotation, and the HMAC proofs that authenticate
//! nodes.
//!
//! The file has one secret per line, usually only one. It has two during a rotation, while the old
//! secret is replaced node by node. A proof has one HMAC for each secret. A node accepts the proof
//! if it has one of these secrets.
//!
//! Editors may add a byte-order mark or a final Ctrl-Z, or save the file as UTF-16. None of that
//! changes the secret.
//!
//! The node removes the group's permissions from the file. They stay if it belongs to another user
//! or cannot be changed, as in a container, so keep other users out of that group. All users may
//! read only a secret that is mounted read-only from memory, as by Docker Swarm or Kubernetes.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use ring::hmac;

use super::noise::Binding;
use crate::error::StartError;
use crate::host::secret_file::{self, GroupAccess, SecretFileError};
use crate::util::advice::{move_aside, shell_word};
use crate::util::text;

/// The default file, in the home directory.
const FILE: &str = ".statekeeper.cookie";
/// The number of random bytes in a generated cookie.
const RANDOM_BYTES: usize = 32;
/// The maximum size of a cookie file.
const FILE_MAX: u64 = 4096;
/// The minimum length of a secret. Anyone whom we dial gets a proof, and could brute-force a
/// shorter secret offline.
const SECRET_MIN: usize = 32;
/// The maximum number of secrets in the file.
const SECRETS_MAX: usize = 4;
/// The length of an HMAC.
const HASH_BYTES: usize = 32;

/// The shared secrets of a cluster, at least one. Never printed.
#[derive(Clone)]
pub(crate) struct Cookie(Vec<Vec<u8>>);

/// The cookie with channel binding: all proofs cover the [`Binding`] of one encrypted connection.
/// The handshake between nodes uses only this type.
#[derive(Debug)]
pub(crate) struct BoundCookie<'a> {
    cookie: &'a Cookie,
    binding: Binding,
}

impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cookie(…)")
    }
}

impl Cookie {
    /// A cookie of these bytes, for tests.
    #[cfg(test)]
    pub(crate) fn of(secret: &[u8]) -> Self {
        Self(vec![secret.to_vec()])
    }

    /// Reads the given file. Without one, reads the default file, which the first start creates.
    ///
    /// # Errors
    /// [`StartError::Cookie`]: missing, empty, too long, or readable by others.
    pub(crate) fn load(file: Option<&Path>) -> Result<Self, StartError> {
        match file {
            Some(path) => Self::read(path),
            None => {
                let home = std::env::home_dir()
                    .filter(|home| home.is_absolute())
                    .ok_or_else(|| {
                        failed(
                            Path::new("~").join(FILE),
                            "there is no home directory; name a file with --cookie-file",
                        )
                    })?;
                Self::read_or_create(&home.join(FILE))
            }
        }
    }

    /// Reads the default file, which is created with a random secret if it is missing.
    fn read_or_create(path: &Path) -> Result<Self, StartError> {
        let random = rand::random::<[u8; RANDOM_BYTES]>();
        let secret = random.map(|byte| format!("{byte:02x}")).concat();
        secret_file::create_if_missing(path, &secret).map_err(|e| {
            let reason = format!("cannot be created: {e}; name another file with --cookie-file");
            failed(path, reason)
        })?;
        Self::read(path)
    }

    fn read(path: &Path) -> Result<Self, StartError> {
        let secret = secret_file::read(path, GroupAccess::Revoke, FILE_MAX + 1)
            .map_err(|error| failed(path, unreadable(path, error)))?;
        if secret.len() as u64 > FILE_MAX {
            return Err(failed(
                path,
                format!(
                    "is longer than {FILE_MAX} bytes, so it is no cookie; name the right file with --cookie-file"
                ),
            ));
        }
        secrets(&secret)
            .map(Self)
            .map_err(|flaw| failed(path, flaw.remedy(path)))
    }

    /// Whether this is one of the secrets. The comparison is not constant-time, so use it only on
    /// an operator's input.
    #[cfg(feature = "erlang")]
    pub(crate) fn has(&self, secret: &[u8]) -> bool {
        self.0.iter().any(|own| own == secret)
    }

    /// Binds the cookie to one connection.
    pub(crate) fn on(&self, binding: Binding) -> BoundCookie<'_> {
        BoundCookie {
            cookie: self,
            binding,
        }
    }

    /// Appends a proof to `body`. For domain separation, the proof also covers `purpose`, which
    /// names its use, and `context`, the preceding messages.
    pub(crate) fn sign(&self, purpose: &str, context: &[u8], body: &[u8]) -> Vec<u8> {
        let mut signed = body.to_vec();
        for secret in &self.0 {
            let message = joined(&[purpose.as_bytes(), context, body]);
            signed.extend(hmac::sign(&key(secret), &message).as_ref());
        }
        signed.push(self.0.len() as u8);
        signed
    }

    /// Verifies a proof, and returns the signed body if one of our secrets made it.
    pub(crate) fn open<'a>(
        &self,
        purpose: &str,
        context: &[u8],
        signed: &'a [u8],
    ) -> Option<&'a [u8]> {
        let (count, remainder) = signed.split_last()?;
        let count = usize::from(*count);
        let length = remainder.len().checked_sub(count * HASH_BYTES)?;
        let (body, hashes) = remainder.split_at(length);
        if count > SECRETS_MAX {
            return None;
        }
        let message = joined(&[purpose.as_bytes(), context, body]);
        let (hashes, _) = hashes.as_chunks();
        let proves = |hash: &[u8; HASH_BYTES]| {
            let mut secrets = self.0.iter();
            secrets.any(|secret| hmac::verify(&key(secret), &message, hash).is_ok())
        };
        hashes.iter().any(proves).then_some(body)
    }
}

impl BoundCookie<'_> {
    /// See [`Cookie::sign`].
    pub(crate) fn sign(&self, purpose: &str, context: &[u8], body: &[u8]) -> Vec<u8> {
        self.cookie.sign(purpose, &self.bound(context), body)
    }

    /// See [`Cookie::open`].
    pub(crate) fn open<'a>(
        &self,
        purpose: &str,
        context: &[u8],
        signed: &'a [u8],
    ) -> Option<&'a [u8]> {
        self.cookie.open(purpose, &self.bound(context), signed)
    }

    fn bound(&self, context: &[u8]) -> Vec<u8> {
        [&self.binding.0[..], context].concat()
    }
}

/// Why the file was not read, and the remedy.
fn unreadable(path: &Path, error: SecretFileError) -> String {
    match error {
        SecretFileError::Io(e) => {
            let remedy = match e.kind() {
                io::ErrorKind::PermissionDenied => "give this user the right to read it".to_owned(),
                _ if path.is_symlink() && !path.exists() => {
                    "it is a link to no file: mount or restore its target, or correct the link"
                        .to_owned()
                }
                io::ErrorKind::NotFound => replace_advice(path),
                _ => "name another file with --cookie-file".to_owned(),
            };
            format!("cannot be read: {e}; {remedy}")
        }
        SecretFileError::NotAFile => "is not a file: name a file with --cookie-file".to_owned(),
        SecretFileError::Exposed { is_ours } => {
            let chown = match is_ours {
                true => "",
                false => "make it belong to the user of this node, and ",
            };
            let mounted = "if it is mounted, do that where it comes from";
            let file = shell_word(path);
            format!("everybody can read it; {chown}run: chmod 600 {file} ({mounted})")
        }
    }
}

/// Parses the secrets in a file.
fn secrets(file: &[u8]) -> Result<Vec<Vec<u8>>, Flaw> {
    // Only UTF-16 is converted. Any other file counts as its bytes, since a secret may be binary.
    let utf16 = text::decode(file)
        .ok()
        .filter(|_| str::from_utf8(file).is_err());
    let text = utf16.as_deref().map_or(file, str::as_bytes);
    let lines = text.split(|byte| matches!(byte, b'\n' | b'\r'));
    checked(lines.map(without_marks)).or_else(|flaw| {
        // A random secret can look as if it had an editor's marks. Then use the lines verbatim.
        let lines = file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        checked(lines).map_err(|_| flaw)
    })
}

/// Strips an editor's byte-order mark and Ctrl-Z from a line.
fn without_marks(line: &[u8]) -> &[u8] {
    let line = line.trim_ascii();
    let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    line.strip_suffix(b"\x1a").unwrap_or(line).trim_ascii()
}

/// Validates the non-empty lines as secrets.
fn checked<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, Flaw> {
    let secrets = lines.filter(|line| !line.is_empty());
    let secrets: Vec<Vec<u8>> = secrets.map(<[u8]>::to_vec).collect();
    if secrets.is_empty() {
        return Err(Flaw::Empty);
    }
    let is_short = |secret: &Vec<u8>| secret.len() < SECRET_MIN;
    if secrets.iter().all(is_short) {
        return Err(Flaw::Short);
    }
    if secrets.iter().any(is_short) {
        return Err(Flaw::ShortLine);
    }
    if secrets.len() > SECRETS_MAX {
        return Err(Flaw::Many);
    }
    Ok(secrets)
}

/// Why a file is not a valid cookie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flaw {
    Empty,
    /// Each secret is short enough to be guessed.
    Short,
    /// Only some lines are. The others may be the cluster's secrets.
    ShortLine,
    Many,
}

impl Flaw {
    fn remedy(self, path: &Path) -> String {
        let replace = replace_advice(path);
        match self {
            Self::Empty => format!("is empty; {replace}"),
            Self::Short => format!("has a secret of less than {SECRET_MIN} characters; {replace}"),
            Self::ShortLine => format!(
                "has a line of less than {SECRET_MIN} characters; each line is a secret, so remove that line and keep the others"
            ),
            Self::Many => {
                format!(
                    "has more than {SECRETS_MAX} secrets; remove those that no node uses any more"
                )
            }
        }
    }
}

/// Returns the advice on how to get a good cookie. A new one would lock the node out of its
/// cluster, so a copy comes first. The command keeps the present file, which may be another secret.
fn replace_advice(path: &Path) -> String {
    let dir = path
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty() && !dir.exists());
    let prepare = match dir {
        Some(dir) => format!("mkdir -p {} && ", shell_word(dir)),
        None if path.exists() => format!("{} && ", move_aside(path)),
        None => String::new(),
    };
    format!(
        "copy it from another node; if none has one, this makes a good one: (umask 077; {prepare}head -c 32 /dev/urandom | base64 >{})",
        shell_word(path)
    )
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

/// Builds the input of an HMAC. Each piece has a length prefix, so that different lists of pieces
/// never give the same bytes.
fn joined(pieces: &[&[u8]]) -> Vec<u8> {
    let with_length = |piece: &&[u8]| [&(piece.len() as u64).to_be_bytes(), *piece].concat();
    pieces.iter().flat_map(with_length).collect()
}

fn failed(path: impl Into<PathBuf>, reason: impl Into<String>) -> StartError {
    StartError::Cookie {
        path: path.into(),
        reason: reason.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    fn write(path: &Path, text: &str, mode: u32) {
        fs::write(path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn refusal(path: &Path) -> String {
        Cookie::read(path).unwrap_err().to_string()
    }

    #[test]
    fn the_group_loses_the_rights_on_our_own_cookie() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cookie");
        for mode in [0o640, 0o660, 0o610] {
            write(&path, &"x".repeat(SECRET_MIN), mode);
            assert!(Cookie::read(&path).is_ok(), "{mode:o}");
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn the_first_start_makes_a_private_cookie_and_the_next_reads_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let first = Cookie::read_or_create(&path).unwrap();
        assert_eq!(first.0[0].len(), 2 * RANDOM_BYTES);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(Cookie::read_or_create(&path).unwrap().0, first.0);
        assert_eq!(
            fs::read_dir(dir.path()).unwrap().count(),
            1,
            "no draft is left"
        );
    }

    #[test]
    fn nodes_that_start_at_once_agree() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let barrier = std::sync::Barrier::new(8);
        let secrets: Vec<_> = std::thread::scope(|scope| {
            let run = || {
                barrier.wait();
                Cookie::read_or_create(&path).unwrap().0
            };
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(run)).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().unwrap())
                .collect()
        });
        assert!(secrets.iter().all(|secret| *secret == secrets[0]));
    }

    #[test]
    fn a_cookie_that_everybody_can_read_is_refused_with_the_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cookie");
        for mode in [0o604, 0o644, 0o601] {
            write(&path, "secret", mode);
            assert!(
                refusal(&path).contains(&format!("chmod 600 {}", path.display())),
                "{mode:o}"
            );
        }
    }

    #[test]
    fn files_that_have_no_good_secrets_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cookie");
        assert!(refusal(&path).contains("cannot be read"));
        write(&path, "\n", 0o600);
        assert!(refusal(&path).contains("empty"));
        let good = "x".repeat(SECRET_MIN);
        write(&path, "dragon1", 0o600);
        assert!(refusal(&path).contains("less than 32 characters"));
        write(&path, &format!("{good}\n# staging"), 0o600);
        assert!(refusal(&path).ends_with("remove that line and keep the others"));
        write(&path, &format!("{good}\n").repeat(5), 0o600);
        assert!(refusal(&path).contains("more than 4 secrets"));
        write(&path, &"x".repeat(5000), 0o600);
        assert!(refusal(&path).contains("longer"));
        assert!(refusal(dir.path()).contains("not a file"));
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&link, &link).unwrap();
        assert!(refusal(&link).contains("restore its target"));
    }

    #[test]
    fn the_command_in_a_refusal_makes_a_cookie_that_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a directory/a cookie");
        for bad in [None, Some(""), Some("dragon1")] {
            if let Some(text) = bad {
                write(&path, text, 0o600);
            }
            let refusal = refusal(&path);
            let (_, command) = refusal.split_once("makes a good one: ").unwrap();
            let made = std::process::Command::new("sh")
                .args(["-c", command])
                .status();
            assert!(made.unwrap().success(), "{command}");
            assert!(Cookie::read(&path).is_ok(), "{command}");
            fs::remove_file(&path).unwrap();
        }
        let kept = fs::read(path.with_extension("old.old")).unwrap();
        assert_eq!(kept, b"dragon1");
    }

    #[test]
    fn a_secret_is_a_line_whatever_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cookie");
        let (old, new) = ("o".repeat(SECRET_MIN), "n".repeat(SECRET_MIN));
        write(&path, &format!("{old}\r\n{new}"), 0o600);
        let secrets = Cookie::load(Some(&path)).unwrap().0;
        assert_eq!(secrets, [old.into_bytes(), new.into_bytes()]);
    }

    #[test]
    fn a_secret_is_the_same_however_an_editor_saves_it() {
        let secret = "s".repeat(SECRET_MIN);
        let with_mark = format!("\u{feff}{secret}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let line = format!("{with_mark}\r\n");
        for file in [
            format!("{secret}  \r\n\r\n\x1a").into_bytes(),
            format!("{with_mark}\r\n").into_bytes(),
            format!("{with_mark} \x1a").into_bytes(),
            utf16(&line, u16::to_le_bytes),
            utf16(&line, u16::to_be_bytes),
            utf16(&with_mark, u16::to_le_bytes),
        ] {
            assert_eq!(secrets(&file), Ok(vec![secret.clone().into()]), "{file:?}");
        }
        // This secret is long enough only with the byte-order mark.
        let short = format!("\u{feff}{}", "s".repeat(SECRET_MIN - 1));
        assert_eq!(secrets(short.as_bytes()), Ok(vec![short.into_bytes()]));
        let random: Vec<u8> = (0x80..0xa0).chain([0xff, 0xfe, 0x1b]).collect();
        assert_eq!(secrets(&random), Ok(vec![random.clone()]));
    }

    /// A node that derived another secret from its file would be locked out of its cluster.
    #[test]
    fn an_odd_file_keeps_the_secret_that_release_0_2_19_derived() {
        let (plain, wide) = (b"s".repeat(SECRET_MIN), b"s\0".repeat(SECRET_MIN));
        let around = |before: &[u8], text: &[u8], after: &[u8]| [before, text, after].concat();
        for verbatim in [
            // UTF-16 without a mark, with an odd length, and with a lone surrogate.
            wide.clone(),
            around(b"\xff\xfe", &wide, b"s"),
            around(b"\xff\xfe", &wide, b"\0\xd8"),
            // Valid UTF-16 that is too short as text.
            around(b"\xff\xfe", &wide[..SECRET_MIN], b""),
            around(b"", &plain, b"\xfc"),
        ] {
            assert_eq!(secrets(&verbatim), Ok(vec![verbatim.clone()]));
        }
        let mark = "\u{feff}".as_bytes();
        for (file, secret) in [
            (around(mark, &plain, b"\xfc"), around(b"", &plain, b"\xfc")),
            (around(mark, mark, &plain), around(mark, &plain, b"")),
            (around(b"\xff\xfe\xff\xfe", &wide, b""), plain.clone()),
            (
                around(b"\xff\xfe", &wide, b"\0\0"),
                around(b"", &plain, b"\0"),
            ),
            // Random bytes that happen to be valid UTF-16.
            (
                around(b"\xfe\xff", &plain, b""),
                "\u{7373}".repeat(SECRET_MIN / 2).into_bytes(),
            ),
        ] {
            assert_eq!(secrets(&file), Ok(vec![secret]), "{file:?}");
        }
    }

    #[test]
    fn debug_never_prints_the_secret() {
        assert!(!format!("{:?}", Cookie::of(b"secret")).contains("secret"));
    }

    #[test]
    fn a_proof_is_bound_to_its_purpose_its_context_and_its_connection() {
        let cookie = Cookie::of(b"secret");
        let signed = cookie.sign("client", b"ab", b"c");
        assert_eq!(cookie.open("client", b"ab", &signed), Some(&b"c"[..]));
        assert_eq!(cookie.open("server", b"ab", &signed), None);
        assert_eq!(cookie.open("client", b"a", &signed), None);
        assert_eq!(cookie.open("client", b"ab", &signed[1..]), None);
        assert_eq!(Cookie::of(b"other").open("client", b"ab", &signed), None);
        let here = cookie.on(Binding([1; 32]));
        let signed = here.sign("client", b"", b"c");
        assert_eq!(here.open("client", b"", &signed), Some(&b"c"[..]));
        let there = cookie.on(Binding([2; 32]));
        assert_eq!(there.open("client", b"", &signed), None);
    }

    #[test]
    fn while_a_secret_is_replaced_all_nodes_that_follow_the_order_understand_each_other() {
        let cookie =
            |secrets: &[&str]| Cookie(secrets.iter().map(|s| s.as_bytes().to_vec()).collect());
        let understands = |one: &Cookie, two: &Cookie| {
            let signed = one.sign("x", b"", b"body");
            two.open("x", b"", &signed) == Some(&b"body"[..])
        };
        let (old, both, new) = (cookie(&["old"]), cookie(&["old", "new"]), cookie(&["new"]));
        for (one, two) in [(&old, &both), (&both, &new), (&both, &both)] {
            assert!(understands(one, two) && understands(two, one));
        }
        assert!(!understands(&old, &new), "that is why there are two rounds");
    }
}
