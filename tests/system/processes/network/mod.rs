//! Addresses, names and clocks, and peers that must be rejected.

mod addresses;
mod clocks;
mod dns;
mod loopback;
pub(crate) mod own_tls;
mod rejected_peers;
mod service_names;
mod unlinked;
