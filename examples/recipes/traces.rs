//! Distributed tracing: one OpenTelemetry trace per request, across all nodes.

use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use statekeeper::CallLayer;
use tracing::Subscriber;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;

/// Adds traces to the subscriber that writes your log. The provider has your exporter.
pub fn with_traces(
    log: impl Subscriber + Send + Sync + for<'a> LookupSpan<'a>,
    provider: &SdkTracerProvider,
) -> impl Subscriber + Send + Sync {
    let calls = CallLayer::new().propagate(
        |span, headers| TraceContextPropagator::new().inject_context(&span.context(), headers),
        |span, headers| drop(span.set_parent(TraceContextPropagator::new().extract(headers))),
    );
    let traces = tracing_opentelemetry::layer().with_tracer(provider.tracer("theatre"));
    log.with(traces).with(calls)
}
