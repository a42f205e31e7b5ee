//! Distributed tracing: propagates a caller's spans with a call to its handler.
//!
//! ```text
//!   caller's spans ── Trace::of_caller ──▶ request ──▶ any node
//!                                                         │ CallSpan::open
//!                                                         ▼
//!                                           span "call", around the handler
//! ```
//!
//! A span means nothing in another process, so its fields are sent as text, and the OpenTelemetry
//! context as headers. A handler on the caller's node gets them in the same way, so the log does
//! not depend on where an actor runs.
//!
//! The subscriber belongs to the application. If it panics, the span is lost, and the call
//! continues.
//!
//! `fields.rs` formats the fields of spans, and `variants.rs` finds the name of a call.

mod fields;
pub(crate) mod variants;

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde::{Deserialize, Serialize};
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Span, Subscriber, dispatcher, field};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::call::{Operation, job_request};
use crate::log::one_line;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::engine::Request;
use crate::protocol::jobs::JobRequest;
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::requests;
use crate::util::panics::caught;

use fields::{CALL_TARGET, SpanFields, TEXT_BYTES_MAX};

/// The most bytes of headers that are sent with a call. The longest headers are dropped first.
const HEADER_BYTES_MAX: usize = 2_048;

/// The overhead of a header besides its name and value: their two lengths.
const LENGTH_BYTES: usize = 4;

/// The longest trace that a node reads. It leaves space for what later releases add.
const TRACE_BYTES_MAX: usize = 2 * (TEXT_BYTES_MAX + HEADER_BYTES_MAX);

/// Whether any subscriber of this process has the layer. Until then, tracing costs a call only two
/// reads of this flag.
static IS_IN_USE: AtomicBool = AtomicBool::new(false);

type Headers = HashMap<String, String>;
type Inject = Box<dyn Fn(&Span, &mut Headers) + Send + Sync>;
type Extract = Box<dyn Fn(&Span, &Headers) + Send + Sync>;

/// A layer for your `tracing` subscriber that propagates the caller's spans with each call and cast
/// to its handler, on any node.
///
/// ```
/// use tracing_subscriber::prelude::*;
///
/// tracing_subscriber::fmt().finish().with(statekeeper::CallLayer::new()).init();
/// ```
///
/// Add it on all nodes. Each handler then runs in a span `call`, with the fields `server`, `key`,
/// `name` and `caller`. See [tracing](crate::guide::tracing).
///
/// - `server` and `key` are the actor's type and its key, or the [hash](crate::GenServer::LOG_KEYS)
///   of that. `name` is that of the call, `timer` or `delete`.
/// - `caller` has the spans around the call, outermost first, through any chain of actors. It is
///   one string, so filters on span fields cannot see into it. Each value is truncated at 256
///   bytes, and the whole at 1 KiB. A read that followers share has the spans of the first.
/// - `init` and crash reports run in the span too. It ends with the handler, so only the caller's
///   span includes the network and the replication.
/// - Span fields reach the logs of other nodes. To keep spans local, give the layer a filter.
/// - Avoid `FmtSpan::ACTIVE` and `FULL`: they write where a subscriber's panic cannot be caught.
#[must_use = "a layer does nothing until a subscriber has it"]
pub struct CallLayer {
    /// [`fields::text`] for the type of the subscriber that has this layer.
    text: fn(&Dispatch, &Id) -> Option<String>,
    propagation: Option<(Inject, Extract)>,
}

impl CallLayer {
    /// A layer that sends the fields of the caller's spans.
    pub fn new() -> Self {
        Self {
            text: |_, _| None,
            propagation: None,
        }
    }

    /// Sends headers with each call, as HTTP does for distributed tracing. `inject` writes them for
    /// the caller's span. `extract` receives them with the handler's new span, before that span is
    /// entered.
    ///
    /// The map is an `Injector` and an `Extractor` of OpenTelemetry, so this works with any of its
    /// releases: see [tracing](crate::guide::tracing#opentelemetry). The headers are limited to 2
    /// KiB in total; the longest ones are dropped.
    ///
    /// Each `call` span is exported with a name such as `hall.buy`. The log's filter also decides
    /// which spans are exported: `info,ractor=warn` omits those of the node's own ractor actors.
    pub fn propagate(
        self,
        inject: impl Fn(&Span, &mut HashMap<String, String>) + Send + Sync + 'static,
        extract: impl Fn(&Span, &HashMap<String, String>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            propagation: Some((Box::new(inject), Box::new(extract))),
            ..self
        }
    }
}

impl Default for CallLayer {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for CallLayer {
    fn on_layer(&mut self, _: &mut S) {
        self.text = fields::text::<S>;
        IS_IN_USE.store(true, Relaxed);
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, cx: Context<'_, S>) {
        if let Some(span) = cx.span(id) {
            let mut fields = SpanFields::of(attributes.metadata());
            attributes.record(&mut fields);
            span.extensions_mut().replace(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, cx: Context<'_, S>) {
        if let Some(span) = cx.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<SpanFields>()
        {
            values.record(fields);
        }
    }
}

impl fmt::Debug for CallLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallLayer").finish_non_exhaustive()
    }
}

/// The trace context that is sent with a call.
#[derive(Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Trace {
    /// The spans of the caller with their fields, the outermost first.
    pub(crate) caller: String,
    pub(crate) headers: Vec<(String, String)>,
}

