//! Resolves a node's name to an address.

use crate::config::PORTS;
use crate::host::names::{PeerSpec, is_loopback};
use crate::host::registry::Registry;

/// The address of a node, and the name that must answer there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DialTarget {
    /// A full name, or only the text before its `@`; see [`matches`](crate::host::names::matches).
    pub(crate) expect: String,
    /// `HOST:PORT`.
    pub(crate) addr: String,
}

/// Resolves a node to its address in this machine's registry, or else to its host and port. The
/// host in a local node's name may differ from this machine's name. So running nodes are matched by
/// their full name, or by the text before the `@` if no host is given.
///
/// # Errors
/// What is missing, and what to do.
pub(crate) fn resolve(spec: &PeerSpec, registry: &Registry) -> Result<DialTarget, String> {
    let local = spec.is_local();
    if local && spec.port.is_none() {
        let name = match spec.host.as_deref() {
            Some(host) if !is_loopback(host) => spec.node_name(),
            _ => PeerSpec {
                host: None,
                ..spec.clone()
            }
            .node_name(),
        };
        if let Some(addr) = registry.lookup(&name) {
            return Ok(DialTarget {
                expect: name.to_string(),
                addr: addr.to_string(),
            });
        }
        let mut running = registry
            .running()
            .into_iter()
            .filter(|(n, _)| spec.host.is_none() && n.short() == spec.name);
        if let (Some((name, addr)), None) = (running.next(), running.next()) {
            return Ok(DialTarget {
                expect: name.to_string(),
                addr: addr.to_string(),
            });
        }
        return Err(format!(
            "no node {} has run on this machine with this data directory: start it, or name its address as {}@HOST:PORT",
            spec.name, spec.name
        ));
    }
    let whole = spec.node_name();
    if spec.port.is_none()
        && let Some((_, addr)) = registry
            .running()
            .into_iter()
            .find(|(name, _)| *name == whole)
    {
        return Ok(DialTarget {
            expect: whole.to_string(),
            addr: addr.to_string(),
        });
    }
    let host = match spec.host.as_deref() {
        Some(host) if !local || is_loopback(host) => host,
        _ => "127.0.0.1",
    };
    Ok(DialTarget {
        expect: spec.name.clone(),
        addr: host_and_port(host, spec.port.unwrap_or(*PORTS.start())),
    })
}

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
pub(crate) fn host_and_port(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::names::{loopback, short_host};
    use crate::protocol::membership::MembershipRecord;

    #[test]
    fn local_nodes_are_found_in_the_registry_and_others_at_their_host() {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open_at(dir.path().join("run")).unwrap();
        let bob = PeerSpec::parse("bob").unwrap();
        assert!(
            resolve(&bob, &registry)
                .unwrap_err()
                .contains("bob@HOST:PORT")
        );

        let claim = registry.claim(&bob.node_name()).unwrap();
        claim
            .record(
                loopback(21_501),
                1,
                &MembershipRecord::default(),
                &Default::default(),
            )
            .unwrap();
        for text in [
            "bob",
            "bob@localhost",
            "bob@127.0.0.1",
            &format!("bob@{}", short_host()),
        ] {
            let target = resolve(&PeerSpec::parse(text).unwrap(), &registry).unwrap();
            assert_eq!(
                target,
                DialTarget {
                    expect: bob.node_name().to_string(),
                    addr: "127.0.0.1:21501".to_owned()
                },
                "{text}"
            );
        }
        for (text, addr) in [
            ("bob@far.example", "far.example:21500"),
            ("bob@[2001:db8::1]:7", "[2001:db8::1]:7"),
            ("bob@localhost:7", "localhost:7"),
            (&format!("bob@{}:7", short_host()), "127.0.0.1:7"),
        ] {
            let target = resolve(&PeerSpec::parse(text).unwrap(), &registry).unwrap();
            assert_eq!(
                target,
                DialTarget {
                    expect: "bob".to_owned(),
                    addr: addr.to_owned()
                },
                "{text}"
            );
        }
    }
}
