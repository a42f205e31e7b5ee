// Shows the pages of `docs/` in rustdoc, and makes doctests of their samples, except the `ignore`
// excerpts. Other builds do not read them.
//
// A page defines its links at its end, as file names for a code host. `links.md` comes before each
// page and defines them as items, and the first of two definitions wins.
#![cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
#![cfg_attr(any(doc, doctest), doc = include_str!("../../docs/README.md"))]
#![cfg_attr(not(doc), allow(missing_docs))]

macro_rules! pages {
    ($($page:ident,)*) => { $(
        #[cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
        #[cfg_attr(any(doc, doctest), doc = include_str!(concat!("../../docs/", stringify!($page), ".md")))]
        pub mod $page {}
    )* };
}

pages! {
    getting_started,
    concepts,
    coming_from,
    tour,
    actors,
    gen_server,
    errors,
    retries,
    sends,
    tables,
    indexes,
    timers,
    jobs,
    events,
    subscriptions,
    frontends,
    placement,
    serialization,
    databases,
    design,
    testing,
    examples,
    typed_api,
    typed_values,
    routes,
    http,
    erlang,
    tracing,
    ractor,
    production,
    custom_main,
    sizing,
    overload,
    memory,
    offloading,
    deploy,
    operation,
    disks,
    backup,
    recovery,
    export,
    upgrades,
    monitoring,
    troubleshooting,
    guarantees,
    configuration,
    commands,
    limits,
    error_codes,
    metrics,
    backup_format,
    features,
    speed,
    how_it_works,
    verification,
}

macro_rules! moved {
    ($($old:ident => $new:ident,)*) => { $(
        #[doc = concat!("This page is now [`", stringify!($new), "`].")]
        #[deprecated(since = "0.2.18", note = "the page has another name")]
        pub mod $old {}
    )* };
}

moved! {
    changes => subscriptions,
    checks => verification,
    large_states => serialization,
    other_servers => sends,
    places => frontends,
    programs => examples,
    running => custom_main,
    servers => actors,
    web => routes,
}

#[cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
#[cfg_attr(any(doc, doctest), doc = include_str!("../../CHANGELOG.md"))]
pub mod changelog {}

/// The pages for maintainers: the architecture, and how to contribute.
///
#[cfg_attr(doc, doc = include_str!("../../docs/ARCHITECTURE.md"))]
#[cfg_attr(doc, doc = include_str!("../../docs/CONTRIBUTING.md"))]
pub mod source {}
