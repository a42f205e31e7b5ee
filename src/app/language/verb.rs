//! The definition of a shell command: its name, its arguments and its `help` text. The usage line
//! is also the grammar of the arguments.

/// The placeholder of an argument that is one JSON value. Its spaces and quotes are not syntax.
const JSON: &str = "JSON";

/// The definition of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verb {
    /// Its name.
    pub name: &'static str,
    /// Its arguments: `REQUIRED`, `[OPTIONAL]`, `SEVERAL...`, `[--flag]` and `[--option VALUE]`.
    /// The value `N` must be a number.
    pub arguments: &'static str,
    /// More options, which only the details mention.
    pub unlisted: &'static str,
    /// The same as a call in Erlang's syntax, or empty.
    pub erlang: &'static str,
    /// A call that could be typed, or empty.
    pub example: &'static str,
    /// A short description. If it is empty, the command is hidden from people.
    pub about: &'static str,
    /// Further explanations.
    pub details: &'static str,
    /// Whether the command changes no actor, nor the cluster, nor the shell.
    pub is_read_only: bool,
    /// Whether an argument may look like a piece of Erlang, such as `a.` or `<b>`. Otherwise that
    /// is refused as a mistake.
    pub takes_any_word: bool,
    /// Other words that users type for it.
    pub synonyms: &'static [&'static str],
    /// What completes its first arguments.
    pub completes: &'static [Argument],
}

/// What an argument names, for tab completion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Argument {
    /// A command of the shell.
    Command,
    /// A node that is or could be connected.
    Neighbour,
    /// A member of the cluster.
    Member,
    /// An actor type.
    Type,
    /// An actor of the type that the first argument names.
    Key,
    /// An actor of this type.
    KeyOf(&'static str),
}

/// The grammar of a command's arguments.
#[derive(Default, Debug)]
pub(super) struct Signature {
    /// How many positional arguments it needs, and how many it takes.
    pub(super) least: usize,
    pub(super) most: usize,
    /// Each option, with the placeholder of its value.
    pub(super) options: Vec<(&'static str, Option<&'static str>)>,
    /// The position of an argument that is JSON.
    pub(super) json_at: Option<usize>,
}

impl Verb {
    /// The defaults of the fields.
    pub const EMPTY: Self = Self {
        name: "",
        arguments: "",
        unlisted: "",
        erlang: "",
        example: "",
        about: "",
        details: "",
        is_read_only: false,
        takes_any_word: false,
        synonyms: &[],
        completes: &[],
    };

    /// The name and its arguments.
    pub(crate) fn usage(&self) -> String {
        let usage = format!("{} {}", self.name, self.arguments);
        usage.trim_end().to_owned()
    }

    pub(super) fn signature(&self) -> Signature {
        let mut signature = Signature::default();
        let words = [self.arguments, self.unlisted].into_iter();
        let mut words = words.flat_map(str::split_whitespace);
        while let Some(word) = words.next() {
            if word.starts_with("[--") {
                let value = if word.ends_with(']') {
                    None
                } else {
                    words.next()
                };
                let value = value.map(|value| value.trim_end_matches(']'));
                signature
                    .options
                    .push((word.trim_matches(['[', ']']), value));
                continue;
            }
            if word == JSON {
                signature.json_at = Some(signature.most);
            }
            signature.least += usize::from(!word.starts_with('['));
            signature.most = match word.contains("...") {
                true => usize::MAX,
                false => signature.most.saturating_add(1),
            };
        }
        signature
    }
}
