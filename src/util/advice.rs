//! Builds the advice in alarms, and in messages about files. No advice about a file deletes data,
//! and each command in it can be pasted into a shell.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::OnceLock;

/// The most words of a [`Finding`].
const WORDS_MAX: usize = 40;

static PROGRAM: OnceLock<String> = OnceLock::new();

/// One cause, and the next step. A step that keeps all data comes before any that gives some up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Finding {
    /// The end of the cause is cut off if the text is too long, so a quoted error comes last.
    pub(crate) cause: String,
    pub(crate) step: String,
}

impl Finding {
    pub(crate) fn new(cause: impl Into<String>, step: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            step: step.into(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, step } = self;
        let cause_words = WORDS_MAX.saturating_sub(step.split(' ').count());
        match cause.match_indices(' ').nth(cause_words.saturating_sub(1)) {
            Some((end, _)) => write!(f, "{}…; {step}", &cause[..end]),
            None => write!(f, "{cause}; {step}"),
        }
    }
}

/// A list of at most five words.
pub(crate) fn short_list<S: AsRef<str>>(items: &[S]) -> String {
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    match items[..] {
        [first, second, _, _, ..] => format!("{first}, {second} and {} more", items.len() - 2),
        _ => items.join(", "),
    }
}

/// The step after the loss of stores. It keeps clients away until their actors are back.
pub(crate) const RECOVER: &str = "if that data is gone, run 'backup recover'";

/// The step for a loss that is certain.
pub(crate) const RECOVER_OR_ACCEPT: &str =
    "run 'backup recover'; without a backup, run 'cluster accept-loss'";

/// Records that this binary has the flags of `app::main`, and the name by which it was invoked.
pub(crate) fn set_program(name: String) {
    PROGRAM.get_or_init(|| name);
}

/// The binary that has `--export-stores`. An application with a `main` of its own lacks that flag,
/// but this crate's binary exports the actors of any type.
pub(crate) fn program() -> String {
    let name = PROGRAM.get().map_or("statekeeper", String::as_str);
    shell_word(Path::new(name))
}

/// Escapes a path as one shell word. It uses no quotes, because messages put commands in quotes.
pub(crate) fn shell_word(path: &Path) -> String {
    let mut word = String::new();
    for char in path.to_string_lossy().chars() {
        if !char.is_alphanumeric() && !"/._-@".contains(char) {
            word.push('\\');
        }
        word.push(char);
    }
    word
}

/// Quotes a word for the system's shell.
#[cfg(feature = "app")]
pub fn for_sh(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@,=+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The command that renames a file or a directory to a free name beside it, which no node uses.
pub(crate) fn move_aside(path: &Path) -> String {
    // An existing file would be overwritten, and an existing directory would be moved into.
    let mut aside = path.as_os_str().to_owned();
    aside.push(".old");
    while Path::new(&aside).symlink_metadata().is_ok() {
        aside.push(".old");
    }
    format!("mv {} {}", shell_word(path), shell_word(aside.as_ref()))
}

/// The remedy for an I/O error in the data directory.
pub(crate) fn for_io_error(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => {
            "let the user of this node own and write the whole data directory (chown -R, chmod -R u+rwX)"
        }
        ErrorKind::ReadOnlyFilesystem => "mount its volume writable",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => FREE_DISK_SPACE,
        ErrorKind::NotADirectory | ErrorKind::IsADirectory | ErrorKind::AlreadyExists => {
            "move away what is in the way there"
        }
        _ => {
            "check that disk, or stop this node and copy the whole data directory to another (--data)"
        }
    }
}

/// The remedy for a full disk. The files of a store look like logs, but each of them is needed.
pub(crate) const FREE_DISK_SPACE: &str = "make room on that disk, but delete no file of a store";

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_long_finding_loses_the_end_of_its_cause_and_keeps_its_step() {
        let text = |words: usize| Finding::new(vec!["x"; words].join(" "), "do this").to_string();
        assert!(text(38).ends_with("x x; do this"));
        for words in [39, 500] {
            assert_eq!(text(words), text(38).replace(';', "…;"));
        }
    }

    #[test]
    fn moving_aside_overwrites_nothing_whatever_the_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("it's a $name");
        for text in ["first", "second"] {
            fs::write(&path, text).unwrap();
            let moved = Command::new("sh").args(["-c", &move_aside(&path)]).status();
            assert!(moved.unwrap().success() && !path.exists());
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
