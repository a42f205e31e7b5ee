//! The wire protocol of the admin socket, and the socket's path.
//!
//! A shell sends its request and half-closes the connection. The node acknowledges with one byte
//! and then sends its response. Shells and nodes of adjacent releases must interoperate, so the
//! framing never changes. `tests/wire` has golden copies.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::{fs::symlink, net::SocketAddr};
use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::protocol::types::NodeName;

/// The byte that acknowledges a request. The node sends it before it executes the request.
pub(super) const ACK: u8 = b'+';
/// The prefix byte of a [`ProxyRequest`]. No other request begins with it.
pub(super) const PROXY_PREFIX: u8 = 0x7f;
/// The answer to bytes that are no known request. Nothing is done then. This text never changes.
pub(crate) const NOT_UNDERSTOOD: &str =
    "error: the node does not understand this shell: run the same release on both sides";
/// The `expect` message for serialization, which cannot fail.
const SERIALIZABLE: &str = "our own requests and responses are serializable";

/// A request to a local node to find or reach a remote node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum ProxyRequest {
    /// List the linked nodes that match this name.
    Find(String),
    /// Forward a serialized request to a linked node, and return its response.
    PassOn(NodeName, Vec<u8>),
}

impl ProxyRequest {
    /// Serializes this request, with its prefix byte.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![PROXY_PREFIX];
        postcard::to_extend(self, &mut bytes).expect(SERIALIZABLE);
        bytes
    }
}

/// Serializes a question or an answer.
pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    postcard::to_vec(message).expect(SERIALIZABLE)
}

/// The file name of a node's socket.
pub(super) fn file_name(name: &NodeName) -> String {
    format!("{name}.sock")
}

/// Calls `open` with a path to the socket that fits into a socket address: 107 bytes on Linux, 103
/// on macOS. If the directory's path is too long, the path goes through `/proc/self/fd`, or through
/// a temporary symlink on systems that lack it.
pub(crate) fn with_socket_path<T>(
    dir: &Path,
    name: &NodeName,
    open: impl FnOnce(PathBuf) -> io::Result<T>,
) -> io::Result<T> {
    let file = file_name(name);
    let socket = dir.join(&file);
    if SocketAddr::from_pathname(&socket).is_ok() {
        return open(socket);
    }
    let dir_handle = File::open(dir)?;
    let opened = PathBuf::from(format!("/proc/self/fd/{}", dir_handle.as_raw_fd()));
    if opened.exists() {
        return open(opened.join(file));
    }
    let link = TempSymlink::to(dir)?;
    open(link.0.join(file))
}

/// A short symlink to a directory, removed on drop. No other user can replace it, since `/tmp` has
/// the sticky bit.
struct TempSymlink(PathBuf);

impl TempSymlink {
    fn to(dir: &Path) -> io::Result<Self> {
        let link = PathBuf::from(format!("/tmp/sk-{:016x}", rand::random::<u64>()));
        let failed = |error: io::Error| {
            let (dir, link) = (dir.display(), link.display());
            let why = format!(
                "{dir} is too long for a socket, and has no short link {link}: {error}; move it to a shorter path, and name that with --data"
            );
            io::Error::new(error.kind(), why)
        };
        symlink(path::absolute(dir)?, &link).map_err(failed)?;
        Ok(Self(link))
    }
}

impl Drop for TempSymlink {
    fn drop(&mut self) {
        // If this fails, an unused symlink is left behind.
        let _ = fs::remove_file(&self.0);
    }
}
