//! Tests of the whole network layer, with real sockets on loopback.

mod hostile;
mod links;
mod remote_shell;
