//! The commands of one application: finds and parses the command of a line, and explains it.

use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches, Subcommand};

use super::arguments::arguments;
use super::definition::{BUILT_IN, actions, definitions, listing};
use crate::node::admin::commands::{ALIASES, Command};
use crate::node::admin::words::{first_word, next_word, without_prompt};

/// The width of the help, in columns.
const WIDTH: usize = 80;
/// An unknown name is cut after this many characters, since it may be a long pasted text.
const NAME_MAX: usize = 40;

static OF_SHELL: LazyLock<Vec<clap::Command>> = LazyLock::new(definitions::<ShellCommand>);

// The commands that need no node.
#[derive(Subcommand)]
enum ShellCommand {
    /// Lists the commands, or explains one
    Help {
        /// The first word of a command
        command: Option<String>,
        /// Its second word
        action: Option<String>,
    },
    /// Ends this shell
    ///
    /// So do exit, Ctrl-D and the end of the input. A node that was started with the shell leaves.
    /// A node that the shell is attached to keeps running.
    #[command(alias = "exit")]
    Quit,
}

/// The meaning of a line.
#[derive(Debug)]
pub(crate) enum ParsedLine {
    /// The line is empty, or a comment.
    Nothing,
    Help(Vec<String>),
    Quit,
    BuiltIn(Command),
    /// A command of the application, as a subcommand in these matches.
    Own(ArgMatches),
}

/// The commands of a shell. One of the application replaces the built-in commands and the alias
/// that begin with its name.
#[derive(Clone, Default, Debug)]
pub(crate) struct Vocabulary {
    pub(crate) own: Vec<clap::Command>,
}

/// The command or the noun with which a line begins.
pub(super) struct FoundCommand<'a> {
    /// The definition of the first word.
    first: &'a clap::Command,
    /// The definition of the second word, or of the first if there is no second.
    pub(super) last: &'a clap::Command,
    is_own: bool,
}

impl Vocabulary {
    /// Whether a line begins with a command of the application.
    pub(crate) fn is_own(&self, line: &str) -> bool {
        first_word(line).is_some_and(|word| self.own_named(&word).is_some())
    }

    /// Parses a line for a shell, which knows only the built-in commands. None leaves the line, or
    /// its error, to the node.
    pub(crate) fn parse_built_in(line: &str) -> Option<ParsedLine> {
        let vocabulary = Self::default();
        let word = first_word(line)?;
        // The search for a suggestion would slow the application's own commands down.
        let is_known = vocabulary
            .commands()
            .any(|command| is_called(command, &word))
            || ALIASES.iter().any(|(alias, _)| *alias == word);
        is_known.then(|| vocabulary.parse(line).ok())?
    }

    /// Parses one line. The error is one line too.
    pub(crate) fn parse(&self, line: &str) -> Result<ParsedLine, String> {
        let mut rest = without_prompt(line);
        let Some(found) = self.find(&mut rest)? else {
            return Ok(ParsedLine::Nothing);
        };
        let mut words = vec![found.first.get_name().to_owned()];
        if found.first.has_subcommands() && !found.last.has_subcommands() {
            words.push(found.last.get_name().to_owned());
        }
        words.extend(arguments(found.last, rest)?);
        let parser = clap::Command::new("").no_binary_name(true);
        let parser = parser.disable_help_subcommand(true).subcommand(found.first);
        let matches = match parser.try_get_matches_from(words) {
            Ok(matches) if found.is_own => return Ok(ParsedLine::Own(matches)),
            Ok(matches) => matches,
            Err(error) if error.kind() == ErrorKind::DisplayHelp => {
                return Ok(ParsedLine::Help(explain(found.last)));
            }
            Err(error) => return Err(in_one_line(&error)),
        };
        match ShellCommand::from_arg_matches(&matches) {
            Ok(ShellCommand::Help { command, action }) => {
                let topic: Vec<String> = command.into_iter().chain(action).collect();
                self.help(&topic.join(" ")).map(ParsedLine::Help)
            }
            Ok(ShellCommand::Quit) => Ok(ParsedLine::Quit),
            Err(_) => Command::from_arg_matches(&matches)
                .map(ParsedLine::BuiltIn)
                .map_err(|error| in_one_line(&error)),
        }
    }

