//! Golden files for wire compatibility: what each release sends, byte by byte. `tests/wire` has a
//! directory for each supported release, and `next` for the upcoming one. Each line of a file there
//! is one message: its name and its bytes.
//!
//! We must read each recorded message, and write the same bytes. So a field of a later release has
//! its default in the old samples (`samples.rs`), and gets a new sample.
//! `RECORD_WIRE=1 cargo test -p statekeeper --lib recorded` regenerates `next`. At a release, copy
//! `next` to a directory with the name of the release. That copy never changes.

use std::fmt::{Debug, Write};
use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use crate::protocol::codec;

/// The directory of the upcoming release.
const NEXT: &str = "next";

fn recordings_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wire")
}

/// A file of messages, as text.
fn text_of(lines: &[(&str, Vec<u8>)]) -> String {
    let mut text = String::new();
    for (name, bytes) in lines {
        let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").expect("a string takes all");
            hex
        });
        writeln!(text, "{name}: {hex}").expect("a string takes all");
    }
    format!(
        "# What nodes send. Do not edit it: see the head of src/wire.rs. Sum: {}\n{text}",
        sum_of(&text)
    )
}

fn sum_of(lines: &str) -> String {
    format!("{:016x}", xxh3_64(lines.as_bytes()))
}

/// The names and the bytes in a file.
///
/// # Errors
/// The file was edited by hand.
fn lines_of(text: &str) -> Result<Vec<(&str, Vec<u8>)>, &'static str> {
    let changed = "it was changed by hand. Nodes of that release still send what it had: take it back from the history";
    let (head, lines) = text.split_once('\n').ok_or(changed)?;
    if !head.ends_with(&sum_of(lines)) {
        return Err(changed);
    }
    let read = |line| {
        let (name, hex): (&str, &str) = str::rsplit_once(line, ": ")?;
        let digits = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(digits).collect();
        Some((name, bytes?))
    };
    let lines: Option<Vec<_>> = lines.lines().map(read).collect();
    lines.ok_or(changed)
}

/// Whether this is a transfer request of 0.2.19 that has no sample. A test below reads those.
fn is_retired(name: &str) -> bool {
    name.starts_with("ImportWith") || ["Export", "Export, incomplete allowed"].contains(&name)
}

/// What is wrong with a file of that release, if anything is.
fn verdict<T: PartialEq + Debug>(
    release: &str,
    text: &str,
    samples: &[(&str, T)],
    write: impl Fn(&T) -> Vec<u8>,
    read: impl Fn(&[u8]) -> Option<T>,
) -> Result<(), String> {
    let lines = lines_of(text)?;
    let what_to_do = match release == NEXT {
        true => {
            "If you mean this change, RECORD_WIRE=1 cargo test --lib recorded writes the file anew"
                .to_owned()
        }
        false => format!(
            "Nodes of release {release} do not change any more: change the code, and not the file"
        ),
    };
    for (name, bytes) in lines.iter().filter(|(name, _)| !is_retired(name)) {
        let sample = samples.iter().find(|(sample, _)| sample == name);
        let (_, sample) = sample.ok_or_else(|| format!("'{name}' has no sample. {what_to_do}"))?;
        match read(bytes) {
            Some(heard) if heard == *sample => {}
            heard => {
                return Err(format!(
                    "'{name}' is read as {heard:?}, and means {sample:?}. {what_to_do}"
                ));
            }
        }
        if write(sample) != *bytes {
            return Err(format!("'{name}' is written in another way. {what_to_do}"));
        }
    }
    let is_recorded = |(name, _): &&(&str, T)| lines.iter().any(|(line, _)| line == name);
    match samples.iter().find(|sample| !is_recorded(sample)) {
        Some((name, _)) if release == NEXT => Err(format!("'{name}' is missing. {what_to_do}")),
        Some(_) | None => Ok(()),
    }
}

/// Checks that these messages are read and written as in all releases. Each has a unique name.
/// `file` is where they are recorded.
#[track_caller]
pub(crate) fn check<T: PartialEq + Debug>(
    file: &str,
    samples: &[(&str, T)],
    write: impl Fn(&T) -> Vec<u8>,
    read: impl Fn(&[u8]) -> Option<T>,
) {
    let of = |release: &str| {
        recordings_dir()
            .join(release)
            .join(file)
            .with_extension("txt")
    };
    if std::env::var_os("RECORD_WIRE").is_some() {
        let lines: Vec<_> = samples
            .iter()
            .map(|(name, sample)| (*name, write(sample)))
            .collect();
        fs::create_dir_all(recordings_dir().join(NEXT)).expect("a directory");
        fs::write(of(NEXT), text_of(&lines)).expect("a file");
    }
    for release in fs::read_dir(recordings_dir()).expect("a directory of releases") {
        let release = release.expect("a directory").file_name();
        let release = release.to_string_lossy();
        // An old release may not have had such messages.
        let text = match fs::read_to_string(of(&release)) {
            Err(_) if release != NEXT => continue,
            text => text.unwrap_or_else(|_| text_of(&[])),
        };
        if let Err(wrong) = verdict(&release, &text, samples, &write, &read) {
            panic!("{}: {wrong}", of(&release).display());
        }
    }
}

