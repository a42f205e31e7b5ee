//! Encryption and authentication of connections: Noise, the cookie, and the handshake.
//!
//! | file | job |
//! | --- | --- |
//! | `noise.rs` | establishes an encrypted channel |
//! | `halves.rs` | its reading and its writing half |
//! | `cookie.rs` | the shared secret, its rotation, and the HMAC proofs |
//! | `handshake.rs` | mutual authentication and version negotiation |
//! | `refusal.rs` | why a handshake fails |
//! | `pending_handshakes.rs` | limits unauthenticated connections |
//! | `incarnation.rs` | chooses and validates incarnation numbers |
//! | `death_notice.rs` | a guardian's authenticated report that its node has ended |

pub(crate) mod cookie;
pub(crate) mod death_notice;
pub(crate) mod halves;
pub(crate) mod handshake;
pub(crate) mod incarnation;
pub(crate) mod noise;
pub(crate) mod pending_handshakes;
pub(crate) mod refusal;
