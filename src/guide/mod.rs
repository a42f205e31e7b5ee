//! How to build on this crate, from the first actor to operations. Each page is short, and its
//! example runs.
//!
//! 1. [Actors](servers): the first one, its state and its calls
//! 2. [Errors](errors): refusals of your own type, and what each error means for the state
//! 3. [Retries](retries): idempotent calls
//! 4. [Other actors](other_servers): calls and casts from a handler
//! 5. [Timers](timers): delayed calls, and the clock
//! 6. [Changes](changes): subscriptions, with a new answer after each change
//! 7. [Places](places): frontends and backends, and where each actor is
//! 8. [Placement](placement): how actors follow their callers, and spread over the nodes
//! 9. [Large states](large_states)
//! 10. [Memory](memory): the budget, a full cluster, and sizing
//! 11. [Disks](disks): what survives a full shutdown
//! 12. [Databases](databases): state that other applications need, too
//! 13. [Export and import](export): all actors as lines of JSON
//! 14. [Upgrades](upgrades): rolling upgrades, node by node
//! 15. [Testing](testing): without a cluster, and with lost nodes, partitions and retries
//! 16. [Web servers](web): health checks, status codes, live lists, graceful shutdown
//! 17. [HTTP](http): actors as a JSON API, for applications in other languages
//! 18. [Erlang](erlang): the node as an Erlang node, for `erl` and `iex`
//! 19. [Monitoring](monitoring): health, metrics, alarms, the dashboard, and a drill
//! 20. [Tracing](self::tracing): follow one request across the nodes
//! 21. [Production](production): a complete `main`, and a checklist
//! 22. [Running](running): a node inside a `main` of your own
//! 23. [Deploy](deploy): systemd, containers, Kubernetes, and the next release
//! 24. [Coming from](coming_from) Erlang/OTP, Orleans, Akka or Horde: the equivalent concepts here
//! 25. [Design](design): a system in nine steps
//! 26. [Programs](programs): a to-do service, a shop, a chat, a session store
//! 27. [ractor actors](ractor) beside this crate's actors, across the nodes
//!
//! About the binary and the internals: [a tour](tour), [operation], [guarantees], [how it
//! works](how_it_works), [speed], [how it is checked](checks), [the source](source).

/// Makes a module of each page. A page defines its links at its end as file names, for readers on a
/// code host. Here, definitions placed before the page point to the modules instead: the first of
/// two definitions wins.
macro_rules! pages {
    ($($page:ident,)*) => {
        pages! {
            @ ["[security]: crate::security\n[source]: crate::guide::source\n", $("[", stringify!($page), "]: crate::guide::", stringify!($page), "\n",)*]
            $($page)*
        }
    };
    (@ $links:tt $($page:ident)*) => {
        $(
            #[doc = concat! $links]
            #[doc = include_str!(concat!(stringify!($page), ".md"))]
            pub mod $page {}
        )*
    };
}

pages! {
    servers,
    errors,
    retries,
    other_servers,
    timers,
    changes,
    places,
    placement,
    large_states,
    memory,
    disks,
    databases,
    export,
    upgrades,
    testing,
    web,
    http,
    erlang,
    monitoring,
    tracing,
    production,
    running,
    deploy,
    coming_from,
    design,
    programs,
    ractor,
    tour,
    operation,
    guarantees,
    how_it_works,
    speed,
    checks,
}

/// The pages for maintainers: the architecture, and how to contribute.
///
#[cfg_attr(doc, doc = include_str!("../../docs/ARCHITECTURE.md"))]
#[cfg_attr(doc, doc = include_str!("../../docs/CONTRIBUTING.md"))]
pub mod source {}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    /// The link targets of a text, both inline and in reference definitions.
    fn links(text: &str) -> Vec<&str> {
        let inline = text.split("](").skip(1);
        let inline = inline.filter_map(|tail| Some(tail.split_once(')')?.0));
        let defined = text.lines().filter(|line| line.starts_with('['));
        let defined = defined.filter_map(|line| Some(line.split_once("]: ")?.1));
        inline.chain(defined).collect()
    }

    #[test]
    fn the_links_of_the_readme_and_the_guide_work_on_a_code_host_too() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let dirs =
            ["src/guide", "docs"].map(|dir| fs::read_dir(root.join(dir)).expect("the pages"));
        let guide = dirs
            .into_iter()
            .flatten()
            .map(|page| page.expect("a page").path());
        let guide = guide.filter(|path| path.extension().is_some_and(|it| it == "md"));
        let others = ["README.md", "CHANGELOG.md", "src/security.md"].map(|file| root.join(file));
        let pages: Vec<PathBuf> = guide.chain(others).collect();
        let mut files = 0;
        for page in &pages {
            let text = fs::read_to_string(page).expect("a page");
            for link in links(&text) {
                assert!(
                    !link.starts_with("crate::guide"),
                    "{}: write [text][page], and '[page]: page.md' at the end, in place of {link}",
                    page.display()
                );
                let path = link.split('#').next().unwrap_or_default();
                // Links that exist only in rustdoc are plain text elsewhere.
                if path.is_empty() || path.contains(':') {
                    continue;
                }
                files += 1;
                let dir = page.parent().expect("a directory");
                assert!(dir.join(path).exists(), "{}: {link}", page.display());
            }
        }
        assert!(files > 0, "the pages link to each other");
    }
}
