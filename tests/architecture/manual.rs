//! The form of the manual: its pages read well both on a code host and in rustdoc.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{
    BrokenLink, CodeBlockKind, Event, HeadingLevel, LinkType, Options, Parser, Tag, TagEnd,
};

use super::sources;

const FOLDERS: [&str; 6] = [
    "start",
    "build",
    "integrate",
    "operate",
    "reference",
    "internals",
];

/// What a Markdown parser finds in a file.
#[derive(Default)]
struct Page {
    headings: Vec<(HeadingLevel, String)>,
    /// The language and the text of each code block.
    blocks: Vec<(String, String)>,
    /// The label, which is empty for an inline link, and the target.
    links: Vec<(String, String)>,
}

impl Page {
    fn read(path: &Path) -> Self {
        let (text, mut page) = (read(path), Self::default());
        let undefined =
            |link: BrokenLink<'_>| panic!("{}: define [{}]", path.display(), link.reference);
        let mut events =
            Parser::new_with_broken_link_callback(&text, Options::ENABLE_TABLES, Some(undefined));
        while let Some(event) = events.next() {
            let mut content = || {
                let inner = events.by_ref().take_while(|it| {
                    !matches!(it, Event::End(TagEnd::Heading(_) | TagEnd::CodeBlock))
                });
                String::from_iter(inner.filter_map(|it| match it {
                    Event::Text(text) | Event::Code(text) => Some(text.into_string()),
                    _ => None,
                }))
            };
            match event {
                Event::Start(Tag::Heading { level, .. }) => page.headings.push((level, content())),
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                    page.blocks.push((language.into_string(), content()))
                }
                Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)) => {
                    page.blocks.push((String::new(), content()))
                }
                Event::Start(Tag::Link {
                    link_type: LinkType::Autolink | LinkType::Email,
                    ..
                }) => {}
                Event::Start(Tag::Link { id, dest_url, .. } | Tag::Image { id, dest_url, .. }) => {
                    page.links.push((id.into_string(), dest_url.into_string()))
                }
                _ => {}
            }
        }
        page
    }

    fn has_anchor(&self, anchor: &str) -> bool {
        let is_kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
        let anchor_of = |text: &str| {
            String::from_iter(text.to_lowercase().chars().filter(is_kept)).replace(' ', "-")
        };
        self.headings
            .iter()
            .any(|(_, text)| anchor_of(text) == anchor)
    }
}

fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages of `docs/`, the README and the changelog, by their paths within the crate.
fn pages() -> BTreeMap<String, Page> {
    let names = FOLDERS.into_iter().flat_map(pages_in);
    let names = names.chain(["docs/README.md", "README.md", "CHANGELOG.md"].map(String::from));
    names
        .map(|name| (name.clone(), Page::read(&in_crate(&name))))
        .collect()
}

/// The paths of the pages in one folder of `docs/`.
fn pages_in(folder: &str) -> Vec<String> {
    let folder = format!("docs/{folder}");
    let files = fs::read_dir(in_crate(&folder)).expect("a folder of the manual");
    files
        .map(|file| format!("{folder}/{}", file.expect("a file").file_name().display()))
        .collect()
}

#[test]
fn each_page_is_in_a_folder() {
    for entry in fs::read_dir(in_crate("docs")).expect("the manual") {
        let name = entry.expect("an entry").file_name();
        let mut expected = FOLDERS.iter().chain(&["README.md", "dashboard.png"]);
        assert!(expected.any(|known| name == *known), "move {name:?}");
    }
}

/// Words are counted as `wc -w` counts them.
#[test]
fn the_manual_stays_short() {
    let words = |name: &String| read(&in_crate(name)).split_whitespace().count();
    let internals: usize = pages_in("internals").iter().map(words).sum();
    let pages = pages().into_keys().filter(|name| name.starts_with("docs/"));
    let for_users = pages.map(|name| words(&name)).sum::<usize>() - internals;
    assert!(for_users <= 38_000, "users' pages have {for_users} words");
    assert!(internals <= 12_000, "internals has {internals} words");
}

#[test]
fn only_the_changelog_names_releases() {
    let is_release = |word: &str| {
        let patch = word.trim_end_matches('.').strip_prefix("0.2.");
        patch.is_some_and(|patch| patch.parse::<u32>().is_ok())
    };
    for name in pages().into_keys().filter(|name| name != "CHANGELOG.md") {
        let text = read(&in_crate(&name));
        let mut words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        assert_eq!(words.find(|word| is_release(word)), None, "in {name}");
    }
}

#[test]
fn each_page_for_operators_begins_with_commands() {
    for name in pages_in("operate") {
        let text = read(&in_crate(&name));
        let (introduction, _) = text.split_once("```sh").unwrap_or((&text, ""));
        let words = introduction.split_whitespace().count();
        assert!(words <= 60, "{name} has {words} words before a command");
    }
}

