//! Transport encryption: the [Noise protocol](https://noiseprotocol.org), with ephemeral keys for
//! each connection. There are no certificates, key files or options.
//!
//! ```text
//!   initiator                        acceptor
//!     MARK, ephemeral key  ─────▶
//!                          ◀─────   MARK, ephemeral key, tag     both now share a secret
//!     records: length u16, ciphertext
//! ```
//! Noise alone authenticates nobody here, since anyone can generate such keys. Each connection has
//! a channel [`Binding`], which is equal at its two ends and differs between any two connections.
//! The [handshake](super::handshake) proves the cookie over the binding, which rules out a man in
//! the middle.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use snow::{Builder, HandshakeState, StatelessTransportState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::refusal::HandshakeError;

/// The magic bytes that begin each direction. The first byte is that of TLS, which release 0.1.0
/// speaks. So a node of that release answers with an alert, and we can report what it is.
pub(super) const MARK: [u8; 2] = [0x16, b's'];
/// The first bytes of a TLS client.
pub(super) const TLS_HELLO: [u8; 2] = [0x16, 3];
/// The first bytes of a TLS alert.
const TLS_ALERT: [u8; 2] = [0x15, 3];
/// The fatal TLS alert for an unsupported protocol version (RFC 8446, section 6).
const TLS_VERSION_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 70];
/// How many bytes of a TLS client's first message we read at most.
const TLS_HELLO_MAX: u64 = 4096;

const PATTERN: &str = "Noise_NN_25519_AESGCM_SHA256";
/// Both ends mix this into their keys, for domain separation from other protocols.
const PROLOGUE: &[u8] = b"statekeeper";
/// The lengths of the two messages of the pattern.
const FIRST_BYTES: usize = 32;
const SECOND_BYTES: usize = 48;

/// The size of a record's length prefix.
pub(super) const HEAD_BYTES: usize = 2;
/// The size of a record's authentication tag.
const TAG_BYTES: usize = 16;
/// The maximum plaintext of one record.
pub(super) const PLAIN_MAX: usize = u16::MAX as usize - TAG_BYTES;
/// The rekeying interval, in records. TLS 1.3 allows 2^24.5 records of 16 KiB for AES-GCM (RFC
/// 8446, section 5.5). Ours are four times as long, so 2^22.5 would do. Tests rekey all the time.
const REKEY_RECORDS: u64 = if cfg!(test) { 3 } else { 1 << 20 };

/// The channel binding, which identifies one connection: the hash of the Noise handshake's
/// transcript.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Binding(pub(super) [u8; 32]);

/// An encrypted connection that carries messages, for the handshake.
#[derive(Debug)]
pub(super) struct Channel<S> {
    pub(super) io: S,
    pub(super) sealer: Sealer,
    pub(super) opener: Opener,
}

/// Runs the Noise handshake on an outbound connection.
pub(super) async fn connect<S>(mut io: S) -> Result<(Channel<S>, Binding), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut noise = begin(Builder::build_initiator)?;
    let mut first = [0; MARK.len() + FIRST_BYTES];
    first[..MARK.len()].copy_from_slice(&MARK);
    noise
        .write_message(&[], &mut first[MARK.len()..])
        .map_err(io::Error::other)?;
    io.write_all(&first).await?;
    io.flush().await?;
    let mut mark = [0; MARK.len()];
    io.read_exact(&mut mark).await?;
    match mark {
        MARK => {}
        TLS_ALERT => return Err(HandshakeError::Tls),
        _ => return Err(NO_NOISE),
    }
    let mut second = [0; SECOND_BYTES];
    io.read_exact(&mut second).await?;
    noise.read_message(&second, &mut []).map_err(|_| NO_NOISE)?;
    Channel::new(io, noise)
}

/// Runs the Noise handshake on an inbound connection, whose [`MARK`] has been read. The caller sets
/// the timeout.
pub(super) async fn accept<S>(mut io: S) -> Result<(Channel<S>, Binding), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut noise = begin(Builder::build_responder)?;
    let mut first = [0; FIRST_BYTES];
    io.read_exact(&mut first).await?;
    noise.read_message(&first, &mut []).map_err(|_| NO_NOISE)?;
    let mut second = [0; MARK.len() + SECOND_BYTES];
    second[..MARK.len()].copy_from_slice(&MARK);
    noise
        .write_message(&[], &mut second[MARK.len()..])
        .map_err(|_| NO_NOISE)?;
    io.write_all(&second).await?;
    io.flush().await?;
    Channel::new(io, noise)
}

const NO_NOISE: HandshakeError = HandshakeError::NotANode("it does not encrypt as a node does");

