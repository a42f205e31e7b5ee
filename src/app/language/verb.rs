//! The definition of a shell command: its name, its arguments and its `help` text. The usage line
//! is also the grammar of the arguments.

use super::syntax::quoted;

/// The placeholder of an argument that is one JSON value. Its spaces and quotes are not syntax.
const JSON: &str = "JSON";

/// The definition of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verb {
    /// Its name: one word, or a noun and an action, as in `job list`.
    pub name: &'static str,
    /// A name of one word for a command of two words, or empty.
    pub alias: &'static str,
    /// Older commands for the same purpose, which every node has. The nearest comes first.
    pub supersedes: &'static [&'static str],
    /// The section of `help` that lists it.
    pub group: CommandGroup,
    /// Its arguments: `REQUIRED`, `[OPTIONAL]`, `SEVERAL...`, `[--flag]` and `[--option VALUE]`.
    /// The value `N` must be a number, `DURATION` a duration, and `a|b` one of these words.
    pub arguments: &'static str,
    /// More options, which the list of commands omits.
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
    /// The nodes to which the command applies.
    pub scope: CommandScope,
    /// Whether an argument may look like a piece of Erlang, such as `a.` or `<b>`. Otherwise that
    /// is refused as a mistake.
    pub takes_any_word: bool,
    /// Other words that users type for it.
    pub synonyms: &'static [&'static str],
    /// What completes its first arguments.
    pub completes: &'static [Argument],
}

/// The nodes to which a command applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandScope {
    /// The whole cluster, so any member may run the command.
    Cluster,
    /// The node that runs the command.
    AskedNode,
    /// The node that the first argument names, by default the asked one.
    NamedOrAskedNode,
}

/// The task that a command serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandGroup {
    /// The commands of the application.
    Own,
    /// The views of the whole cluster.
    Diagnosis,
    /// The commands about single actors.
    Actors,
    /// The commands about membership.
    Nodes,
    /// The commands about all stored data.
    Data,
    /// The commands that follow a change of a stored type.
    Upgrades,
    /// The commands about the shell and its node.
    Shell,
    /// Old commands and aliases. `help` explains them only on request.
    Superseded,
}

impl CommandGroup {
    /// The groups that `help` shows, in its order.
    pub(crate) const LISTED: [Self; 7] = [
        Self::Own,
        Self::Diagnosis,
        Self::Actors,
        Self::Nodes,
        Self::Data,
        Self::Upgrades,
        Self::Shell,
    ];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Own => "This program",
            Self::Diagnosis => "Find what is wrong",
            Self::Actors => "Work with actors",
            Self::Nodes => "Add and stop nodes",
            Self::Data => "Back up, restore and erase",
            Self::Upgrades => "Upgrade stored types",
            Self::Shell => "This shell and its node",
            Self::Superseded => "Old names",
        }
    }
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
pub(crate) struct Signature {
    /// How many positional arguments it needs, and how many it takes.
    pub(crate) least: usize,
    pub(crate) most: usize,
    /// Each option, with the placeholder of its value.
    pub(crate) options: Vec<(&'static str, Option<&'static str>)>,
    /// The position of an argument that is JSON.
    pub(super) json_at: Option<usize>,
}

impl Verb {
    /// The defaults of the fields.
    pub const EMPTY: Self = Self {
        name: "",
        alias: "",
        supersedes: &[],
        group: CommandGroup::Own,
        arguments: "",
        unlisted: "",
        erlang: "",
        example: "",
        about: "",
        details: "",
        is_read_only: false,
        scope: CommandScope::Cluster,
        takes_any_word: false,
        synonyms: &[],
        completes: &[],
    };

    /// The name and its arguments.
    pub(crate) fn usage(&self) -> String {
        let usage = format!("{} {}", self.name, self.arguments);
        usage.trim_end().to_owned()
    }

    /// The first word of a name of two words.
    pub(crate) fn noun(&self) -> Option<&'static str> {
        self.name.split_once(' ').map(|(noun, _)| noun)
    }

    /// The last word of the name.
    pub(crate) fn action(&self) -> &'static str {
        self.name.rsplit(' ').next().unwrap_or_default()
    }

    /// The name under which the command is executed, however it was typed.
    pub fn dispatch_name(&self) -> &'static str {
        match self.alias {
            "" => self.name,
            alias => alias,
        }
    }

    /// The line that runs this command with exactly these arguments of a process. The word `--`
    /// ends the options.
    pub(crate) fn line(&self, arguments: &[String]) -> String {
        let signature = self.signature();
        let takes_value = |name: &str| {
            let mut known = signature.options.iter();
            known.any(|(option, value)| *option == name && value.is_some())
        };
        let mut values = Vec::new();
        let mut options = Vec::new();
        let mut arguments = arguments.iter();
        while let Some(word) = arguments.next() {
            if word == "--" {
                values.extend(arguments.by_ref());
            } else if !word.starts_with("--") {
                values.push(word);
            } else if let Some((name, value)) = word.split_once('=')
                && takes_value(name)
            {
                options.extend([name.to_owned(), quoted(value)]);
            } else {
                options.push(word.clone());
                if takes_value(word) {
                    options.extend(arguments.next().map(|value| quoted(value)));
                }
            }
        }
        let mut line = vec![self.name.to_owned()];
        for (at, value) in values.into_iter().enumerate() {
            let is_json = signature.json_at == Some(at) && starts_json_value(value.trim_start());
            line.push(if is_json {
                value.clone()
            } else {
                quoted(value)
            });
        }
        line.extend(options);
        line.join(" ")
    }

    pub(crate) fn signature(&self) -> Signature {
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

/// Whether a JSON value begins here that may contain spaces.
pub(super) fn starts_json_value(text: &str) -> bool {
    text.starts_with(['{', '[', '"'])
}
