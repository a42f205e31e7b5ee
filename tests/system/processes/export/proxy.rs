//! Stands between a node and the tools of its machine, and sees the requests of their transfers.

use std::fs;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statekeeper::Node;
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper::protocol::blob::Blob;
use statekeeper::protocol::codec;

/// The first byte of a message, and the byte with which a node acknowledges a request.
const TYPED: u8 = 0x7e;
const ACK: u8 = b'+';

/// A request or a reply of a transfer. Those of other kinds are not read.
#[derive(Serialize, Deserialize)]
enum Message {
    Transfer(Blob),
}

type Response = Result<Message, ()>;

/// From now on, the tools get the reply that `change` returns. It may block.
pub(crate) fn intercept(
    node: &Node,
    change: impl Fn(TransferRequest, TransferReply) -> TransferReply + Send + Sync + 'static,
) {
    let socket = node
        .data()
        .expect("a directory")
        .join(format!("{}.sock", node.name()));
    let moved = socket.with_extension("moved");
    fs::rename(&socket, &moved).expect("a socket");
    let listener = UnixListener::bind(socket).expect("its name is free");
    let change = Arc::new(change);
    thread::spawn(move || {
        for mut tool in listener.incoming().flatten() {
            let change = Arc::clone(&change);
            let moved = moved.clone();
            // An error means that the tool or the node has ended.
            thread::spawn(move || -> io::Result<()> {
                let mut request = Vec::new();
                tool.read_to_end(&mut request)?;
                tool.write_all(&[ACK])?;
                let mut response = exchange(&moved, &request)?;
                if let (Some(request), Some(Ok(reply))) =
                    (decode(&request), decode::<Response>(&response))
                {
                    let reply = change(content(request), content(reply));
                    response = encode(&Response::Ok(message(&reply)));
                }
                tool.write_all(&response)
            });
        }
    });
}

/// Sends a request to the socket of a node, as a tool does. None if it is refused.
pub(crate) fn transfer(socket: &Path, request: &TransferRequest) -> Option<TransferReply> {
    let response = exchange(socket, &encode(&message(request))).expect("a response");
    decode::<Response>(&response)?.ok().map(content)
}

fn exchange(socket: &Path, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut node = UnixStream::connect(socket)?;
    node.write_all(request)?;
    node.shutdown(Shutdown::Write)?;
    node.read_exact(&mut [ACK])?;
    let mut response = Vec::new();
    node.read_to_end(&mut response)?;
    Ok(response)
}

fn message(content: &impl Serialize) -> Message {
    let mut bytes = Vec::new();
    codec::write(content, &mut bytes).expect("it is serializable");
    Message::Transfer(bytes.into())
}

fn content<T: DeserializeOwned>(Message::Transfer(bytes): Message) -> T {
    codec::read(&bytes).expect("a transfer")
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    let bytes = rmp_serde::to_vec_named(message).expect("it is serializable");
    [vec![TYPED], bytes].concat()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    rmp_serde::from_slice(bytes.strip_prefix(&[TYPED])?).ok()
}
