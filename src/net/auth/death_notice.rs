//! Death notices: the message by which a guardian notifies the other nodes that its node's process
//! has ended.
//!
//! ```text
//!   guardian: length u16, the tag byte, node id + proof("obituary")
//!   acceptor: one byte, after it has notified its node
//! ```
//! A death notice needs no encryption, and a replay is harmless: an incarnation that has ended
//! stays ended. The notice begins with its length, which is too small to be mistaken for a node's
//! [magic bytes](super::noise::MAGIC).

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use super::cookie::Cookie;
use super::refusal::{HandshakeError, HandshakeRefusal};
use crate::protocol::codec;
use crate::protocol::types::NodeId;

/// The maximum size of a notice: a name, an incarnation, and an HMAC for each secret.
const BYTES_MAX: usize = 1024;
/// The tag byte after the length.
const DEATH_NOTICE: u8 = 8;

/// Builds the death notice of that incarnation. Anyone who has these bytes can send them, so only
/// that node's own guardian gets them.
pub(crate) fn write(cookie: &Cookie, who: &NodeId) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    codec::write(who, &mut body).map_err(io::Error::other)?;
    let signed = cookie.sign("obituary", &[], &body);
    let length = u16::try_from(1 + signed.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes()[..], &[DEATH_NOTICE], &signed].concat())
}

/// Receives and verifies a death notice whose length has been read. Returns the incarnation that
/// has ended.
pub(crate) async fn receive<S>(
    io: &mut S,
    length: [u8; 2],
    cookie: &Cookie,
) -> Result<NodeId, HandshakeError>
where
    S: AsyncRead + Unpin,
{
    let length = usize::from(u16::from_be_bytes(length));
    if length > BYTES_MAX {
        return Err(HandshakeError::NotANode("it begins as no node does"));
    }
    let mut message = vec![0; length];
    io.read_exact(&mut message).await?;
    let Some((&DEATH_NOTICE, signed)) = message.split_first() else {
        return Err(HandshakeError::NotANode("it sends an unexpected message"));
    };
    let who = cookie.open("obituary", &[], signed);
    let who = who.ok_or(HandshakeError::Refusing(HandshakeRefusal::Cookie))?;
    codec::read(who).map_err(|_| HandshakeError::NotANode("its message cannot be decoded"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reads these bytes as an acceptor would.
    async fn opened(bytes: &[u8]) -> Result<NodeId, HandshakeError> {
        let (length, mut remainder) = bytes.split_first_chunk().unwrap();
        receive(&mut remainder, *length, &Cookie::of(b"secret")).await
    }

    #[tokio::test]
    async fn a_death_notice_needs_the_cookie() {
        let dead = NodeId::new("alice@h", 1);
        let forged = write(&Cookie::of(b"another"), &dead).unwrap();
        let refused = opened(&forged).await;
        assert!(matches!(
            refused,
            Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
        ));
        let genuine = write(&Cookie::of(b"secret"), &dead).unwrap();
        assert!(matches!(opened(&genuine).await, Ok(who) if who == dead));
    }

    proptest! {
        /// Otherwise the death notice of one incarnation could be changed into that of another
        /// incarnation or node.
        #[test]
        fn a_tampered_death_notice_is_rejected(at in 0_usize..80, with in 1_u8..) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let mut bytes = write(&Cookie::of(b"secret"), &NodeId::new("alice@h", 1)).unwrap();
            let at = at % bytes.len();
            bytes[at] ^= with;
            prop_assert!(runtime.block_on(opened(&bytes)).is_err());
        }

        #[test]
        fn arbitrary_bytes_are_no_death_notice(bytes in prop::collection::vec(any::<u8>(), 2..2_000)) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            prop_assert!(runtime.block_on(opened(&bytes)).is_err());
        }
    }
}
