//! How to build on this crate, from the first server to operation. Each page is short, and its example runs.
//!
//! 1. [Servers](servers): the first one, its state and its calls
//! 2. [Errors](errors): refusals of your own type, and what each error means for the state
//! 3. [Retries](retries): calls that are carried out once
//! 4. [Other servers](other_servers): calls and casts from a handler
//! 5. [Timers](timers): calls later, and the time
//! 6. [Changes](changes): a new answer after each change
//! 7. [Places](places): frontends and backends, and who is where
//! 8. [Placement](placement): how actors follow their callers, and spread over the nodes
//! 9. [Large states](large_states)
//! 10. [Memory](memory): the budget, a full cluster, and sizing
//! 11. [Disks](disks): what survives a stop of all nodes
//! 12. [Databases](databases): state that other programs need, too
//! 13. [Export and import](export): all servers as lines of JSON
//! 14. [Upgrades](upgrades): the next release, node by node
//! 15. [Testing](testing): without a cluster, and with losses, splits and retries
//! 16. [Web servers](web): health, status codes, live lists, a stop in time
//! 17. [HTTP](http): servers as JSON, for programs in other languages
//! 18. [Erlang](erlang): the node as an Erlang node, for `erl` and `iex`
//! 19. [Monitoring](monitoring): health, metrics, alarms, the page, and a drill
//! 20. [Tracing](self::tracing): follow one request across the nodes
//! 21. [Running](running): several machines
//! 22. [Deploy](deploy): systemd, containers, Kubernetes, and the next release
//! 23. [Coming from](coming_from) Erlang/OTP, Orleans, Akka or Horde: the same terms here
//! 24. [Design](design): a system in nine steps
//! 25. [Programs](programs): a to-do server, a shop, a chat, a store of sessions
//! 26. [Actors of ractor](ractor) beside the servers, across the nodes
//!
//! About the node program, and what is behind it: [a tour](tour), [operation], [guarantees], [how it works](how_it_works),
//! [speed], [how it is checked](checks), [the source](source).

/// Makes a module of each page. The links of a page name files at its end, for readers on a code host. Here the definitions before the
/// page lead to the modules: of two definitions the first one counts.
macro_rules! pages {
    ($($page:ident,)*) => {
        pages! {
            @ ["[security]: crate::security\n", $("[", stringify!($page), "]: crate::guide::", stringify!($page), "\n",)*]
            $($page)*
        }
    };
    (@ $links:tt $($page:ident)*) => {
        $(
            #[doc = concat! $links]
            #[doc = include_str!(concat!("guide/", stringify!($page), ".md"))]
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
    source,
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    /// Where the links of a text lead: those in it, and those that are defined on lines of their own.
    fn links(text: &str) -> Vec<&str> {
        let inline = text.split("](").skip(1);
        let inline = inline.filter_map(|rest| Some(rest.split_once(')')?.0));
        let defined = text.lines().filter(|line| line.starts_with('['));
        let defined = defined.filter_map(|line| Some(line.split_once("]: ")?.1));
        inline.chain(defined).collect()
    }

    #[test]
    fn the_links_of_the_readme_and_the_guide_work_on_a_code_host_too() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let guide = fs::read_dir(root.join("src/guide")).expect("the guide");
        let guide = guide.map(|page| page.expect("a page").path());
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
                // What the documentation alone has is plain text elsewhere.
                if path.is_empty() || path.contains(':') {
                    continue;
                }
                files += 1;
                let folder = page.parent().expect("a folder");
                assert!(folder.join(path).exists(), "{}: {link}", page.display());
            }
        }
        assert!(files > 0, "the pages link to each other");
    }
}
