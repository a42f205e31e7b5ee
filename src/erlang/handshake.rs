//! Authenticates an Erlang node: the acceptor's side of version 6 of the distribution handshake.
//!
//! ```text
//!   peer ── name, flags ──▶
//!        ◀── ok; our name, flags and challenge
//!        ── its proof and challenge ──▶
//!        ◀── our proof
//! ```
//! A proof is the MD5 digest of the cookie and the challenge. The peer proves first, so an
//! unauthenticated client gets nothing to brute-force offline.

use std::io;

use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::codec::TermReader;
use super::cookie::ErlangCookie;

/// The capability flags of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Flags(pub(super) u64);

impl Flags {
    /// The features that OTP 25 to 29 require: the current encodings of all terms, and the current
    /// unlink protocol.
    const MANDATORY: u64 = 0x107_0f94 | 0x200_0000 | 0x400_0000 | 0x4 << 32;
    /// Monitors, by pid and by name.
    const MONITORS: u64 = 0x08 | 0x20;
    /// A message to a pid names its sender.
    const SENDER: u64 = 0x8_0000;
    const SPAWN: u64 = 0x1 << 32;
    /// The peer has no name, and asks us to assign one.
    const NAME_ME: u64 = 0x2 << 32;
    /// Messages to aliases, in the form of OTP 24.
    pub(super) const ALIAS: u64 = 0x8 << 32;
    /// Messages to aliases, in the form of OTP 28, which is to replace the older one.
    pub(super) const ALTERNATE_ACTION: u64 = 0x20 << 32;

    /// Our flags. We are a hidden node, not *published*, or `global` would wait for our replies.
    /// Without the atom cache and fragmentation, each message arrives in one frame.
    const OURS: u64 = Self::MANDATORY
        | Self::MONITORS
        | Self::SENDER
        | Self::SPAWN
        | Self::ALIAS
        | Self::ALTERNATE_ACTION;

    pub(super) fn has(self, flag: u64) -> bool {
        self.0 & flag != 0
    }
}

/// The maximum length of a node's name, in bytes.
const NAME_MAX: usize = 255;
/// The maximum size of a handshake packet, with space for fields that later OTP releases may add.
const PACKET_MAX: usize = 1_024;

/// This node's identity in the Erlang distribution.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) name: String,
    /// Distinguishes this incarnation of the node from earlier ones.
    pub(super) creation: u32,
}

/// A peer that has answered our challenge. Its proof is not checked yet.
#[derive(Debug)]
pub(super) struct ChallengedPeer {
    pub(super) name: String,
    pub(super) flags: Flags,
    our_challenge: u32,
    its_proof: [u8; 16],
    its_challenge: u32,
}

/// Reads a peer's hello, sends our challenge, and reads the response.
///
/// # Errors
/// `InvalidData` if the peer is not an Erlang node of OTP 23 or later.
pub(super) async fn challenge(stream: &mut TcpStream, us: &Identity) -> io::Result<ChallengedPeer> {
    let hello = receive(stream).await?;
    let (flags, mut name) = read_hello(&hello).ok_or(io::ErrorKind::InvalidData)?;
    if flags.has(Flags::NAME_ME) {
        name = format!("n{:x}@{name}", rand::random::<u64>());
        let creation = creation().to_be_bytes();
        send(stream, &[b"snamed:", &sized(name.as_bytes()), &creation]).await?;
    } else {
        send(stream, &[b"sok"]).await?;
    }
    let our_challenge = rand::random::<u32>();
    let numbers = [our_challenge, us.creation].map(u32::to_be_bytes).concat();
    // The peer accepts its assigned name only if we echo its `NAME_ME` flag.
    let ours = (Flags::OURS | flags.0 & Flags::NAME_ME).to_be_bytes();
    let our_name = sized(us.name.as_bytes());
    send(stream, &[b"N", &ours, &numbers, &our_name]).await?;
    let reply = receive(stream).await?;
    let (its_challenge, its_proof) = read_reply(&reply).ok_or(io::ErrorKind::InvalidData)?;
    Ok(ChallengedPeer {
        name,
        flags,
        our_challenge,
        its_proof,
        its_challenge,
    })
}

impl ChallengedPeer {
    /// Whether the peer has proven this cookie.
    pub(super) fn knows(&self, cookie: &ErlangCookie) -> bool {
        let right = proof(cookie, self.our_challenge);
        self.its_proof.ct_eq(&right).into()
    }

    /// Completes the handshake with our proof. Call this only for a peer that [knows](Self::knows)
    /// the cookie.
    pub(super) async fn welcome(
        &self,
        stream: &mut TcpStream,
        cookie: &ErlangCookie,
    ) -> io::Result<()> {
        send(stream, &[b"a", &proof(cookie, self.its_challenge)]).await
    }
}

/// Returns a random creation. Erlang reserves the lowest values.
pub(super) fn creation() -> u32 {
    rand::random_range(4..=u32::MAX)
}

/// Sends a length-prefixed packet, for the handshake or for epmd.
pub(super) async fn send(stream: &mut TcpStream, pieces: &[&[u8]]) -> io::Result<()> {
    stream.write_all(&sized(&pieces.concat())).await
}

/// Prefixes the bytes with their length in two bytes.
pub(super) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > PACKET_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut packet = vec![0; length];
    stream.read_exact(&mut packet).await.map(|_| packet)
}

/// Parses the peer's flags and name. A peer that asks for a name sends only its host.
fn read_hello(packet: &[u8]) -> Option<(Flags, String)> {
    let mut reader = TermReader(packet.strip_prefix(b"N")?);
    let flags = Flags(u64::from_be_bytes(reader.array()?));
    let _creation = reader.take(4)?;
    let name = str::from_utf8(reader.sized(2)?).ok()?;
    let is_name = (1..=NAME_MAX).contains(&name.len());
    is_name.then(|| (flags, name.to_owned()))
}

fn read_reply(packet: &[u8]) -> Option<(u32, [u8; 16])> {
    let mut reader = TermReader(packet.strip_prefix(b"r")?);
    Some((u32::from_be_bytes(reader.array()?), reader.array()?))
}

fn proof(cookie: &ErlangCookie, challenge: u32) -> [u8; 16] {
    md5::compute([&cookie.0, challenge.to_string().as_bytes()].concat()).0
}
