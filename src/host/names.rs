//! Parses, validates and matches node names: `NAME[@HOST[:PORT]]`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::protocol::types::NodeName;

/// The longest `NAME`.
const NAME_MAX: usize = 64;
/// The longest `HOST`: as in DNS.
const HOST_MAX: usize = 253;
/// The longest `NAME@HOST` of a node. It must fit into a file name, together with an extension.
const NODE_MAX: usize = 249;

/// A node as an operator or an application names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerSpec {
    /// The text before the `@`.
    pub(crate) name: String,
    /// The text after the `@`, without the port and without the brackets of an IPv6 address.
    pub(crate) host: Option<String>,
    /// The port, if given.
    pub(crate) port: Option<u16>,
}

impl PeerSpec {
    /// Parses `NAME[@HOST[:PORT]]`.
    ///
    /// # Errors
    /// What is wrong, for [`crate::StartError::Name`] and the like.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, remainder) = match text.split_once('@') {
            Some((name, remainder)) => (name, Some(remainder)),
            None => (text, None),
        };
        if name.is_empty() || name.len() > NAME_MAX || !name.bytes().all(is_name_byte) {
            return Err("a name is 1 to 64 letters, digits, '_', '-' or '.', then perhaps '@HOST'");
        }
        let (host, port) = match remainder {
            Some(remainder) => {
                let (host, port) = parse_host(remainder)?;
                (Some(host), port)
            }
            None => (None, None),
        };
        Ok(Self {
            name: name.to_owned(),
            host,
            port,
        })
    }

    /// The full node name. The host defaults to this machine's short host name.
    pub(crate) fn node_name(&self) -> NodeName {
        let host = self.host.clone().unwrap_or_else(short_host);
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        NodeName::new(format!("{}@{host}", self.name))
    }

    /// Whether the node's address can come only from this machine's registry.
    pub(crate) fn is_registered(&self) -> bool {
        self.is_local() && self.port.is_none()
    }

    /// Whether this entry of a shared list means the node called `name`.
    pub(crate) fn is(&self, name: &NodeName) -> bool {
        let host = name.as_str().split('@').nth(1).unwrap_or_default();
        let host = host.trim_matches(['[', ']']);
        let same_host = match self.host.as_deref() {
            None => true,
            // The list may have a host's fully qualified name while the host uses only its first
            // label, or the other way round.
            Some(ours) => {
                let begins = |long: &str, short: &str| {
                    let (begin, remainder) = long.split_at_checked(short.len()).unwrap_or_default();
                    begin.eq_ignore_ascii_case(short) && remainder.starts_with('.')
                };
                ours.eq_ignore_ascii_case(host)
                    || is_loopback(ours) && !self.is_other_loopback(host.parse().ok())
                    || begins(ours, host)
                    || begins(host, ours)
            }
        };
        self.name == name.short() && same_host
    }

    /// Whether the host and `ip` are two different loopback addresses. Each can have a node of the
    /// same name, as if it were another machine.
    pub(crate) fn is_other_loopback(&self, ip: Option<IpAddr>) -> bool {
        let ours = self
            .host
            .as_deref()
            .and_then(|it| it.parse::<IpAddr>().ok());
        let both = ours.zip(ip);
        both.is_some_and(|(ours, ip)| ours.is_loopback() && ip.is_loopback() && ours != ip)
    }

    /// Whether the host is this machine.
    pub(crate) fn is_local(&self) -> bool {
        match self.host.as_deref() {
            None => true,
            Some(host) => is_loopback(host) || host.eq_ignore_ascii_case(&short_host()),
        }
    }
}

/// The machine's host name up to its first dot.
pub(crate) fn short_host() -> String {
    let name = gethostname::gethostname().to_string_lossy().into_owned();
    let short: String = name
        .split('.')
        .next()
        .unwrap_or_default()
        .chars()
        .take(HOST_MAX)
        .collect();
    if !short.is_empty() && short.bytes().all(is_name_byte) {
        short
    } else {
        "localhost".to_owned()
    }
}

/// Whether a node called `name` is the expected one. `expect` is a full name, or only the text
/// before the `@`.
pub(crate) fn matches(expect: &str, name: &NodeName) -> bool {
    match expect.split_once('@') {
        Some(_) => name.is_called(expect),
        None => expect == name.short(),
    }
}

/// Whether this is a full name, `NAME@HOST`, that a node can have.
pub(crate) fn valid(name: &str) -> bool {
    name.len() <= NODE_MAX
        && PeerSpec::parse(name).is_ok_and(|spec| spec.host.is_some() && spec.port.is_none())
}

/// Whether this is `HOST:PORT`.
pub(crate) fn valid_address(addr: &str) -> bool {
    parse_host(addr).is_ok_and(|(_, port)| port.is_some_and(|port| port != 0))
}

