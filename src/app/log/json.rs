//! Structured logging as JSON lines: `time`, `level`, `target` and `message`, then the fields of
//! the event, and `spans` if it has any.

use std::fmt;

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;

use crate::http::json;

/// The JSON formatter. The one in `tracing-subscriber` would link `serde_json` into every
/// application that uses this crate with its default features.
pub(super) struct Json;

#[derive(Default)]
struct JsonFields(Map<String, Value>);

/// A line that has only a message.
pub(super) fn line(level: Level, message: &str) -> String {
    let mut fields = JsonFields::default();
    fields.0.insert("message".to_owned(), message.into());
    fields.into_line(level, "statekeeper")
}

impl JsonFields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn into_line(mut self, level: Level, target: &str) -> String {
        let mut time = String::new();
        SystemTime
            .format_time(&mut Writer::new(&mut time))
            .expect("a string takes all");
        for (name, value) in [
            ("time", &*time),
            ("level", level.as_str()),
            ("target", target),
        ] {
            self.0.insert(name.to_owned(), value.into());
        }
        json::line(&self.0).expect("the fields are JSON") + "\n"
    }
}

impl Visit for JsonFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        cx: &FmtContext<'_, S, N>,
        mut to: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut fields = JsonFields::default();
        event.record(&mut fields);
        if let Some(scope) = cx.event_scope() {
            let spans = scope.from_root().map(|span| {
                let extensions = span.extensions();
                let fields = extensions
                    .get::<FormattedFields<N>>()
                    .map_or("", |it| it.as_str());
                format!("{}{{{fields}}}", span.name())
            });
            fields.0.insert("spans".to_owned(), spans.collect());
        }
        let about = event.metadata();
        to.write_str(&fields.into_line(*about.level(), about.target()))
    }
}