/// Like [`check`], for messages in the extensible codec.
#[track_caller]
pub(crate) fn check_codec<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    file: &str,
    samples: &[(&str, T)],
) {
    check(file, samples, written, |bytes| codec::read(bytes).ok());
}

pub(super) fn written<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes).expect("it serializes");
    bytes
}

/// Checks that there is a sample of each variant.
#[track_caller]
pub(crate) fn check_all_variants<T: Serialize + DeserializeOwned>(samples: &[(&str, T)]) {
    let is_known = |kind: &u8| codec::read::<T>(&[*kind]).err() != Some(codec::Error::NotKnown);
    for kind in (0..).take_while(is_known) {
        let has = |(_, sample): &(&str, T)| written(sample).first() == Some(&kind);
        assert!(samples.iter().any(has), "no sample of variant {kind}");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ffi::OsString;
    use std::fs::DirEntry;

    use super::*;
    use crate::node::admin::previous_release;
    use crate::node::admin::requests::transfer::TransferRequest;

    #[test]
    fn a_compatibility_break_is_explained() {
        let text = text_of(&[("seven", vec![7])]);
        let judge = |release, text: &str, samples: &[_], write: fn(&u8) -> Vec<u8>| {
            let read = |bytes: &[u8]| codec::read(bytes).ok();
            verdict(release, text, samples, write, read)
                .err()
                .unwrap_or_default()
        };
        let good: fn(&u8) -> Vec<u8> = written;
        let bad: fn(&u8) -> Vec<u8> = |_| vec![9];
        assert_eq!(
            judge("0.2.19", &text, &[("seven", 7), ("eight", 8)], good),
            ""
        );
        for (release, text, samples, write, words) in [
            (
                "0.2.19",
                &*text,
                &[("seven", 8)][..],
                good,
                "change the code, and not the file",
            ),
            (
                "0.2.19",
                &text,
                &[("seven", 7)],
                bad,
                "written in another way. Nodes of release 0.2.19",
            ),
            ("0.2.19", &text, &[], good, "has no sample"),
            (
                "0.2.19",
                &text.replace("07", "08"),
                &[("seven", 8)],
                good,
                "changed by hand",
            ),
            (
                NEXT,
                &text,
                &[("seven", 7), ("eight", 8)],
                good,
                "'eight' is missing. If you mean this change",
            ),
        ] {
            let reported = judge(release, text, samples, write);
            assert!(reported.contains(words), "{reported}");
        }
    }

    #[test]
    fn a_release_has_its_own_records() {
        let version = env!("CARGO_PKG_VERSION");
        let is_release = !version.contains('-');
        assert!(
            !is_release || files_of(version) == files_of(NEXT),
            "copy tests/wire/{NEXT} to tests/wire/{version}; after the release, this copy never changes"
        );
    }

    fn recorded(release: &str, file: &str, name: &str) -> Vec<u8> {
        let text = fs::read_to_string(recordings_dir().join(release).join(file)).expect("a file");
        let lines = lines_of(&text).expect("it is unchanged");
        let line = lines.into_iter().find(|(line, _)| *line == name);
        line.expect("a line").1
    }

    fn request_of_0_2_19(file: &str, name: &str) -> Result<TransferRequest, String> {
        previous_release::transfer_request(recorded("0.2.19", file, name))
    }

    #[test]
    fn each_import_of_0_2_19_is_read_as_an_import() {
        for (file, name) in [
            ("transfer_sends.txt", "ImportWithSends"),
            ("transfer_jobs.txt", "ImportWithJobs"),
            ("transfer_events.txt", "ImportWithEvents"),
            ("transfer_tables.txt", "ImportWithTables"),
        ] {
            let request = request_of_0_2_19(file, name).expect("it is understood");
            assert_eq!(written(&request), recorded(NEXT, file, "Import"), "{name}");
        }
    }

    #[test]
    fn an_export_is_asked_as_in_0_2_19_and_is_refused_with_fewer_flags() {
        let (file, request) = ("transfer_tables.txt", TransferRequest::export(None));
        assert!(written(&request).starts_with(&recorded("0.2.19", file, "Export")));
        let of_old_shell = TransferRequest::Export {
            from: None,
            flags: [true; 6],
            knows_failed_work: false,
        };
        assert_eq!(request_of_0_2_19(file, "Export"), Ok(of_old_shell));
        let refusal = request_of_0_2_19("transfer_events.txt", "Export");
        assert_eq!(refusal, Err(previous_release::UNREADABLE.to_owned()));
    }

    /// Reads the recordings of a release: none, if it has no directory.
    fn files_of(release: &str) -> BTreeMap<OsString, Vec<u8>> {
        let files = fs::read_dir(recordings_dir().join(release))
            .into_iter()
            .flatten();
        let read = |file: DirEntry| (file.file_name(), fs::read(file.path()).expect("a file"));
        files.flatten().map(read).collect()
    }
}
