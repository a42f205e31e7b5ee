//! An actor that makes a report each day at 07:00 in a time zone.
//!
//! Call `start` whenever your program starts. The day is in the state, so that neither skips nor
//! repeats a report. After an outage the missed days follow at once, so a report must use its
//! `day`, and not `cx.now()`. `jiff` needs its feature `serde`.

use jiff::civil::Date;
use jiff::{Timestamp, tz::TimeZone};
use serde::{Deserialize, Serialize};
use statekeeper::{BoxError, Context};

#[derive(Default, Serialize, Deserialize)]
pub struct Daily {
    /// The day for which the timer is set.
    next: Option<Date>,
    pub reported: Vec<Date>,
    /// The days whose reports have failed.
    #[serde(default)]
    pub failed: Vec<Date>,
}

#[statekeeper::actor(name = "daily")]
impl Daily {
    pub fn start(&mut self, cx: &Context<Self>) -> Result<(), BoxError> {
        // These are the rules of Berlin. `TimeZone::get("Europe/Berlin")` needs a tz database.
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3")?;
        let now = zone.to_datetime(Timestamp::try_from(cx.now())?);
        let first = if now.hour() < 7 { now } else { now.tomorrow()? };
        let day = *self.next.get_or_insert(first.date());
        let time = zone.to_timestamp(day.at(7, 0, 0, 0))?;
        cx.timer("daily").at(time.try_into()?, cx.me().tick(day))?;
        Ok(())
    }

    fn tick(&mut self, cx: &Context<Self>, day: Date) -> Result<(), BoxError> {
        let report = cx.me().report(day).send(cx)?;
        report.or_else(cx.me().report_failed(day))?;
        self.next = Some(day.tomorrow()?);
        self.start(cx)
    }

    fn report(&mut self, day: Date) {
        self.reported.push(day);
    }

    fn report_failed(&mut self, day: Date) {
        self.failed.push(day);
    }
}
