//! Transport encryption: the [Noise protocol](https://noiseprotocol.org), with ephemeral keys for
//! each connection. There are no certificates, key files or options.
//!
//! ```text
//!   initiator                        acceptor
//!     MAGIC, ephemeral key ─────▶
//!                          ◀─────   MAGIC, ephemeral key, tag    both now share a secret
//!     records: length u16, ciphertext
//! ```
//! Noise alone authenticates nobody here, since anyone can generate such keys. Each connection has
//! a channel [`Binding`], which is equal at its two ends and differs between any two connections.
//! The [handshake](super::handshake) proves the cookie over the binding, which rules out a man in
//! the middle.
//!
//! The pattern is `Noise_NN_25519_AESGCM_SHA256`, as `snow` implements it. Ciphers and hashes come
//! from `ring`, and the key exchange from `curve25519-dalek`.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use snow::{Builder, HandshakeState, StatelessTransportState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::refusal::HandshakeError;

/// The magic bytes that begin each direction. The first byte is that of TLS, which release 0.1.0
/// speaks. So a node of that release answers with an alert, and we can report what it is.
pub(crate) const MAGIC: [u8; 2] = [0x16, b's'];
/// The first bytes of a TLS client.
pub(crate) const TLS_HELLO: [u8; 2] = [0x16, 3];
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
pub(crate) const HEAD_BYTES: usize = 2;
/// The size of a record's authentication tag.
const TAG_BYTES: usize = 16;
/// The maximum plaintext of one record.
pub(crate) const PLAIN_MAX: usize = u16::MAX as usize - TAG_BYTES;
/// The space for a ciphertext. Without optimisation, copying it is far faster than `Vec::resize`.
static ZEROS: [u8; PLAIN_MAX + TAG_BYTES] = [0; _];
/// The rekeying interval, in records. TLS 1.3 allows 2^24.5 records of 16 KiB for AES-GCM (RFC
/// 8446, section 5.5). Ours are four times as long, so 2^22.5 would do. Tests rekey all the time.
const REKEY_RECORDS: u64 = if cfg!(test) { 3 } else { 1 << 20 };

/// The channel binding, which identifies one connection: the hash of the Noise handshake's
/// transcript.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Binding(pub(super) [u8; 32]);

/// An encrypted connection that carries messages, for the handshake.
#[derive(Debug)]
pub(crate) struct Channel<S> {
    pub(crate) io: S,
    pub(crate) sealer: Sealer,
    pub(super) opener: Opener,
}

/// Runs the Noise handshake on an outbound connection.
pub(crate) async fn connect<S>(mut io: S) -> Result<(Channel<S>, Binding), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut noise = begin(Builder::build_initiator)?;
    let mut first = [0; MAGIC.len() + FIRST_BYTES];
    first[..MAGIC.len()].copy_from_slice(&MAGIC);
    noise
        .write_message(&[], &mut first[MAGIC.len()..])
        .map_err(io::Error::other)?;
    io.write_all(&first).await?;
    io.flush().await?;
    let mut magic = [0; MAGIC.len()];
    io.read_exact(&mut magic).await?;
    match magic {
        MAGIC => {}
        TLS_ALERT => return Err(HandshakeError::Tls),
        _ => return Err(NO_NOISE),
    }
    let mut second = [0; SECOND_BYTES];
    io.read_exact(&mut second).await?;
    noise.read_message(&second, &mut []).map_err(|_| NO_NOISE)?;
    Channel::new(io, noise)
}