impl Trace {
    /// The serialized trace of the current span. None without a span, or without the layer.
    #[inline]
    pub(crate) fn of_caller() -> Option<Arc<Blob>> {
        IS_IN_USE.load(Relaxed).then(|| caught(Self::current))??
    }

    fn current() -> Option<Arc<Blob>> {
        let span = Span::current();
        let trace = span.with_subscriber(|(id, subscriber)| {
            let layer = subscriber.downcast_ref::<CallLayer>()?;
            let mut headers = Headers::new();
            if let Some((inject, _)) = &layer.propagation {
                inject(&span, &mut headers);
            }
            let caller = (layer.text)(subscriber, id).unwrap_or_default();
            let headers = shortest(headers);
            Some(Self { caller, headers })
        });
        trace??.encode()
    }

    pub(crate) fn encode(&self) -> Option<Arc<Blob>> {
        let mut bytes = Vec::new();
        codec::write(self, &mut bytes).ok()?;
        Some(Arc::new(bytes.into()))
    }

    /// The trace of a request. It is empty if the request has none, or an invalid one.
    fn of(request: &Request) -> Self {
        let bytes = request.trace.as_deref();
        let bytes = bytes.filter(|bytes| bytes.len() <= TRACE_BYTES_MAX);
        bytes
            .and_then(|bytes| codec::read(bytes).ok())
            .unwrap_or_default()
    }
}

/// The shortest headers, as many as fit into a call.
fn shortest(headers: Headers) -> Vec<(String, String)> {
    let bytes = |(name, value): &(String, String)| LENGTH_BYTES + name.len() + value.len();
    let mut headers = Vec::from_iter(headers);
    headers.sort_by(|a, b| (bytes(a), a).cmp(&(bytes(b), b)));
    let mut sum = 0;
    headers.retain(|header| {
        sum += bytes(header);
        sum <= HEADER_BYTES_MAX
    });
    headers
}

/// The span in which an actor handles one request, if there is one.
pub(crate) struct CallSpan(Option<Box<Span>>);

impl CallSpan {
    /// Opens the span for a call, a deletion or a timer's call, if the subscriber has the layer.
    #[inline]
    pub(crate) fn open<'k>(
        variant: variants::VariantOf,
        actor_type: &str,
        key: impl FnOnce() -> Cow<'k, str>,
        request: &Request,
    ) -> Self {
        let span = || caught(|| Self::span(actor_type, &key(), request, variant))?;
        Self(IS_IN_USE.load(Relaxed).then(span).flatten())
    }

    fn span(
        actor_type: &str,
        key: &str,
        request: &Request,
        variant: variants::VariantOf,
    ) -> Option<Box<Span>> {
        let name = match Operation::read(request.call())? {
            Operation::Call { call, .. } => variant(call),
            Operation::Delete => Some("delete"),
            Operation::Timer => Some("timer"),
            Operation::Sends => match requests::send_request_of(request.call())? {
                SendRequest::Deliver(delivery) => variant(&delivery.call),
                _ => return None,
            },
            Operation::Job(asked) => match job_request(asked)? {
                JobRequest::Call(_, call) | JobRequest::End(_, call) => variant(&call),
                _ => return None,
            },
            Operation::DeadlockProbe
            | Operation::History(_)
            | Operation::Version
            | Operation::LaterReplies(_)
            | Operation::Timers
            | Operation::State
            | Operation::Maintenance(_)
            | Operation::Import { .. } => {
                return None;
            }
        };
        let subscriber = dispatcher::get_default(Dispatch::clone);
        let layer = subscriber.downcast_ref::<CallLayer>()?;
        let Trace { caller, headers } = Trace::of(request);
        let (key, caller) = (one_line(key), one_line(&caller));
        let caller = (!caller.is_empty()).then_some(field::display(caller));
        // OpenTelemetry shows this in place of "call".
        let title = layer
            .propagation
            .as_ref()
            .map(|_| format!("{actor_type}.{}", name.unwrap_or("call")));
        let (name, title) = (name.map(field::display), title.map(field::display));
        let span = tracing::info_span!(
            target: CALL_TARGET, parent: None, "call", server = %actor_type, %key, name, caller, otel.name = title
        );
        if let Some((_, extract)) = &layer.propagation
            && !headers.is_empty()
            && !span.is_disabled()
        {
            extract(&span, &headers.into_iter().collect());
        }
        Some(Box::new(span))
    }

    /// Runs code in the span.
    pub(crate) fn in_scope<T>(&self, code: impl FnOnce() -> T) -> T {
        // Not `Span::enter`: if one layer panics there, the subscriber has entered the span, and no
        // guard would exit it.
        self.notify_subscriber(Dispatch::enter);
        let result = code();
        self.notify_subscriber(Dispatch::exit);
        result
    }

    /// Polls a future in the span.
    pub(crate) fn around<T>(
        &self,
        mut future: Pin<&mut impl Future<Output = T>>,
    ) -> impl Future<Output = T> {
        poll_fn(move |cx| self.in_scope(|| future.as_mut().poll(cx)))
    }

    #[inline]
    fn notify_subscriber(&self, step: fn(&Dispatch, &Id)) {
        if let Some(span) = &self.0 {
            caught(|| span.with_subscriber(|(id, subscriber)| step(subscriber, id)));
        }
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        if let Some(span) = self.0.take() {
            caught(|| drop(span));
        }
    }
}

#[cfg(test)]
mod tests;