fn begin(
    build: impl FnOnce(Builder<'static>) -> Result<HandshakeState, snow::Error>,
) -> io::Result<HandshakeState> {
    let pattern = PATTERN.parse().map_err(io::Error::other)?;
    let builder = Builder::new(pattern).prologue(PROLOGUE);
    builder.and_then(build).map_err(io::Error::other)
}

/// Rejects a TLS client with a protocol version alert.
pub(super) async fn refuse_tls<S: AsyncRead + AsyncWrite + Unpin>(io: &mut S) -> HandshakeError {
    // The client is refused, even if the alert does not arrive.
    let _ = io.write_all(&TLS_VERSION_ALERT).await;
    let _ = io.shutdown().await;
    // If we closed the connection with unread bytes, the client would lose the alert. The caller
    // sets the timeout.
    let mut remainder = io.take(TLS_HELLO_MAX);
    let _ = tokio::io::copy(&mut remainder, &mut tokio::io::sink()).await;
    HandshakeError::Tls
}

impl<S> Channel<S> {
    fn new(io: S, noise: HandshakeState) -> Result<(Self, Binding), HandshakeError> {
        let hash = noise.get_handshake_hash().try_into();
        let binding = Binding(hash.map_err(io::Error::other)?);
        let keys = noise.into_stateless_transport_mode();
        let keys = Arc::new(RwLock::new(keys.map_err(io::Error::other)?));
        let sealer = Sealer {
            keys: Arc::clone(&keys),
            sealed: 0,
        };
        let opener = Opener { keys, opened: 0 };
        Ok((Self { io, sealer, opener }, binding))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Channel<S> {
    /// Sends a message of at most [`PLAIN_MAX`] bytes.
    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let mut record = Vec::new();
        self.sealer.seal(message, &mut record)?;
        self.io.write_all(&record).await?;
        self.io.flush().await
    }

    /// Receives a message. None if it is longer than `most`, or fails authentication.
    pub(super) async fn receive(&mut self, most: usize) -> io::Result<Option<Vec<u8>>> {
        let length = usize::from(self.io.read_u16().await?);
        if length > most + TAG_BYTES {
            return Ok(None);
        }
        let mut sealed = vec![0; length];
        self.io.read_exact(&mut sealed).await?;
        let mut message = vec![0; length];
        Ok(self.opener.open(&sealed, &mut message).ok().map(|length| {
            message.truncate(length);
            message
        }))
    }
}

/// The keys of both directions. The write lock is taken only for rekeying, so that both directions
/// work concurrently.
type SessionKeys = Arc<RwLock<StatelessTransportState>>;

/// Encrypts the records that this side sends.
#[derive(Debug)]
pub(super) struct Sealer {
    keys: SessionKeys,
    /// The number of records encrypted, which is also the next nonce.
    sealed: u64,
}

/// Decrypts and authenticates the records that the other side sends.
#[derive(Debug)]
pub(super) struct Opener {
    keys: SessionKeys,
    /// The number of records decrypted, which is also the next nonce.
    opened: u64,
}

impl Sealer {
    /// Skips a nonce, so that the other side rejects the next record.
    #[cfg(test)]
    pub(super) fn skip(&mut self) {
        self.sealed += 1;
    }

    /// Appends a record with this plaintext, of at most [`PLAIN_MAX`] bytes. Records must be sent
    /// in the order in which they were encrypted.
    pub(super) fn seal(&mut self, plain: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
        let (begin, length) = (to.len(), plain.len() + TAG_BYTES);
        let head = u16::try_from(length).map_err(io::Error::other)?;
        to.extend(head.to_be_bytes());
        to.resize(begin + HEAD_BYTES + length, 0);
        let body = &mut to[begin + HEAD_BYTES..];
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.write_message(self.sealed, plain, body)
            .map_err(io::Error::other)?;
        drop(keys);
        self.sealed += 1;
        if self.sealed.is_multiple_of(REKEY_RECORDS) {
            let keys = self.keys.write();
            keys.unwrap_or_else(PoisonError::into_inner)
                .rekey_outgoing();
        }
        Ok(())
    }
}

impl Opener {
    /// Decrypts a record, given without its length prefix. `plain` must be as long as `sealed`.
    /// Returns the length of the plaintext.
    ///
    /// # Errors
    /// The record is forged, damaged or out of sequence.
    pub(super) fn open(&mut self, sealed: &[u8], plain: &mut [u8]) -> io::Result<usize> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let length = keys.read_message(self.opened, sealed, plain);
        let length = length.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
        drop(keys);
        self.opened += 1;
        if self.opened.is_multiple_of(REKEY_RECORDS) {
            let keys = self.keys.write();
            keys.unwrap_or_else(PoisonError::into_inner)
                .rekey_incoming();
        }
        Ok(length)
    }
}

/// Creates the two ends of an encrypted connection.
#[cfg(test)]
pub(super) async fn pair<S>(ours: S, theirs: S) -> (Channel<S>, Channel<S>)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let accept = async {
        let mut theirs = theirs;
        let mut mark = [0; MARK.len()];
        theirs.read_exact(&mut mark).await.unwrap();
        assert_eq!(mark, MARK);
        accept(theirs).await
    };
    let (ours, theirs) = tokio::join!(connect(ours), accept);
    let ((ours, one), (theirs, two)) = (ours.unwrap(), theirs.unwrap());
    assert_eq!(one, two, "the binding is the same at both ends");
    (ours, theirs)
}

#[cfg(test)]
#[path = "noise_tests.rs"]
mod tests;
