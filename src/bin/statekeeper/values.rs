//! Reads the values of options. An error says what to give instead.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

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
