//! The commands of one application, and "did you mean" suggestions for unknown names.

use std::sync::LazyLock;

use super::builtin::BUILT_IN;
use super::verb::{CommandGroup, Verb};

/// The commands of a shell: those of the application, and the built-in ones. A command with an
/// alias appears under both names.
#[derive(Clone, Debug)]
pub struct Vocabulary(Vec<Verb>);

impl Vocabulary {
    /// Each of the application's `own` commands replaces the built-in ones that begin with its
    /// name.
    pub fn new(own: &[Verb]) -> Self {
        let is_free = |word: &str| own.iter().all(|verb| verb.name != word);
        let mut all = own.to_vec();
        for verb in BUILT_IN {
            let mut alias = Verb {
                name: verb.alias,
                ..*verb
            };
            if is_free(verb.noun().unwrap_or(verb.name)) {
                all.push(*verb);
                alias.group = CommandGroup::Superseded;
            } else {
                alias.example = "";
            }
            if !alias.name.is_empty() && is_free(alias.name) {
                all.push(alias);
            }
        }
        Self(all)
    }

    /// The vocabulary of an application without commands of its own.
    pub fn built_in() -> &'static Self {
        static SHARED: LazyLock<Vocabulary> = LazyLock::new(|| Vocabulary::new(&[]));
        &SHARED
    }

    /// The commands that `help` explains, including the superseded ones.
    pub fn documented(&self) -> impl Iterator<Item = &Verb> {
        self.0.iter().filter(|verb| !verb.about.is_empty())
    }

    /// The commands of two words.
    pub(crate) fn subcommands(&self) -> impl Iterator<Item = &Verb> {
        self.documented().filter(|verb| verb.noun().is_some())
    }

    /// The commands of two words that begin with `noun`.
    pub(crate) fn of_noun(&self, noun: &str) -> Vec<&Verb> {
        let verbs = self.subcommands();
        verbs.filter(|verb| verb.noun() == Some(noun)).collect()
    }

    /// The command with which `words` begin, and the number of words in its name.
    pub(super) fn leading(&self, words: &[&str]) -> Option<(&Verb, usize)> {
        let named = |count| Some((self.named(&words.get(..count)?.join(" "))?, count));
        named(2).or_else(|| named(1))
    }

    /// The command of that name, in either syntax.
    pub(crate) fn named(&self, name: &str) -> Option<&Verb> {
        let own = match name {
            "net_kernel:connect_node" | "connect_node" => "connect",
            "net_adm:ping" => "ping",
            "erlang:nodes" => "nodes",
            "exit" | "q" | "c:q" | "halt" | "erlang:halt" | "init:stop" => "quit",
            other => other.strip_prefix("interface:").unwrap_or(other),
        };
        self.0.iter().find(|verb| verb.name == own)
    }

    /// The command that was probably meant by `name`. It is always read-only, because users accept
    /// a suggestion without much thought.
    pub fn guess(&self, name: &str) -> Option<&'static str> {
        let name = name.to_lowercase();
        let (module, own) = name.rsplit_once(':').unwrap_or(("interface", &name));
        // Functions of other Erlang modules are not misspelt commands.
        if !matches!(module, "interface" | "net_kernel" | "net_adm" | "erlang") {
            return None;
        }
        let known = self.documented().find(|verb| verb.synonyms.contains(&own));
        let verb = known.or_else(|| self.nearest(own));
        verb.filter(|verb| verb.is_read_only).map(|verb| verb.name)
    }

    /// The command with the smallest edit distance to `own`, if any is close.
    fn nearest(&self, own: &str) -> Option<&Verb> {
        /// No command is that long; the distance takes quadratic time.
        const LENGTH_MAX: usize = 40;
        if own.chars().count() > LENGTH_MAX || !own.starts_with(char::is_alphabetic) {
            return None;
        }
        let names = self.documented().map(|verb| (verb, verb.name));
        let names = names.chain(self.named("exit").map(|verb| (verb, "exit")));
        names
            .map(|(verb, known)| {
                let whole = strsim::damerau_levenshtein(own, known);
                // A prefix of a name counts as one more edit.
                let begun: String = known.chars().take(own.chars().count()).collect();
                let beginning = 1 + strsim::damerau_levenshtein(own, &begun);
                let is_beginning = own.len() >= 4 || own.len() >= 2 && known.starts_with(own);
                let distance = if is_beginning {
                    whole.min(beginning)
                } else {
                    whole
                };
                (distance, known.len(), verb)
            })
            .filter(|(distance, len, _)| *distance <= 1.max(len / 3))
            .min_by_key(|(distance, ..)| *distance)
            .map(|(.., verb)| verb)
    }
}
