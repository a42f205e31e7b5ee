//! Encryption and authentication of connections: Noise, the cookie, and the handshake.

pub(crate) mod cookie;
pub(crate) mod death_notice;
pub(crate) mod halves;
pub(crate) mod handshake;
pub(crate) mod incarnation;
pub(crate) mod noise;
pub(crate) mod pending_handshakes;
pub(crate) mod refusal;
