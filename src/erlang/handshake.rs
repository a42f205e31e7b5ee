//! Lets an Erlang node in: the acceptor's side of version 6 of the handshake.
//!
//! ```text
//!   peer ── name, flags ──▶
//!        ◀── ok; our name, flags and challenge
//!        ── its proof and challenge ──▶
//!        ◀── our proof
//! ```
//! A proof is the MD5 of cookie and challenge. The peer proves first, so a stranger gets nothing to guess from.

use std::io;

use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::codec::Reader;
use super::cookie::Cookie;

/// The features of the protocol that a node supports, as bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Flags(pub(super) u64);

impl Flags {
    /// OTP 25 to 29 demand these features: today's forms of all terms, and of unlinking.
    const MANDATORY: u64 = 0x107_0f94 | 0x200_0000 | 0x400_0000 | 0x4 << 32;
    /// Monitors, by pid and by name.
    const MONITORS: u64 = 0x08 | 0x20;
    /// A message to a pid names its sender.
    const SENDER: u64 = 0x8_0000;
    const SPAWN: u64 = 0x1 << 32;
    /// The peer has no name, and wants one from us.
    const NAME_ME: u64 = 0x2 << 32;
    /// Messages to aliases, in the form of OTP 24.
    pub(super) const ALIAS: u64 = 0x8 << 32;
    /// The same in the form of OTP 28, which is to replace it.
    pub(super) const ALTERNATE_ACTION: u64 = 0x20 << 32;

    /// We are not *published*: `global` would wait for our answers. Without an atom cache and fragments, each message comes whole.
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

/// The most bytes of a node's name.
const NAME_MAX: usize = 255;
/// The most bytes of a packet. A later release may add to it.
const PACKET_MAX: usize = 1_024;

/// Who we are to Erlang.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) name: String,
    /// Tells this life of the node from earlier ones.
    pub(super) creation: u32,
}

/// A peer that has answered our challenge. Its proof is not checked yet.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) flags: Flags,
    our_challenge: u32,
    its_proof: [u8; 16],
    its_challenge: u32,
}

/// Greets a peer, and challenges it.
///
/// # Errors
/// `InvalidData` if it is no Erlang node of OTP 23 or later.
pub(super) async fn challenge(stream: &mut TcpStream, us: &Identity) -> io::Result<Candidate> {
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
    // A peer takes its new name only if we repeat its wish.
    let ours = (Flags::OURS | flags.0 & Flags::NAME_ME).to_be_bytes();
    let our_name = sized(us.name.as_bytes());
    send(stream, &[b"N", &ours, &numbers, &our_name]).await?;
    let reply = receive(stream).await?;
    let (its_challenge, its_proof) = read_reply(&reply).ok_or(io::ErrorKind::InvalidData)?;
    Ok(Candidate {
        name,
        flags,
        our_challenge,
        its_proof,
        its_challenge,
    })
}

impl Candidate {
    /// Whether the peer has proven this cookie.
    pub(super) fn knows(&self, cookie: &Cookie) -> bool {
        let right = proof(cookie, self.our_challenge);
        self.its_proof.ct_eq(&right).into()
    }

    /// Ends the handshake with our proof. Only for a peer that [knows](Self::knows) the cookie.
    pub(super) async fn welcome(&self, stream: &mut TcpStream, cookie: &Cookie) -> io::Result<()> {
        send(stream, &[b"a", &proof(cookie, self.its_challenge)]).await
    }
}

/// A new creation. The lowest ones have a meaning of their own in Erlang.
pub(super) fn creation() -> u32 {
    rand::random_range(4..=u32::MAX)
}

/// Sends a packet of the handshake, or one for epmd.
pub(super) async fn send(stream: &mut TcpStream, parts: &[&[u8]]) -> io::Result<()> {
    stream.write_all(&sized(&parts.concat())).await
}

/// The bytes, after their length in two bytes.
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

/// The flags and the name. A peer that wants a name sends only its host.
fn read_hello(packet: &[u8]) -> Option<(Flags, String)> {
    let mut reader = Reader(packet.strip_prefix(b"N")?);
    let flags = Flags(u64::from_be_bytes(reader.array()?));
    let _creation = reader.take(4)?;
    let name = str::from_utf8(reader.sized(2)?).ok()?;
    let is_name = (1..=NAME_MAX).contains(&name.len());
    is_name.then(|| (flags, name.to_owned()))
}

fn read_reply(packet: &[u8]) -> Option<(u32, [u8; 16])> {
    let mut reader = Reader(packet.strip_prefix(b"r")?);
    Some((u32::from_be_bytes(reader.array()?), reader.array()?))
}

fn proof(cookie: &Cookie, challenge: u32) -> [u8; 16] {
    md5::compute([&cookie.0, challenge.to_string().as_bytes()].concat()).0
}
