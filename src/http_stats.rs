//! A node's HTTP statistics: responses, closed connections, and the certificate's validity. The
//! HTTP API and the HTTP server share them through the node, whose alarms depend on them.

use std::array;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::log::throttle::Throttle;
use crate::log::{info, warn};
use crate::util::advice::Finding;
use crate::util::sync::lock;

/// The log target of the lines about HTTP, for filters.
pub(crate) const TARGET: &str = "statekeeper::http";

/// The minimum interval between two log lines about one limit, or about connections that were
/// closed for one reason. Anybody who reaches the port can cause them.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// For how long a refusal marks an API as overloaded.
const OVERLOADED_FOR: Duration = Duration::from_secs(2);

/// The statuses that have a series from the start. Prometheus sees no increase in the first value
/// of a series.
const ALWAYS_LISTED: [usize; 5] = [200, 429, 500, 503, 504];

/// How long before its expiry a certificate raises the alarm, at most.
const EXPIRY_NOTICE_S: u64 = 14 * DAY_S;
const DAY_S: u64 = 24 * 60 * 60;

/// The HTTP statistics of one node.
#[derive(Debug)]
pub struct HttpStats {
    /// By status.
    responses: Box<[AtomicU64; 600]>,
    /// By [`CloseReason`]: counts the connections, and limits the log lines about them.
    closed: [Throttle; CloseReason::ALL.len()],
    certificate: Mutex<Option<CertificateValidity>>,
    refused_at: Mutex<Option<Instant>>,
}

/// Why the HTTP server has closed a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CloseReason {
    /// The server was at its connection limit.
    Limit,
    /// The client sent no request within the keep-alive timeout.
    Idle,
    /// The client did not read its response.
    Stalled,
    /// The TLS handshake failed or took too long.
    Handshake,
    /// The request was not valid HTTP/1, or its head was too large.
    Malformed,
}

/// When a certificate is valid, in seconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateValidity {
    /// Its file, for messages.
    pub file: String,
    /// The start.
    pub not_before_s: u64,
    /// The end.
    pub not_after_s: u64,
}

impl Default for HttpStats {
    fn default() -> Self {
        Self {
            responses: Box::new(array::from_fn(|_| AtomicU64::new(0))),
            closed: array::from_fn(|_| Throttle::every(LOG_INTERVAL)),
            certificate: Mutex::default(),
            refused_at: Mutex::default(),
        }
    }
}

impl HttpStats {
    /// Counts a response. A status above 599 is not counted. An error that is sent as an event
    /// counts with its own status.
    pub(crate) fn count_response(&self, status: u16) {
        if let Some(count) = self.responses.get(usize::from(status)) {
            count.fetch_add(1, Relaxed);
        }
    }

    /// Records that the limit on concurrent requests, or a share of it, has refused one.
    pub(crate) fn record_overload(&self) {
        *lock(&self.refused_at) = Some(Instant::now());
    }

    /// Whether that has happened lately.
    pub(crate) fn is_overloaded(&self) -> bool {
        lock(&self.refused_at).is_some_and(|at| at.elapsed() < OVERLOADED_FOR)
    }

    /// Each status that has occurred or is always listed, with its count.
    pub(crate) fn responses(&self) -> impl Iterator<Item = (usize, u64)> {
        let counts = self.responses.iter().map(|count| count.load(Relaxed));
        counts
            .enumerate()
            .filter(|it| ALWAYS_LISTED.contains(&it.0) || it.1 > 0)
    }

    /// Counts a connection that the server has closed, and logs it unless another was just logged.
    pub(crate) fn count_closed(&self, reason: CloseReason) {
        if self.closed[reason as usize].pass().is_none() {
            return;
        }
        let (total, why) = (self.closed(reason), reason.explanation());
        match reason {
            CloseReason::Limit => warn!(target: TARGET, total, "closed an HTTP connection: {why}"),
            _ => info!(target: TARGET, total, "closed an HTTP connection: {why}"),
        }
    }

    /// How many connections were closed for that reason.
    pub(crate) fn closed(&self, reason: CloseReason) -> u64 {
        self.closed[reason as usize].total()
    }

    /// Records the certificate in use.
    pub fn set_certificate(&self, validity: Option<CertificateValidity>) {
        *lock(&self.certificate) = validity;
    }

    /// The certificate in use.
    pub(crate) fn certificate(&self) -> Option<CertificateValidity> {
        lock(&self.certificate).clone()
    }
}

impl CloseReason {
    /// All reasons.
    pub(crate) const ALL: [Self; 5] = [
        Self::Limit,
        Self::Idle,
        Self::Stalled,
        Self::Handshake,
        Self::Malformed,
    ];

    /// Its name in the metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Idle => "idle",
            Self::Stalled => "stalled",
            Self::Handshake => "handshake",
            Self::Malformed => "malformed",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::Limit => {
                "too many are open; if they are your clients', raise --http-connections, and the hard limit on open files to twice that"
            }
            Self::Idle => "it was idle for too long",
            Self::Stalled => "its client has stopped reading",
            Self::Handshake => {
                "its TLS handshake has failed; does the client use https, and trust the certificate?"
            }
            Self::Malformed => "its request is not HTTP/1, or its head is too large",
        }
    }
}

impl CertificateValidity {
    /// Why the certificate needs attention at this time, if it does. Renewal is usually due with a
    /// third of the lifetime left, so a short-lived certificate gets a sixth as notice.
    pub(crate) fn warning(&self, now_s: u64) -> Option<Finding> {
        let lifetime_s = self.not_after_s.saturating_sub(self.not_before_s);
        let state = match self.not_after_s.checked_sub(now_s) {
            None => "has expired, so clients refuse it".to_owned(),
            Some(left_s) if left_s >= EXPIRY_NOTICE_S.min(lifetime_s / 6) => return None,
            Some(left_s) if left_s < 2 * DAY_S => format!("expires in {} h", left_s / 3_600),
            Some(left_s) => format!("expires in {} days", left_s / DAY_S),
        };
        let file = &self.file;
        Some(Finding::new(
            format!("the certificate in {file} {state}"),
            "replace that file and its key, which needs no restart",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_gets_two_weeks_of_notice_or_a_sixth_of_its_lifetime() {
        let warning = |days: u64, hour: u64| {
            let validity = CertificateValidity {
                file: "a.pem".to_owned(),
                not_before_s: 0,
                not_after_s: days * DAY_S,
            };
            validity
                .warning(hour * 3_600)
                .map_or_default(|finding| finding.to_string())
        };
        assert_eq!([warning(90, 76 * 24), warning(6, 5 * 24)], ["", ""]);
        assert!(warning(90, 77 * 24).contains("a.pem expires in 13 days"));
        assert!(warning(6, 5 * 24 + 1).contains("expires in 23 h"));
        assert!(warning(6, 6 * 24 + 1).contains("has expired"));
    }
}
