//! Parsers for option values: durations, addresses, numbers and sizes. An error says what to give
//! instead.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use crate::util::duration::parse_duration;

/// A duration, or `never`. A bare number is seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delay {
    After(Duration),
    Never,
}

impl FromStr for Delay {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match parse_duration(text, Duration::from_secs(1)) {
            Ok(delay) if delay.as_secs() > u32::MAX.into() => Err("give less, or 'never'".into()),
            Ok(delay) => Ok(Self::After(delay)),
            Err(_) if text == "never" => Ok(Self::Never),
            Err(wanted) => Err(format!("{wanted}, or 'never'")),
        }
    }
}

pub(crate) fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let wanted = "give an IP address and a port, such as 127.0.0.1:21500, or 0.0.0.0:21500 for all";
    text.parse().map_err(|_| wanted)
}

/// Parses a duration into milliseconds, which are also the unit of a bare number.
pub(crate) fn milliseconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let ms = parse_duration(text, Duration::from_millis(1))?.as_millis() as u64;
    match range.into_inner() {
        (least, _) if ms < least => Err(format!("give at least {least}ms")),
        (_, most) if ms > most => Err(format!("give at most {:?}", Duration::from_millis(most))),
        _ => Ok(ms),
    }
}

pub(crate) fn number<N: TryFrom<u64>>(text: &str, range: RangeInclusive<u64>) -> Result<N, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number
        .and_then(|number| number.try_into().ok())
        .ok_or_else(|| match (range.start(), range.end()) {
            (least, &u64::MAX) => format!("give a number, at least {least}"),
            (least, most) => format!("give a number from {least} to {most}"),
        })
}

/// Parses a size of at least `least_mib`, such as `512MiB`, `20 GB` or a number of bytes. A single
/// letter is a binary unit, as in systemd and Docker.
pub(crate) fn bytes<N: TryFrom<u64>>(text: &str, least_mib: u64) -> Result<N, String> {
    let digits = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let unit = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "k" | "ki" | "kib" => Some(1 << 10),
        "m" | "mi" | "mib" => Some(1 << 20),
        "g" | "gi" | "gib" => Some(1 << 30),
        "t" | "ti" | "tib" => Some(1 << 40),
        "kb" => Some(1_000),
        "mb" => Some(1_000_000),
        "gb" => Some(1_000_000_000),
        "tb" => Some(1_000_000_000_000),
        _ => None,
    };
    let number = digits.trim_end().parse::<u64>().ok();
    let bytes = number.and_then(|number| number.checked_mul(unit?));
    let bytes = bytes.filter(|bytes| *bytes >= least_mib << 20);
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| {
            format!("give at least {least_mib}MiB, as a whole number of bytes, MiB, GiB, MB or GB")
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_may_have_units() {
        let parse = |text| parse_duration(text, Duration::from_secs(1));
        for (text, ms) in [
            ("7", 7_000),
            ("500ms", 500),
            ("1.5s", 1_500),
            ("1m30s", 90_000),
            ("1h30m", 5_400_000),
            ("0.5h", 1_800_000),
            ("1d1h", 90_000_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "s",
            "1.5",
            "-1s",
            "1m30",
            "0.1ms",
            "500us",
            "1M",
            "1 5s",
            "1mo",
            "1é",
            "999999999999d",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_size_may_have_a_unit() {
        for (text, size) in [
            ("1048576", 1 << 20),
            ("32 GiB", 32 << 30),
            ("512m", 512 << 20),
            ("2Gi", 2 << 30),
            ("20GB", 20_000_000_000_u64),
        ] {
            assert_eq!(bytes(text, 1), Ok(size), "{text}");
        }
        for text in ["1048575", "1MB", "1.5G", "GiB", "2 apples", "99999999T"] {
            assert!(bytes::<u64>(text, 1).is_err(), "{text}");
        }
    }
}