    /// Explains a command, or lists those of a noun. Without a topic, it lists all.
    pub(crate) fn help(&self, mut topic: &str) -> Result<Vec<String>, String> {
        Ok(match self.find(&mut topic)? {
            Some(found) => explain(found.last),
            None => listing(self.commands()),
        })
    }

    /// The definition of each first word, except the aliases.
    pub(crate) fn commands(&self) -> impl Iterator<Item = &clap::Command> {
        let ours = BUILT_IN.iter().chain(&*OF_SHELL);
        let kept = ours.filter(|command| self.own_named(command.get_name()).is_none());
        self.own.iter().chain(kept)
    }

    /// The words with which a command can begin.
    pub(crate) fn first_words(&self) -> impl Iterator<Item = &str> {
        let shown = self.commands().filter(|command| !command.is_hide_set());
        let aliases = ALIASES.iter().map(|(alias, _)| *alias);
        shown.map(clap::Command::get_name).chain(aliases)
    }

    /// Reads the name of a command, and advances `rest` past it. None if the line has no words.
    pub(super) fn find(&self, rest: &mut &str) -> Result<Option<FoundCommand<'_>>, String> {
        let Some(name) = next_word(rest)?.map(|word| word.text) else {
            return Ok(None);
        };
        let own = self.own_named(&name);
        let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
        let alias = alias.filter(|_| own.is_none()).map(|(_, words)| words);
        let name = alias.map_or(&*name, |[noun, _]| noun);
        let mut ours = BUILT_IN.iter().chain(&*OF_SHELL);
        let first = own.or_else(|| ours.find(|command| is_called(command, name)));
        let first = first.ok_or_else(|| self.unknown(name))?;
        let last = match alias {
            Some([_, action]) => first.find_subcommand(action).unwrap_or(first),
            None if first.has_subcommands() => next_action(first, rest)?.unwrap_or(first),
            None => first,
        };
        Ok(Some(FoundCommand {
            first,
            last,
            is_own: own.is_some(),
        }))
    }

    fn own_named(&self, name: &str) -> Option<&clap::Command> {
        self.own.iter().find(|command| is_called(command, name))
    }

    fn unknown(&self, name: &str) -> String {
        let name: String = name.chars().take(NAME_MAX).collect();
        let distance = |word: &&str| strsim::damerau_levenshtein(&name.to_lowercase(), word);
        let nearest = self.first_words().min_by_key(distance);
        match nearest.filter(|word| distance(word) <= 1.max(word.len() / 4)) {
            Some(word) => {
                format!("unknown command '{name}': did you mean '{word}'? ('help' lists all)")
            }
            None => format!("unknown command '{name}': 'help' lists all"),
        }
    }
}

fn is_called(command: &clap::Command, name: &str) -> bool {
    command.get_name() == name || command.get_all_aliases().any(|alias| alias == name)
}

/// Reads the action of a noun. None if an option follows, or nothing.
fn next_action<'a>(
    noun: &'a clap::Command,
    rest: &mut &str,
) -> Result<Option<&'a clap::Command>, String> {
    if rest.trim_start().starts_with('-') {
        return Ok(None);
    }
    let Some(word) = next_word(rest)? else {
        return Ok(None);
    };
    let action = noun.find_subcommand(&word.text).ok_or_else(|| {
        let name = noun.get_name();
        let actions = actions(noun);
        format!(
            "'{name} {:.NAME_MAX$}' is not a command; there are: {name} {actions}",
            word.text
        )
    });
    action.map(Some)
}

fn explain(command: &clap::Command) -> Vec<String> {
    if command.has_subcommands() {
        return listing([command]);
    }
    let help = command.clone().disable_help_flag(true);
    let help = help.term_width(WIDTH).render_long_help().to_string();
    help.trim_end().lines().map(str::to_owned).collect()
}

/// Joins the paragraphs of clap's text. The shell adds the prefix again.
fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let paragraphs = text.trim_start_matches("error: ").split("\n\n");
    let joined = |paragraph: &str| paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    paragraphs.map(joined).collect::<Vec<_>>().join("; ")
}
