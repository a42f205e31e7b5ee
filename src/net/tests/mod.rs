//! Tests of the whole network layer, with real sockets on loopback.
//!
//! | file | job |
//! | --- | --- |
//! | `links.rs` | links between real nodes |
//! | `hostile.rs` | unauthenticated clients, and peers that misbehave |
//! | `remote_shell.rs` | proxied requests |

mod hostile;
mod links;
mod remote_shell;
