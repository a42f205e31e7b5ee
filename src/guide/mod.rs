// Shows the pages of `docs/` in rustdoc, and makes doctests of their samples, except the `ignore`
// excerpts. Other builds do not read them.
//
// A page defines its links at its end, as file names for a code host. `links.md` comes before each
// page and defines them as items, and the first of two definitions wins.
#![cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
#![cfg_attr(any(doc, doctest), doc = include_str!("../../docs/README.md"))]
#![cfg_attr(not(doc), allow(missing_docs))]
#![allow(rustdoc::redundant_explicit_links, reason = "a code host needs them")]

macro_rules! pages {
    ($($folder:ident / $page:ident,)*) => { $(
        #[cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
        #[cfg_attr(any(doc, doctest), doc = include_str!(
            concat!("../../docs/", stringify!($folder), "/", stringify!($page), ".md")
        ))]
        pub mod $page {}
    )* };
}

pages! {
    start/getting_started,
    start/concepts,
    start/tour,
    start/coming_from,
    build/actors,
    build/errors,
    build/retries,
    build/sends,
    build/timers,
    build/jobs,
    build/events,
    build/tables,
    build/migrations,
    build/design,
    build/examples,
    build/testing,
    integrate/typed_api,
    integrate/browser_client,
    integrate/routes,
    integrate/http,
    integrate/erlang,
    integrate/gen_server,
    integrate/custom_main,
    integrate/tracing,
    operate/production,
    operate/sizing,
    operate/systemd,
    operate/compose,
    operate/kubernetes,
    operate/nodes,
    operate/upgrades,
    operate/backup,
    operate/recovery,
    operate/monitoring,
    operate/overload,
    reference/guarantees,
    reference/configuration,
    reference/commands,
    reference/limits,
    reference/memory,
    reference/disks,
    reference/error_codes,
    reference/troubleshooting,
    reference/metrics,
    reference/formats,
    reference/features,
    reference/speed,
    internals/how_it_works,
    internals/verification,
}

#[cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
#[cfg_attr(any(doc, doctest), doc = include_str!("../../CHANGELOG.md"))]
pub mod changelog {}

/// The pages for maintainers: the architecture, and how to contribute.
///
#[cfg_attr(doc, doc = include_str!("../../docs/internals/ARCHITECTURE.md"))]
#[cfg_attr(doc, doc = include_str!("../../docs/internals/CONTRIBUTING.md"))]
pub mod source {}
