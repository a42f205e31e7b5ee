//! Formats the fields of spans as text, as tracing's own log does:
//! `request{id=7 user="ann"}:buy{seat=12}`.

use std::fmt::{self, Write};

use tracing::field::{Field, Visit};
use tracing::span::Id;
use tracing::{Dispatch, Metadata, Subscriber};
use tracing_subscriber::registry::LookupSpan;

/// The target of the span in which a handler runs.
pub(super) const CALL_TARGET: &str = "statekeeper::call";

/// The most bytes of text that are sent with a call. The end is truncated, since the outermost span
/// usually identifies the request.
pub(super) const TEXT_BYTES_MAX: usize = 1_024;

/// The most bytes of one value, so that a long one leaves space for the others.
const VALUE_BYTES_MAX: usize = 256;

/// Marks the end of a truncated text.
const ELLIPSIS: char = '…';

/// The fields of one span. The subscriber keeps them with the span.
pub(super) struct SpanFields {
    /// Whether a handler runs in the span.
    is_call: bool,
    /// The spans that arrived with that handler's call.
    caller: String,
    /// The latest value of each field.
    values: Vec<(&'static str, String)>,
}

impl SpanFields {
    pub(super) fn of(span: &Metadata<'_>) -> Self {
        Self {
            is_call: span.target() == CALL_TARGET,
            caller: String::new(),
            values: Vec::new(),
        }
    }

    /// Formats the span. A handler's span continues the text of its caller, so a call chain reads
    /// from left to right.
    fn write(&self, name: &str, to: &mut impl Write) -> fmt::Result {
        if !self.caller.is_empty() {
            write!(to, "{}:", self.caller)?;
        }
        to.write_str(name)?;
        for (at, (name, value)) in self.values.iter().enumerate() {
            write!(to, "{}{name}={value}", if at == 0 { '{' } else { ' ' })?;
        }
        to.write_str(if self.values.is_empty() { "" } else { "}" })
    }
}

impl Visit for SpanFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let within = |bytes_max| Bounded::collect(bytes_max, |to| write!(to, "{value:?}"));
        if self.is_call && field.name() == "caller" {
            self.caller = within(TEXT_BYTES_MAX);
        } else if !(self.is_call && field.name() == "otel.name") {
            self.values.retain(|(name, _)| *name != field.name());
            self.values.push((field.name(), within(VALUE_BYTES_MAX)));
        }
    }
}

/// The text of a span and all its ancestors, the outermost first. None if the subscriber is not an
/// `S`, or does not know the span.
pub(super) fn text<S>(subscriber: &Dispatch, id: &Id) -> Option<String>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let spans = subscriber.downcast_ref::<S>()?.span(id)?.scope();
    Some(Bounded::collect(TEXT_BYTES_MAX, |to| {
        let mut separator = "";
        for span in spans.from_root() {
            // A filter may hide spans from our layer.
            if let Some(fields) = span.extensions().get::<SpanFields>() {
                to.write_str(separator)?;
                fields.write(span.name(), to)?;
                separator = ":";
            }
        }
        Ok(())
    }))
}

/// A string that silently truncates when it is full. It reports no error, since an application's
/// `Debug` may panic on one.
struct Bounded {
    text: String,
    /// How many more bytes fit. None once it was truncated.
    free: Option<usize>,
}

impl Bounded {
    fn collect(bytes_max: usize, write: impl FnOnce(&mut Self) -> fmt::Result) -> String {
        let mut bounded = Self {
            text: String::new(),
            free: Some(bytes_max - ELLIPSIS.len_utf8()),
        };
        // If a value fails to format, keep what it has written so far.
        let _ = write(&mut bounded);
        bounded.text
    }
}

impl Write for Bounded {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        let Some(free) = self.free else {
            return Ok(());
        };
        self.free = free.checked_sub(more.len());
        if self.free.is_some() {
            self.text.push_str(more);
        } else {
            let fitting = (0..=free).rev().find_map(|end| more.get(..end));
            self.text.push_str(fitting.unwrap_or_default());
            self.text.push(ELLIPSIS);
        }
        Ok(())
    }
}
