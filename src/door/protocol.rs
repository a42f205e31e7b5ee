//! What a shell and a node say to each other, and through which socket.
//!
//! A shell writes its question, and closes its end. The node acknowledges that with one byte, and writes its answer. Shells and nodes of
//! neighbouring releases understand each other, so these bytes never change: `tests/wire` has them.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::{fs::symlink, net::SocketAddr};
use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::protocol::types::NodeName;

/// The byte by which a node acknowledges a question, before it carries the question out.
pub(super) const HEARD: u8 = b'+';
/// The byte before an [`Errand`]. No [`Question`] begins with it, so a node of an older release says that it does not understand.
pub(super) const ERRAND: u8 = 0x7f;
/// Why writing does not fail.
const OURS: &str = "our own questions and answers have a form";

/// A question that a shell asks a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Carry out a line.
    Run {
        /// The line, as it was typed.
        line: String,
        /// Whether a person reads the answer, and not a program.
        person: bool,
    },
    /// List what the last word of a line could become.
    Complete {
        /// The line, up to the cursor.
        line: String,
    },
}

/// The lines of an answer, or one line with the error.
pub type Answer = Result<Vec<String>, String>;

/// What a shell asks a node of its machine in order to reach another one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Errand {
    /// List the linked nodes that this name can mean.
    Find(String),
    /// Pass a written question on to a linked node, and its answer back.
    PassOn(NodeName, Vec<u8>),
}

impl Errand {
    /// The bytes of an errand, with the one before them.
    pub(super) fn written(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![ERRAND]).expect(OURS)
    }
}

/// The bytes of a question or an answer.
pub(crate) fn written<T: Serialize>(said: &T) -> Vec<u8> {
    postcard::to_stdvec(said).expect(OURS)
}

/// The file of a node's socket.
pub(super) fn file_name(name: &NodeName) -> String {
    format!("{name}.sock")
}

/// Calls `open` with a path to the socket that fits into a socket's address: 107 bytes on Linux, 103 on a Mac. A directory's path may be
/// longer. Then the path goes through the open directory, or, where the system has no path to that, through a link.
pub(super) fn through<T>(
    dir: &Path,
    name: &NodeName,
    open: impl FnOnce(PathBuf) -> io::Result<T>,
) -> io::Result<T> {
    let file = file_name(name);
    let socket = dir.join(&file);
    if SocketAddr::from_pathname(&socket).is_ok() {
        return open(socket);
    }
    let folder = File::open(dir)?;
    let opened = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    if opened.exists() {
        return open(opened.join(file));
    }
    let link = Link::to(dir)?;
    open(link.0.join(file))
}

/// A short path to a directory, for as long as this exists. Nobody else can replace it, since `/tmp` has the sticky bit.
struct Link(PathBuf);

impl Link {
    fn to(dir: &Path) -> io::Result<Self> {
        let link = PathBuf::from(format!("/tmp/sk-{:016x}", rand::random::<u64>()));
        let failed = |error: io::Error| {
            let (dir, link) = (dir.display(), link.display());
            let why = format!(
                "{dir} is too long for a socket, and has no short link {link}: {error}; name a shorter one with --data"
            );
            io::Error::new(error.kind(), why)
        };
        symlink(path::absolute(dir)?, &link).map_err(failed)?;
        Ok(Self(link))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        // If this fails, a link that nobody uses is left behind.
        let _ = fs::remove_file(&self.0);
    }
}