/// Parses `HOST` or `HOST:PORT`.
pub(crate) fn parse_host(text: &str) -> Result<(String, Option<u16>), &'static str> {
    const BAD_HOST: &str =
        "a host is a name, an IPv4 address, or an IPv6 address in brackets, then perhaps ':PORT'";
    let (host, port) = match text.strip_prefix('[') {
        Some(remainder) => {
            let (host, remainder) = remainder.split_once(']').ok_or(BAD_HOST)?;
            host.parse::<Ipv6Addr>().map_err(|_| BAD_HOST)?;
            (
                host,
                remainder.strip_prefix(':').map_or_else(
                    || remainder.is_empty().then_some(None),
                    |port| Some(Some(port)),
                ),
            )
        }
        None => match text.split_once(':') {
            Some((host, port)) => (host, Some(Some(port))),
            None => (text, Some(None)),
        },
    };
    let port = match port.ok_or(BAD_HOST)? {
        Some(port) => Some(port.parse().map_err(|_| "a port is a number up to 65535")?),
        None => None,
    };
    let bracketed = text.starts_with('[');
    if host.is_empty() || host.len() > HOST_MAX || !(bracketed || host.bytes().all(is_name_byte)) {
        return Err(BAD_HOST);
    }
    Ok((host.to_owned(), port))
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

/// The default address to listen on, without its port.
pub(crate) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The loopback address with that port.
pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(LOOPBACK, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &str, host: Option<&str>, port: Option<u16>) -> PeerSpec {
        PeerSpec {
            name: name.to_owned(),
            host: host.map(str::to_owned),
            port,
        }
    }

    #[test]
    fn names_hosts_and_ports_are_read() {
        for (text, expected) in [
            ("bob", spec("bob", None, None)),
            ("b.o-b_1", spec("b.o-b_1", None, None)),
            ("bob@host", spec("bob", Some("host"), None)),
            (
                "bob@host.example:1",
                spec("bob", Some("host.example"), Some(1)),
            ),
            (
                "bob@10.0.0.1:65535",
                spec("bob", Some("10.0.0.1"), Some(65535)),
            ),
            ("bob@[::1]", spec("bob", Some("::1"), None)),
            (
                "bob@[fe80::1]:21500",
                spec("bob", Some("fe80::1"), Some(21500)),
            ),
        ] {
            assert_eq!(PeerSpec::parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_no_name_is_refused() {
        let long = "x".repeat(65);
        let long_host = format!("a@{}", "x".repeat(254));
        for text in [
            "",
            "@host",
            "a b",
            "a/b",
            "ä",
            "a@",
            "a@@b",
            "a@h:",
            "a@h:x",
            "a@h:65536",
            "a@h:1:2",
            "a@::1",
            "a@[::1",
            "a@[x]",
            "a@[::1]x",
            "a@h/..",
            "..@\n",
            &long,
            &long_host,
        ] {
            assert!(PeerSpec::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_full_name_survives_the_round_trip() {
        for text in ["bob@host", "bob@10.0.0.1", "bob@[::1]"] {
            assert_eq!(PeerSpec::parse(text).unwrap().node_name().as_str(), text);
            assert!(valid(text));
        }
        assert!(valid(PeerSpec::parse("bob").unwrap().node_name().as_str()));
        assert!(!valid("bob") && !valid("bob@host:1"));
        let long = format!("bob@{}", "x".repeat(253));
        assert!(PeerSpec::parse(&long).is_ok() && !valid(&long) && valid(&long[..249]));
    }

    #[test]
    fn a_node_finds_its_own_name_on_a_common_list() {
        let me = NodeName::new("bob@host");
        for own in [
            "bob",
            "bob@host:7",
            "bob@host.example",
            "bob@HOST.example",
            "bob@localhost:7",
        ] {
            assert!(PeerSpec::parse(own).unwrap().is(&me), "{own}");
        }
        for other in ["eve", "eve@host", "Bob@host", "bob@10.0.0.7", "bob@host2"] {
            assert!(!PeerSpec::parse(other).unwrap().is(&me), "{other}");
        }
        let me = NodeName::new("bob@10.0.0.1");
        assert!(!PeerSpec::parse("bob@10.0.0.2").unwrap().is(&me));
    }

    #[test]
    fn an_address_has_a_port() {
        assert!(
            valid_address("127.0.0.1:1")
                && valid_address("[::1]:1")
                && valid_address("host.example:21500")
        );
        assert!(
            !valid_address("host")
                && !valid_address("host:0")
                && !valid_address("")
                && !valid_address("a\nb:1")
        );
    }

    #[test]
    fn a_short_expectation_matches_on_every_host() {
        let name = NodeName::new("bob@host");
        assert!(matches("bob", &name) && matches("bob@host", &name) && matches("bob@Host", &name));
        assert!(!matches("bob@other", &name) && !matches("bo", &name) && !matches("", &name));
    }
}