/// Runs the Noise handshake on an inbound connection, whose [`MAGIC`] has been read. The caller
/// sets the timeout.
pub(crate) async fn accept<S>(mut io: S) -> Result<(Channel<S>, Binding), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut noise = begin(Builder::build_responder)?;
    let mut first = [0; FIRST_BYTES];
    io.read_exact(&mut first).await?;
    noise.read_message(&first, &mut []).map_err(|_| NO_NOISE)?;
    let mut second = [0; MAGIC.len() + SECOND_BYTES];
    second[..MAGIC.len()].copy_from_slice(&MAGIC);
    noise
        .write_message(&[], &mut second[MAGIC.len()..])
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
pub(crate) async fn refuse_tls<S: AsyncRead + AsyncWrite + Unpin>(io: &mut S) -> HandshakeError {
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
    pub(crate) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        let mut record = Vec::new();
        self.sealer.seal(message, &mut record)?;
        self.io.write_all(&record).await?;
        self.io.flush().await
    }

    /// Receives a message. None if it is longer than `most`, or fails authentication.
    pub(crate) async fn receive(&mut self, most: usize) -> io::Result<Option<Vec<u8>>> {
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
pub(crate) struct Sealer {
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
    pub(crate) fn skip(&mut self) {
        self.sealed += 1;
    }

    /// Appends a record with this plaintext, of at most [`PLAIN_MAX`] bytes. Records must be sent
    /// in the order in which they were encrypted.
    pub(super) fn seal(&mut self, plain: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
        let (begin, length) = (to.len(), plain.len() + TAG_BYTES);
        let head = u16::try_from(length).map_err(io::Error::other)?;
        to.extend(head.to_be_bytes());
        to.extend_from_slice(&ZEROS[..length]);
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
    pub(crate) fn open(&mut self, sealed: &[u8], plain: &mut [u8]) -> io::Result<usize> {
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
pub(crate) async fn pair<S>(ours: S, theirs: S) -> (Channel<S>, Channel<S>)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let accept = async {
        let mut theirs = theirs;
        let mut magic = [0; MAGIC.len()];
        theirs.read_exact(&mut magic).await.unwrap();
        assert_eq!(magic, MAGIC);
        accept(theirs).await
    };
    let (ours, theirs) = tokio::join!(connect(ours), accept);
    let ((ours, one), (theirs, two)) = (ours.unwrap(), theirs.unwrap());
    assert_eq!(one, two, "the binding is the same at both ends");
    (ours, theirs)
}

#[cfg(test)]
mod tests {
    //! Tests of who gets an encrypted connection, and of rekeying.

    use std::net::SocketAddr;
    use std::sync::Arc;

    use rustls::{AlertDescription, ClientConfig, ClientConnection, RootCertStore, ServerConfig};
    use rustls::{Connection, Error, ServerConnection};
    use tokio::io::{copy_bidirectional, duplex};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::net::auth::cookie::Cookie;
    use crate::net::auth::handshake::{self, ConnectionPurpose, HandshakeVerdict, NodeIdentity};
    use crate::net::auth::refusal::HandshakeRefusal;
    use crate::protocol::types::{Member, NodeId};

    fn face(name: &str, boot: u64) -> NodeIdentity {
        let member = Member::new(NodeId::new(name, 1), "127.0.0.1:21500");
        NodeIdentity {
            member,
            boot,
            tag: boot,
        }
    }

    async fn dial(addr: SocketAddr) -> Result<(NodeIdentity, HandshakeVerdict), HandshakeError> {
        let (mut channel, binding) = connect(TcpStream::connect(addr).await?).await?;
        let cookie = Cookie::of(b"secret");
        let us = face("alice@h", 1);
        handshake::meet(
            &mut channel,
            &cookie.on(binding),
            &us,
            None,
            ConnectionPurpose::Link,
        )
        .await
    }

    async fn answer(
        listener: TcpListener,
    ) -> Result<(Channel<TcpStream>, Binding), HandshakeError> {
        let mut socket = listener.accept().await?.0;
        let mut magic = [0; MAGIC.len()];
        socket.read_exact(&mut magic).await?;
        assert_eq!(magic, MAGIC);
        accept(socket).await
    }

    async fn serve(listener: TcpListener) -> Result<(), HandshakeError> {
        let (mut channel, binding) = answer(listener).await?;
        let cookie = Cookie::of(b"secret");
        let cookie = cookie.on(binding);
        let request = handshake::receive_request(&mut channel, &cookie).await?;
        let no = HandshakeVerdict::Refuse(HandshakeRefusal::Busy);
        handshake::answer(&mut channel, &cookie, &face("bob@h", 2), &request, &no).await
    }

    /// Acts as a man in the middle: has an encrypted connection to each side, and forwards their
    /// messages.
    async fn man_in_the_middle(
        victim: TcpListener,
        target: SocketAddr,
    ) -> Result<(), HandshakeError> {
        let inner = async { connect(TcpStream::connect(target).await?).await };
        let (outer, inner) = tokio::join!(answer(victim), inner);
        let ((mut outer, one), (mut inner, two)) = (outer?, inner?);
        assert_ne!(one, two);
        // The two directions alternate in a handshake. The loop ends when one of the two nodes
        // disconnects.
        loop {
            let said = outer.receive(PLAIN_MAX).await?.expect("a message");
            inner.send(&said).await?;
            let said = inner.receive(PLAIN_MAX).await?.expect("a message");
            outer.send(&said).await?;
        }
    }

    #[tokio::test]
    async fn a_man_in_the_middle_is_refused_by_both_sides() {
        let listen = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
        let target = listen().await;
        let (ours, _) = tokio::join!(dial(target.local_addr().unwrap()), serve(target));
        assert!(
            ours.is_ok(),
            "without a man in the middle both are authenticated: {ours:?}"
        );

        let (target, victim) = (listen().await, listen().await);
        let (there, between) = (target.local_addr().unwrap(), victim.local_addr().unwrap());
        let (ours, theirs, _) = tokio::join!(
            dial(between),
            serve(target),
            man_in_the_middle(victim, there)
        );
        assert!(matches!(
            theirs,
            Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
        ));
        assert!(matches!(
            ours,
            Err(HandshakeError::Refused(HandshakeRefusal::Cookie))
        ));
    }

    #[tokio::test]
    async fn a_relay_that_copies_bytes_does_no_harm() {
        let listen = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
        let (target, victim) = (listen().await, listen().await);
        let (there, between) = (target.local_addr().unwrap(), victim.local_addr().unwrap());
        let copy = async {
            let (mut outer, _) = victim.accept().await.unwrap();
            let mut inner = TcpStream::connect(there).await.unwrap();
            copy_bidirectional(&mut outer, &mut inner).await
        };
        let (ours, _, _) = tokio::join!(dial(between), serve(target), copy);
        assert!(ours.is_ok(), "{ours:?}");
    }

    /// Runs a TLS handshake on a socket, as a node of release 0.1.0 does. Returns how it fails.
    async fn speak_tls(mut socket: TcpStream, tls: impl Into<Connection>) -> Error {
        let mut tls = tls.into();
        loop {
            let mut said = Vec::new();
            while tls.wants_write() {
                tls.write_tls(&mut said).unwrap();
            }
            socket.write_all(&said).await.unwrap();
            let mut heard = [0; 1024];
            let n = socket.read(&mut heard).await.unwrap();
            assert!(n > 0, "the other side says why");
            tls.read_tls(&mut &heard[..n]).unwrap();
            if let Err(error) = tls.process_new_packets() {
                let mut alert = Vec::new();
                tls.write_tls(&mut alert).unwrap();
                let _ = socket.write_all(&alert).await;
                return error;
            }
        }
    }

    #[tokio::test]
    async fn a_node_that_speaks_tls_and_we_tell_each_other_why_there_is_no_link() {
        #[expect(deprecated, reason = "only ring is in each build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(RootCertStore::empty());
        let client = Arc::new(client.with_no_client_auth());
        let client = ClientConnection::new(client, "statekeeper".try_into().unwrap()).unwrap();
        let called = async {
            let mut socket = listener.accept().await.unwrap().0;
            let mut first = [0; 2];
            socket.read_exact(&mut first).await.unwrap();
            assert_eq!(first, TLS_HELLO);
            refuse_tls(&mut socket).await
        };
        let socket = TcpStream::connect(addr).await.unwrap();
        let (theirs, ours) = tokio::join!(speak_tls(socket, client), called);
        let version = Error::AlertReceived(AlertDescription::ProtocolVersion);
        assert_eq!(theirs, version);
        assert!(matches!(ours, HandshakeError::Tls));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let server = ServerConfig::builder_with_provider(provider);
        let server = server.with_safe_default_protocol_versions().unwrap();
        let resolver = rustls::server::ResolvesServerCertUsingSni::new();
        let server = server
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        let server = ServerConnection::new(Arc::new(server)).unwrap();
        let called = async { speak_tls(listener.accept().await.unwrap().0, server).await };
        let calls = async { connect(TcpStream::connect(addr).await.unwrap()).await };
        let (theirs, ours) = tokio::join!(called, calls);
        assert!(matches!(theirs, Error::InvalidMessage(_)), "{theirs}");
        assert!(matches!(ours, Err(HandshakeError::Tls)));
    }

    #[tokio::test]
    async fn what_does_not_answer_as_a_node_is_none() {
        for answer in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], &[0x16, b's']] {
            let (ours, mut theirs) = duplex(4096);
            theirs.write_all(answer).await.unwrap();
            theirs.write_all(&[7; SECOND_BYTES]).await.unwrap();
            let ended = connect(ours).await.err();
            assert!(
                matches!(ended, Some(HandshakeError::NotANode(_))),
                "{ended:?}"
            );
        }
    }

    #[tokio::test]
    async fn each_key_seals_only_so_many_records() {
        let (one, two) = duplex(4096);
        let (mut ours, mut theirs) = pair(one, two).await;
        // The same plaintext, key and nonce give the same ciphertext, so a change shows a new key.
        let sealed = |channel: &Channel<_>| {
            let mut sealed = [0; 1 + TAG_BYTES];
            let keys = channel.sealer.keys.read().unwrap();
            keys.write_message(u64::MAX - 1, b"x", &mut sealed).unwrap();
            sealed
        };
        let mut last = sealed(&ours);
        for _ in 0..3 {
            for n in 1..=REKEY_RECORDS {
                ours.send(b"x").await.unwrap();
                let heard = theirs.receive(PLAIN_MAX).await.unwrap();
                assert_eq!(heard.as_deref(), Some(&b"x"[..]));
                assert_eq!(sealed(&ours) != last, n == REKEY_RECORDS);
            }
            last = sealed(&ours);
        }
    }

    #[tokio::test]
    async fn changed_repeated_and_left_out_records_are_refused() {
        let sent = |change: fn(Vec<Vec<u8>>) -> Vec<Vec<u8>>| async move {
            let (one, two) = duplex(4096);
            let (mut ours, mut theirs) = pair(one, two).await;
            let seal = |text: &[u8]| {
                let mut record = Vec::new();
                ours.sealer.seal(text, &mut record).unwrap();
                record
            };
            let records = change([&b"one"[..], b"two"].map(seal).into());
            ours.io.write_all(&records.concat()).await.unwrap();
            let mut heard = Vec::new();
            for _ in 0..records.len() {
                heard.push(theirs.receive(100).await.unwrap().is_some());
            }
            heard
        };
        assert_eq!(sent(|records| records).await, [true, true]);
        let touched = sent(|mut records| {
            records[0][5] ^= 1;
            records
        });
        assert!(!touched.await[0]);
        let repeated = sent(|records| vec![records[0].clone(), records[0].clone()]);
        assert_eq!(repeated.await, [true, false]);
        assert_eq!(sent(|records| vec![records[1].clone()]).await, [false]);
    }
}
