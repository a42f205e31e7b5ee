//! Parsers for option values: delays, addresses, numbers and sizes. An error says what to give
//! instead.

use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// A delay in seconds, or `never`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delay {
    Seconds(u32),
    Never,
}

impl FromStr for Delay {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(seconds) => Ok(Self::Seconds(seconds)),
            Err(_) if text == "never" => Ok(Self::Never),
            Err(_) => Err("give a whole number of seconds, or 'never'"),
        }
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seconds(seconds) => seconds.fmt(f),
            Self::Never => f.write_str("never"),
        }
    }
}

pub(crate) fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let wanted = "give an IP address and a port, such as 127.0.0.1:21500, or 0.0.0.0:21500 for all";
    text.parse().map_err(|_| wanted)
}

pub(crate) fn milliseconds(text: &str, least: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| *number >= least);
    number.ok_or_else(|| format!("give a number of milliseconds, at least {least}"))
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
