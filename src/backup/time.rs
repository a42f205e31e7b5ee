//! Parses the time of `--at`, as other programs print one. A time without its zone is refused.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// The forms before the zone, apart from ISO 8601: systemd's, git's, and that of HTTP and mail.
const FORMATS: [&str; 3] = [
    "%a %Y-%m-%d %H:%M:%S%.f",
    "%a %b %d %H:%M:%S %Y",
    "%a, %d %b %Y %H:%M:%S",
];

/// `local` is the zone of this machine. No other abbreviation but UTC has a certain meaning.
pub(super) fn parse(text: &str, local: &TimeZone) -> Option<Timestamp> {
    let text = text.trim();
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let (civil, zone) = match text.rsplit_once(' ')? {
        // The program `date` writes the year after the zone.
        (before, year) if year.bytes().all(|byte| byte.is_ascii_digit()) => {
            let (civil, zone) = before.rsplit_once(' ')?;
            (format!("{civil} {year}"), zone)
        }
        (civil, zone) => (civil.to_owned(), zone),
    };
    let mut formats = FORMATS.iter();
    let civil = formats
        .find_map(|format| DateTime::strptime(format, &civil).ok())
        .or_else(|| DateTime::strptime("%Y-%m-%d %H:%M:%S%.f", civil.replace('T', " ")).ok())?;
    let offset = if ["UTC", "GMT"].contains(&zone) {
        "Z"
    } else {
        zone
    };
    format!("{civil}{offset}").parse().ok().or_else(|| {
        // When the clocks go back, only the abbreviation tells the two hours apart.
        let time = || local.to_ambiguous_timestamp(civil);
        let mut times = [time().earlier(), time().later()].into_iter().flatten();
        times.find(|time| local.to_offset_info(*time).abbreviation() == zone)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(text: &str) -> Option<String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        parse(text, &berlin).map(|time| time.to_string())
    }

    #[test]
    fn the_times_of_git_systemd_and_http_mean_the_same_moment() {
        for text in [
            "2027-01-05T19:11:52Z",
            "2027-01-05 19:11:52+00",
            "2027-01-05T20:11:52+0100",
            "2027-01-05 20:11:52 +0100",
            "2027-01-05 19:11:52 UTC",
            "Tue Jan 5 20:11:52 2027 +0100",
            "Tue Jan  5 20:11:52 CET 2027",
            "Tue, 5 Jan 2027 14:11:52 -0500",
            "Tue, 05 Jan 2027 19:11:52 GMT",
            "Tue 2027-01-05 19:11:52 UTC",
            "Tue 2027-01-05 19:11:52.000000 UTC",
            "Tue 2027-01-05 20:11:52 CET",
            "Tue 2027-01-05 16:11:52 -03",
        ] {
            assert_eq!(
                in_berlin(text).as_deref(),
                Some("2027-01-05T19:11:52Z"),
                "{text}"
            );
        }
        let repeated =
            ["CEST", "CET"].map(|zone| in_berlin(&format!("2026-10-25 02:30:00 {zone}")));
        assert_eq!(
            repeated.map(Option::unwrap),
            ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"]
        );
    }

    #[test]
    fn a_time_without_a_certain_zone_is_refused() {
        for text in [
            "2027-01-05 19:11:52",
            "2027-01-05 UTC",
            "Tue 2027-01-05 19:11:52 CST",
            "Tue 2027-01-05 19:11:52 CEST",
            "Wed 2027-01-05 19:11:52 UTC",
            "Jan 05 19:11:52",
        ] {
            assert_eq!(in_berlin(text), None, "{text}");
        }
    }
}
