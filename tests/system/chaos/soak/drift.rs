//! The measurements of the calm periods between the faults, and the check that they do not drift.

use std::fmt;
use std::time::Duration;

use statekeeper_harness::bench::report::{median, quantile};

use super::site::Site;

const MIB: f64 = (1 << 20) as f64;

/// The name of each measurement, and by which factor it may grow. Disk use rises and falls with
/// the compactions, and latency with the load of the machine.
const MEASURES: [(&str, f64); 5] = [
    ("resident MiB", 1.25),
    ("stored MiB", 1.25),
    ("disk MiB", 1.5),
    ("median ms", 2.0),
    ("p99 ms", 3.0),
];

/// The values of [`MEASURES`]. Memory and disk use are those of the fullest node.
pub(super) struct Sample([f64; MEASURES.len()]);

impl Sample {
    pub(super) fn take(site: &Site, latencies: &[Duration]) -> Self {
        assert!(latencies.len() >= 50, "few calls end: {latencies:?}");
        let millis = Vec::from_iter(latencies.iter().map(|time| time.as_secs_f64() * 1e3));
        Self([
            site.highest("memory_resident_bytes") / MIB,
            site.highest("memory_stored_bytes") / MIB,
            site.highest("disk_bytes") / MIB,
            median(&millis),
            quantile(&millis, 0.99),
        ])
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = MEASURES.iter().zip(self.0);
        let named = named.map(|((name, _), value)| format!("{name} {value:.0}"));
        f.write_str(&Vec::from_iter(named).join(", "))
    }
}

/// Compares the median of the last third of the samples with that of the first third.
pub(super) fn assert_no_drift(samples: &[Sample]) {
    let third = samples.len() / 3;
    let mut drifts = Vec::new();
    for (at, (name, factor)) in MEASURES.into_iter().enumerate() {
        let [early, late] = [&samples[..third], &samples[samples.len() - third..]]
            .map(|samples| median(&Vec::from_iter(samples.iter().map(|sample| sample.0[at]))));
        eprintln!("{name}: {early:.1} in the first third, and {late:.1} in the last");
        drifts.extend((late > early * factor).then_some(name));
    }
    assert!(drifts.is_empty(), "these drift: {drifts:?}");
}
