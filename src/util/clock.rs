//! The wall clock.

use std::fmt;
use std::time::{Duration, SystemTime};

/// The time since the Unix epoch.
pub(crate) fn now() -> Duration {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.unwrap_or_default()
}

/// The Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(now().as_millis()).unwrap_or(u64::MAX)
}

/// The latest millisecond that has fully elapsed. Timers fire by this time: a delay is added to a
/// time that is rounded down, so it can end anywhere within its due millisecond. Rounding that time
/// up instead would make a chain of timers drift.
pub(crate) fn elapsed_ms() -> u64 {
    now_ms().saturating_sub(1)
}

/// Converts a Unix time in milliseconds.
pub(crate) fn from_ms(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}

/// The Unix time in milliseconds, rounded up. 0 for a time before 1970.
pub(crate) fn to_ms(time: SystemTime) -> u64 {
    ms_of(
        time.duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default(),
    )
}

/// The milliseconds of a duration, rounded up, so that no timer fires early.
pub(crate) fn ms_of(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A timeout as nodes send it. It is never 0, which stands for none.
pub(crate) fn timeout_ms(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_millis())
        .unwrap_or(u32::MAX)
        .max(1)
}

/// Formats a Unix time in milliseconds as `2026-12-21T20:08:41Z`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Utc(pub(crate) u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1_000;
        let (days, of_day) = (seconds / 86_400, seconds % 86_400);
        // We count from the first of March of the year 0, so that a leap day is the last day of its
        // year. The calendar repeats after 400 years, which have 146,097 days.
        let days = days + 719_468;
        let (eras, of_era) = (days / 146_097, days % 146_097);
        let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
        let of_year = of_era - (365 * year + year / 4 - year / 100);
        let month = (5 * of_year + 2) / 153;
        let day = of_year - (153 * month + 2) / 5 + 1;
        let (year, month) = match month {
            0..10 => (year, month + 3),
            _ => (year + 1, month - 9),
        };
        let (hour, minute, second) = (of_day / 3_600, of_day / 60 % 60, of_day % 60);
        let year = 400 * eras + year;
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"
        )
    }
}

/// Serializes a time as milliseconds since 1970.
pub(crate) mod unix_ms {
    use std::time::SystemTime;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(super::to_ms(*time))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
        u64::deserialize(from).map(super::from_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_has_passed_when_its_due_millisecond_has_elapsed() {
        for delay in (0..20).map(|step| Duration::from_micros(250 * step)) {
            let end = now() + delay;
            let due_ms = now_ms() + ms_of(delay);
            while elapsed_ms() < due_ms {}
            assert!(now() >= end && now_ms() > due_ms, "{delay:?}");
        }
    }

    #[test]
    fn times_are_formatted_as_rfc_3339() {
        for second in [0, 951_782_399, 951_782_400, 1_797_883_721, 4_107_542_400] {
            let expected = jiff::Timestamp::from_second(second).expect("a time");
            let shown = Utc(second as u64 * 1_000 + 999).to_string();
            assert_eq!(shown, expected.to_string());
        }
    }
}
