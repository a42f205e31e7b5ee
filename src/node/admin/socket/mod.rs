//! The admin socket as a transport: it carries the bytes of a request and of its response.
//!
//! | file | job |
//! | --- | --- |
//! | `listener.rs` | the node's side |
//! | `protocol.rs` | the framing, the requests to a proxy, and the socket's path |

pub(in crate::node) mod listener;
pub(super) mod protocol;
