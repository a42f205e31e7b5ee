//! The metrics of the network layer: refusals by reason, bad frames, and links.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident),+ $(,)?) => {
        /// The values of all counters, counted since the node started.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Counters { $($(#[doc = $doc])+ pub $name: u64,)+ }

        impl Counters {
            /// Returns the name and the value of each counter.
            pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)+].into_iter()
            }

            /// Returns the name and the description of each counter.
            pub fn described() -> impl Iterator<Item = (&'static str, &'static str)> {
                [$((stringify!($name), concat!($($doc),+).trim_ascii()),)+].into_iter()
            }
        }

        /// The live counters.
        #[derive(Debug, Default)]
        pub(crate) struct Tally { $($(#[doc = $doc])+ pub(crate) $name: AtomicU64,)+ }

        impl Tally {
            /// Reads the counters one by one, not as an atomic snapshot.
            pub(crate) fn read(&self) -> Counters {
                Counters { $($name: self.$name.load(Relaxed),)+ }
            }
        }
    };
}

counters! {
    /// Connections that our listener accepted.
    accepted,
    /// Connections closed during their handshake, to make room for newer ones.
    crowded,
    /// Connections that ended or stayed silent before their handshake was complete.
    unfinished,
    /// Connections that do not speak this protocol.
    not_a_node,
    /// Handshakes refused, by either side: different cookie.
    refused_cookie,
    /// Handshakes refused, by either side: incompatible releases.
    refused_version,
    /// Handshakes refused, by either side: not the expected name, the node itself, or a name that
    /// is in use.
    refused_name,
    /// Handshakes refused, by either side: a stale incarnation of the node.
    refused_stale,
    /// Handshakes given up because the two are already connected, or one is not ready.
    refused_duplicate,
    /// Links that came up.
    links_up,
    /// Links that went down.
    links_down,
    /// Frames longer than the limit; each ended its link.
    oversized,
    /// Frames that are empty or cannot be decoded; each ended its link, or was dropped from the
    /// first invalid byte on.
    malformed,
    /// Messages that were decoded, but break a protocol rule, so no correct node sends them; each
    /// was dropped.
    implausible,
    /// Always 0: frames can no longer arrive outside a link.
    unknown_link,
    /// Always 0: the port that accepts links is now the only one.
    strangers,
    /// Links ended because the peer did not read, and its send queue was full.
    congested,
}

/// Adds one.
pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_back() {
        let tally = Tally::default();
        count(&tally.strangers);
        assert_eq!(
            tally.read(),
            Counters {
                strangers: 1,
                ..Counters::default()
            }
        );
    }
}
