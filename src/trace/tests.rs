use tracing::field::Empty;
use tracing::info_span;
use tracing::subscriber::with_default;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry;

use super::*;
use crate::call;

/// A call from the current span.
fn request() -> Request {
    Request {
        trace: Trace::of_caller(),
        ..call::without_id(b"")
    }
}

fn caller() -> String {
    Trace::of(&request()).caller
}

fn with_layer(layer: CallLayer, test: impl FnOnce()) {
    with_default(registry().with(layer), test);
}

#[test]
fn a_call_takes_the_latest_fields_of_all_spans_around_it() {
    with_layer(CallLayer::new(), || {
        assert_eq!(request().trace, None, "there is no span");
        let outer = info_span!("request", id = 7, user = Empty).entered();
        let _inner = (
            info_span!("plain").entered(),
            info_span!("buy", seat = 12).entered(),
        );
        outer.record("user", "bob").record("user", "ann");
        assert_eq!(caller(), r#"request{id=7 user="ann"}:plain:buy{seat=12}"#);
    });
}

#[test]
fn without_the_layer_nothing_goes_with_a_call_and_no_span_is_made() {
    drop(registry().with(CallLayer::new()));
    with_default(registry(), || {
        let _span = info_span!("request", id = 7).entered();
        assert_eq!(request().trace, None);
        assert!(
            CallSpan::open(|_| None, "hall", || "opera".into(), &request())
                .0
                .is_none()
        );
    });
}

#[test]
fn a_filter_on_the_layer_keeps_spans_at_home() {
    let layer = CallLayer::new().with_filter(filter_fn(|span| span.name() != "login"));
    with_default(
        registry()
            .with(layer)
            .with(tracing_subscriber::fmt::layer()),
        || {
            let _outer = info_span!("request", id = 7).entered();
            let _inner = info_span!("login", password = "secret").entered();
            assert_eq!(caller(), "request{id=7}");
        },
    );
}

#[test]
fn a_chain_of_calls_keeps_its_beginning_and_does_not_grow_without_end() {
    with_layer(CallLayer::new(), || {
        let first = info_span!("request", id = 7).in_scope(request);
        let next = |call: &Request| {
            Some(CallSpan::open(|_| None, "hall", || "ü".into(), call).in_scope(request))
        };
        let chain = std::iter::successors(Some(first), next).take(100);
        let texts: Vec<String> = chain.map(|call| Trace::of(&call).caller).collect();
        assert_eq!(texts[1], "request{id=7}:call{server=hall key=ü}");
        assert!(texts[99].starts_with(&texts[10]) && texts[99].ends_with('…'));
        assert!(texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX));
    });
}

#[test]
fn a_long_value_leaves_space_for_the_others() {
    with_layer(CallLayer::new(), || {
        let _span = info_span!("request", body = %"ü".repeat(9_000), id = 7).entered();
        assert_eq!(
            caller(),
            format!("request{{body={}… id=7}}", "ü".repeat(126))
        );
    });
}

#[test]
fn long_headers_are_left_out_before_short_ones() {
    let inject = |_: &Span, headers: &mut Headers| {
        for (name, len) in [("baggage", 2_000), ("parent", 55), ("state", 500)] {
            headers.insert(name.to_owned(), "x".repeat(len));
        }
    };
    with_layer(CallLayer::new().propagate(inject, |_, _| {}), || {
        let Trace { headers, .. } = Trace::of(&info_span!("request").in_scope(request));
        let names: Vec<String> = headers.into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["parent", "state"]);
    });
}

#[test]
fn the_trace_of_a_peer_is_only_data() {
    let of_peer = |caller: String| Request {
        trace: Trace {
            caller,
            headers: Vec::new(),
        }
        .encode(),
        ..call::without_id(b"")
    };
    let garbage = Request {
        trace: Some(Arc::new(Blob::from(&[255; 9]))),
        ..call::without_id(b"")
    };
    with_layer(CallLayer::new(), || {
        let seen = |call| CallSpan::open(|_| None, "hall", || "a".into(), &call).in_scope(caller);
        let own = "call{server=hall key=a}";
        assert_eq!(seen(of_peer("a\nb".into())), format!("a\\nb:{own}"));
        assert_eq!(seen(of_peer("a".repeat(TRACE_BYTES_MAX))), own);
        assert_eq!(seen(garbage), own);
    });
}

/// Panics at one step in the lifecycle of a handler's span.
struct Broken(&'static str);

impl<S: Subscriber> Layer<S> for Broken {
    fn on_new_span(&self, _: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        assert_ne!(self.0, "new");
    }

    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        assert_ne!(self.0, "enter");
    }

    fn on_exit(&self, _: &Id, _: Context<'_, S>) {
        assert_ne!(self.0, "exit");
    }

    fn on_close(&self, _: Id, _: Context<'_, S>) {
        assert_ne!(self.0, "close");
    }
}

#[test]
fn a_subscriber_that_panics_costs_no_call_and_leaves_no_span_behind() {
    for step in ["new", "enter", "exit", "close"] {
        with_default(registry().with(CallLayer::new()).with(Broken(step)), || {
            let span = CallSpan::open(|_| None, "hall", || "opera".into(), &request());
            assert_eq!(span.in_scope(|| 5), 5);
            drop(span);
            assert!(Span::current().is_none(), "{step}");
        });
    }
    let layer = CallLayer::new().propagate(|_, _| panic!("no headers"), |_, _| {});
    with_layer(layer, || {
        assert_eq!(info_span!("request").in_scope(request).trace, None);
    });
}