#[test]
fn each_page_has_one_title_and_is_in_the_index_and_in_rustdoc() {
    let pages = pages();
    let modules = read(&in_crate("src/guide/mod.rs")) + &read(&in_crate("src/lib.rs"));
    let index = &pages["docs/README.md"].links;
    for (name, page) in &pages {
        let is_title = Vec::from_iter(page.headings.iter().map(|it| it.0 == HeadingLevel::H1));
        assert!(
            is_title[0] && !is_title[1..].contains(&true),
            "{name} needs one title"
        );
        let Some(file) = name.strip_prefix("docs/").filter(|it| *it != "README.md") else {
            continue;
        };
        assert!(
            index.iter().any(|(_, target)| target == file),
            "list {name} in docs/README.md"
        );
        let module = format!("    {},\n", file.trim_end_matches(".md"));
        let is_shown = modules.contains(&module) || modules.contains(name);
        assert!(is_shown, "list {name} in src/guide/mod.rs");
    }
}

#[test]
fn no_link_is_dead_on_a_code_host() {
    for (name, page) in pages() {
        for (_, target) in page.links.iter().filter(|it| !it.1.starts_with("https://")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let path = match file {
                "" => in_crate(&name),
                file => in_crate(&name).with_file_name(file),
            };
            assert!(path.exists(), "{name}: {target}");
            assert!(
                anchor.is_empty() || Page::read(&path).has_anchor(anchor),
                "{name}: {target}"
            );
        }
    }
}

/// rustdoc checks that the items exist, but neither file names nor anchors.
#[test]
fn no_link_is_dead_in_rustdoc() {
    let definitions = read(&in_crate("src/guide/links.md"));
    let defined = definitions
        .lines()
        .filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.0));
    let (defined, pages) = (BTreeSet::from_iter(defined), pages());
    let links = pages
        .iter()
        .filter(|(name, _)| *name != "README.md")
        .flat_map(|(_, page)| &page.links);
    let links =
        links.filter(|(_, target)| !target.starts_with('#') && !target.starts_with("https://"));
    let used = BTreeSet::from_iter(links.map(|(label, _)| label.as_str()));
    let differing = Vec::from_iter(used.symmetric_difference(&defined));
    assert!(
        differing.is_empty(),
        "src/guide/links.md must define just the labels in use, and no link may be inline: {differing:?}"
    );

    for path in sources(&in_crate("src")) {
        for tail in read(&path).split("::guide::").skip(1) {
            let link = tail.split([')', ' ', '\n']).next().unwrap_or_default();
            if let Some((page, anchor)) = link.split_once('#') {
                let file = format!("/{page}.md");
                let page = pages.iter().find(|(name, _)| name.ends_with(&file));
                assert!(
                    page.is_some_and(|(_, page)| page.has_anchor(anchor)),
                    "{}: {link}",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn each_block_has_a_language_and_each_sample_is_compiled_without_hidden_lines() {
    let unindented = |text: &str| Vec::from_iter(text.lines().map(str::trim)).join("\n");
    let files = ["examples", "tests", "src"]
        .into_iter()
        .flat_map(|dir| sources(&in_crate(dir)));
    let compiled = Vec::from_iter(files.map(|path| unindented(&read(&path))));
    for (name, page) in pages() {
        for (language, code) in &page.blocks {
            assert!(!language.is_empty(), "{name}: name the language of\n{code}");
            let hides = code
                .lines()
                .any(|line| line.trim() == "#" || line.trim().starts_with("# "));
            assert!(
                !(hides && language.starts_with("rust")),
                "{name}: a code host shows hidden lines:\n{code}"
            );
            let is_excerpt = || {
                let code = unindented(code);
                compiled.iter().any(|file| file.contains(&code))
            };
            assert!(
                language != "rust,ignore" || is_excerpt(),
                "{name}: no compiled file has\n{code}"
            );
        }
    }
}

#[test]
fn each_release_in_the_changelog_begins_with_its_upgrade_notes() {
    const SECTIONS: [&str; 5] = ["Upgrade notes", "Added", "Changed", "Deprecated", "Fixed"];
    let headings = Page::read(&in_crate("CHANGELOG.md")).headings;
    for release in headings[1..].chunk_by(|_, next| next.0 > HeadingLevel::H2) {
        let (name, sections) = (
            &release[0].1,
            release.iter().filter(|it| it.0 == HeadingLevel::H3),
        );
        let order =
            Vec::from_iter(sections.map(|(_, text)| SECTIONS.iter().position(|it| it == text)));
        let begins_well = order
            .first()
            .map_or(name == "Unreleased", |it| *it == Some(0));
        assert!(
            begins_well && order.is_sorted_by(|a, b| a < b),
            "{name}: use {SECTIONS:?}"
        );
    }
}
