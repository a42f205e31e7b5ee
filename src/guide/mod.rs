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
    servers,
    errors,
    retries,
    other_servers,
    timers,
    jobs,
    events,
    changes,
    places,
    placement,
    large_states,
    databases,
    design,
    testing,
    programs,
    web,
    http,
    erlang,
    tracing,
    ractor,
    production,
    running,
    sizing,
    memory,
    deploy,
    operation,
    disks,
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
    features,
    speed,
    how_it_works,
    checks,
}

#[cfg_attr(any(doc, doctest), doc = include_str!("links.md"))]
#[cfg_attr(any(doc, doctest), doc = include_str!("../../CHANGELOG.md"))]
pub mod changelog {}

/// The pages for maintainers: the architecture, and how to contribute.
///
#[cfg_attr(doc, doc = include_str!("../../docs/ARCHITECTURE.md"))]
#[cfg_attr(doc, doc = include_str!("../../docs/CONTRIBUTING.md"))]
pub mod source {}
