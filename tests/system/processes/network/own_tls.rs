//! An application that makes its own TLS connections, with another crypto provider than the
//! cluster.

use std::env;
use std::ffi::OsStr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use crate::system::processes::operation::logging::{LoggingNode, NAME, is_node, to_file};

/// Creates a TLS client in the usual way, without naming a provider. Returns the first byte of its
/// first message, or `free` if the application can still choose a provider.
pub(crate) fn hello() -> String {
    if CryptoProvider::get_default().is_none() {
        return "free".to_owned();
    }
    let config = ClientConfig::builder()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let name = "example.org".try_into().expect("a name");
    let mut client = ClientConnection::new(Arc::new(config), name).expect("a client");
    let mut message = Vec::new();
    client.write_tls(&mut message).expect("a message");
    format!("{:#x}", message[0])
}

/// Asserts that both nodes of a serving cluster report `expected` for their own TLS.
fn check(expected: &str) {
    let sandbox = Sandbox::new();
    let envs = [("RUST_LOG", OsStr::new("info"))];
    let start = |name| LoggingNode::start(&sandbox, name, &envs, to_file(&sandbox, name));
    for node in &mut [start("a"), start("b")] {
        wait_until("the cluster serves", || node.ask("key").starts_with("Ok"));
        assert_eq!(node.ask("tls"), expected);
    }
}

#[test]
#[ignore = "slow"]
fn a_program_that_names_its_provider_has_its_own_tls_beside_a_node() {
    if env::var_os(NAME).is_some() {
        // The manual advises this call.
        let _ = ring::default_provider().install_default();
    }
    if !is_node() {
        check("0x16");
    }
}

/// Otherwise an application that installs its own provider later would fail.
#[test]
#[ignore = "slow"]
fn a_node_chooses_no_provider_for_the_whole_process() {
    if !is_node() {
        check("free");
    }
}
