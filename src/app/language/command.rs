//! The shell's command parser: turns a line into a command. The functions are pure.
//!
//! There are two syntaxes, distinguished by a parenthesis after the first word:
//!
//! ```text
//!   read account "ann b"            words; one in double quotes may hold anything
//!   read(account, <<"ann b">>).     a call in the Erlang original's syntax
//! ```

use std::fmt;
use std::time::Duration;

use serde::de::IgnoredAny;

use super::builtin::ID;
use super::pasted::is_typographic_quote;
use super::syntax::{self, Word};
use super::verb::{Verb, starts_json_value};
use super::vocabulary::Vocabulary;

/// A parsed command, whose arguments fit its usage line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShellCommand {
    /// The name of its [`Verb`].
    pub name: &'static str,
    /// The name under which it is executed: see [`Verb::dispatch_name`].
    pub dispatch_name: &'static str,
    /// The positional arguments.
    pub words: Vec<Word>,
    /// Each option with its value, which is empty for a flag.
    options: Vec<(&'static str, String)>,
}

impl ShellCommand {
    /// The values of the positional arguments.
    pub fn arguments(&self) -> Vec<&str> {
        self.words.iter().map(|word| &*word.text).collect()
    }

    /// The value of an option, if it was given.
    pub fn option(&self, name: &str) -> Option<&str> {
        let given = self.options.iter().find(|(option, _)| *option == name);
        given.map(|(_, value)| &**value)
    }

    /// The dispatch name, the arguments and the options, as the library takes a command.
    pub(crate) fn to_words(&self) -> Vec<&str> {
        let options = self
            .options
            .iter()
            .flat_map(|(name, value)| [*name, value.as_str()]);
        let options = options.filter(|word| !word.is_empty());
        let name = self.dispatch_name.split(' ');
        name.chain(self.arguments()).chain(options).collect()
    }

    /// The request id. It makes a retry idempotent: requests with the same id, on any node, are
    /// executed only once. An interactive change always gets one, because a user cannot know in
    /// advance that a retry will be needed.
    pub fn id(&self, is_interactive: bool) -> Option<u128> {
        let given = self.option(ID).and_then(|id| id.parse().ok());
        given.or_else(|| is_interactive.then(|| rand::random::<u64>().into()))
    }
}

/// Why a line is not a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParseError {
    /// No command has that name.
    Unknown {
        /// The name.
        name: String,
        /// The command that was probably meant.
        nearest: Option<&'static str>,
    },
    /// A noun lacks its action, or has an unknown one.
    NoAction {
        /// The noun, and the word after it.
        typed: String,
        /// The commands that begin with the noun.
        known: Vec<&'static str>,
    },
    /// The command takes other arguments.
    Usage(Box<Verb>),
    /// The line mixes Erlang's notation for a name into the shell's own syntax, or has an unmatched
    /// typographic quote.
    Meant {
        /// What is wrong.
        why: &'static str,
        /// The corrected line.
        meant: String,
    },
    /// A quote or parenthesis is not closed, or the like.
    Syntax(String),
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { name, nearest } => {
                // A long text that was pasted by mistake is not repeated in full.
                let name: String = name.chars().take(40).collect();
                match nearest {
                    None if matches!(&*name, "clear" | "cls") => {
                        write!(f, "unknown command '{name}': Ctrl-L clears the screen")
                    }
                    None if name == "$" || name.contains('/') => {
                        let why = "this shell knows no commands of the system: type them in another terminal";
                        write!(f, "unknown command '{name}': {why}")
                    }
                    Some(nearest) => {
                        write!(
                            f,
                            "unknown command '{name}': did you mean '{nearest}'? ('help' lists all)"
                        )
                    }
                    None => write!(f, "unknown command '{name}': 'help' lists all"),
                }
            }
            Self::NoAction { typed, .. } if matches!(&**typed, "node list" | "node status") => {
                write!(
                    f,
                    "'{typed}' is not a command; 'cluster status' lists the nodes"
                )
            }
            Self::NoAction { typed, known } => {
                let known = known.join(", ");
                write!(f, "'{typed:.40}' is not a command; there are: {known}")
            }
            Self::Usage(verb) => match (verb.usage(), verb.arguments, verb.example) {
                (usage, "", _) => write!(f, "usage: {usage}, and nothing after it"),
                (usage, _, "") => write!(f, "usage: {usage}"),
                (usage, _, example) if !verb.unlisted.is_empty() => {
                    let more = verb.unlisted;
                    write!(f, "usage: {usage} {more}, for example: {example}")
                }
                (usage, _, example) => write!(f, "usage: {usage}, for example: {example}"),
            },
            Self::Meant { why, meant } => write!(f, "{why}: type {meant}"),
            Self::Syntax(what) => write!(f, "{what}"),
        }
    }
}

impl Vocabulary {
    /// Parses one line. None if it is empty or a comment.
    pub fn parse(&self, line: &str) -> Result<Option<ShellCommand>, ParseError> {
        let quoted = self.with_json_quoted(line);
        let words = syntax::words(quoted.as_deref().unwrap_or(line)).map_err(ParseError::Syntax)?;
        if words.is_empty() {
            return Ok(None);
        }
        let texts = Vec::from_iter(words.iter().map(|word| &*word.text));
        let leading = self.leading(&texts);
        let (name, arguments) = words.split_at(leading.map_or(1, |(_, count)| count));
        if matches!(arguments, [option] if option.bare && option.text == "--help") {
            let topic = leading.map_or(&*name[0].text, |(verb, _)| verb.name);
            return self.parse(&format!("help {}", syntax::in_quotes(topic)));
        }
        let Some((verb, _)) = leading else {
            return Err(self.unknown(&texts));
        };
        if verb.name == "help" && !arguments.is_empty() {
            let topic = texts[1..].join(" ");
            if self.named(&topic).is_none() && self.of_noun(&topic).is_empty() {
                let is_name = arguments.len() == 1
                    || arguments.len() == 2 && !self.of_noun(texts[1]).is_empty();
                return Err(match is_name {
                    true => self.unknown(&texts[1..]),
                    false => ParseError::Usage(Box::new(*verb)),
                });
            }
        }
        if !verb.takes_any_word && arguments.iter().any(Word::is_half_erlang) {
            return Err(self.half_erlang(verb, arguments));
        }
        if let Some(odd) = arguments.first().filter(|word| !word.whole) {
            let why = format!("{} is no name: write a name as <<\"name\">>", odd.typed);
            return Err(ParseError::Syntax(why));
        }
        let command = bind(verb, arguments);
        command
            .map(Some)
            .ok_or_else(|| ParseError::Usage(Box::new(*verb)))
    }

    /// The error for words that begin with no command.
    pub(crate) fn unknown(&self, words: &[&str]) -> ParseError {
        let known = Vec::from_iter(self.of_noun(words[0]).iter().map(|verb| verb.name));
        if !known.is_empty() {
            let typed = words[..words.len().min(2)].join(" ");
            return ParseError::NoAction { typed, known };
        }
        if words.get(1) == Some(&"=") {
            let why = "there are no variables: write the value where it is needed";
            return ParseError::Syntax(why.to_owned());
        }
        ParseError::Unknown {
            name: words[0].to_owned(),
            nearest: self.guess(words[0]),
        }
    }

    /// Quotes the JSON argument of a line, so that the tokenizer leaves it as it is. None if the
    /// line has none. Malformed JSON extends to the end of the line, and the command reports it.
    fn with_json_quoted(&self, line: &str) -> Option<String> {
        let line = syntax::without_prompt(line.trim());
        let spans = syntax::spans(line);
        let texts = Vec::from_iter(spans.iter().map(|span| &line[span.clone()]));
        let (verb, count) = self.leading(&texts)?;
        let mut words = spans.into_iter().skip(count);
        let signature = verb.signature();
        let mut before = signature.json_at?;
        let start = loop {
            let word = words.next()?;
            match signature
                .options
                .iter()
                .find(|(name, _)| *name == &line[word.clone()])
            {
                Some((_, value)) => before += usize::from(value.is_some()),
                None if before == 0 => break word.start,
                None => before -= 1,
            }
        };
        let (before, json) = line.split_at(start);
        if !starts_json_value(json) {
            return None;
        }
        let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
        let (json, after) = match values.next() {
            Some(Ok(_)) => json.split_at(values.byte_offset()),
            Some(Err(_)) | None => (json, ""),
        };
        Some(format!("{before}{} {after}", syntax::in_quotes(json)))
    }

    /// Suggests the line without Erlang's brackets, stray quotes and commas, if that parses as a
    /// command.
    fn half_erlang(&self, verb: &Verb, arguments: &[Word]) -> ParseError {
        let bare = |word: &Word| {
            let is_erlang = |c: char| matches!(c, '<' | '>' | '"' | '\'' | ',' | '.');
            let text = word
                .text
                .trim_matches(|c| is_erlang(c) || is_typographic_quote(c));
            syntax::quoted(text)
        };
        let line: Vec<String> = std::iter::once(verb.name.to_owned())
            .chain(arguments.iter().map(bare))
            .collect();
        let meant = line.join(" ");
        let why = match arguments.iter().any(Word::has_stray_quote) {
            true => "one quote without the other",
            false => "this is half Erlang, half a command",
        };
        match self.parse(&meant) {
            Ok(Some(_)) if !line.contains(&syntax::quoted("")) => ParseError::Meant { why, meant },
            _ => ParseError::Usage(Box::new(*verb)),
        }
    }
}

/// The command, if the arguments fit its usage line.
fn bind(verb: &Verb, arguments: &[Word]) -> Option<ShellCommand> {
    let signature = verb.signature();
    let (mut words, mut options) = (Vec::new(), Vec::new());
    let mut arguments = arguments.iter();
    while let Some(word) = arguments.next() {
        // In quotes, the name of an option is a value, if one is still expected.
        let may_be_option = word.bare || words.len() >= signature.most;
        // After the first argument of a one-word command, an unknown option is a value.
        let refuses_options = words.is_empty() || verb.noun().is_some();
        let mut known = signature.options.iter();
        match known.find(|(name, _)| may_be_option && *name == word.text) {
            Some((name, None)) => options.push((*name, String::new())),
            Some((name, Some(placeholder))) => {
                let value = &arguments.next()?.text;
                if !is_valid(placeholder, value) || options.iter().any(|(given, _)| given == name) {
                    return None;
                }
                options.push((*name, value.clone()));
            }
            None if refuses_options && word.bare && word.text.starts_with("--") => return None,
            None => words.push(word.clone()),
        }
    }
    let fits = (signature.least..=signature.most).contains(&words.len());
    fits.then_some(ShellCommand {
        name: verb.name,
        dispatch_name: verb.dispatch_name(),
        words,
        options,
    })
}

/// Whether an option with this placeholder may have this value.
fn is_valid(placeholder: &str, value: &str) -> bool {
    match placeholder {
        "N" => value.parse::<u128>().is_ok(),
        "DURATION" => crate::util::duration::parse_duration(value, Duration::from_secs(1)).is_ok(),
        choices if choices.contains('|') => choices.split('|').any(|choice| choice == value),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(line: &str) -> Result<Option<ShellCommand>, ParseError> {
        Vocabulary::built_in().parse(line)
    }

    #[test]
    fn json_arrives_as_it_was_typed() {
        for json in [
            r#"{"Say": ["a, b.", "“c” # d", "\" \\"], "%": {}}"#,
            r#"[ "say" , 5 ]"#,
            r#""two words""#,
            "Points",
        ] {
            for (before, after) in [("", ""), ("(a@h)1> ", " --id 7 # once")] {
                let line = format!(r#"{before}call room "a \" b" {json}{after}"#);
                let command = parse(&line).unwrap().unwrap();
                assert_eq!(command.arguments(), ["room", "a \" b", json]);
                assert_eq!(command.id(false), (!after.is_empty()).then_some(7));
            }
        }
    }

    #[test]
    fn malformed_json_is_left_for_the_command_to_report() {
        let command = parse(r#"call room a {"Say": "x"#).unwrap().unwrap();
        assert_eq!(command.arguments()[2], r#"{"Say": "x"#);
    }

    #[test]
    fn options_come_in_any_order() {
        let command = parse("import --allow-incomplete f --replace")
            .unwrap()
            .unwrap();
        assert_eq!(command.arguments(), ["f"]);
        assert_eq!(command.option("--replace"), Some(""));
        let call = parse(r#"call room a --id 7 {"Say": "x"}"#)
            .unwrap()
            .unwrap();
        assert_eq!(
            (call.arguments()[2], call.id(false)),
            (r#"{"Say": "x"}"#, Some(7))
        );
        for line in [
            "call a b C --id 1 --id 2",
            "import",
            "import f g",
            "import f --all",
            "export --all",
        ] {
            assert!(matches!(parse(line), Err(ParseError::Usage(_))), "{line}");
        }
    }

    #[test]
    fn a_wrong_action_or_option_shows_the_right_ones() {
        for line in ["job", "job lst", "help job lst"] {
            let error = parse(line).unwrap_err().to_string();
            assert!(
                error.ends_with("there are: job list, job run, job fail"),
                "{error}"
            );
        }
        for line in [
            "top --by age",
            "actor list room --jsn",
            "node ok-to-stop --wait soon",
        ] {
            assert!(matches!(parse(line), Err(ParseError::Usage(_))), "{line}");
        }
        for topic in ["job", "job list"] {
            let help = parse(&format!("{topic} --help")).unwrap().unwrap();
            assert_eq!((help.name, help.arguments()), ("help", vec![topic]));
        }
    }

    #[test]
    fn an_own_command_replaces_a_noun_or_an_alias_and_leaves_the_other_name() {
        let own = ["backup", "node", "top"].map(|name| Verb {
            name,
            arguments: "[WORD]",
            ..Verb::EMPTY
        });
        let vocabulary = Vocabulary::new(&own);
        for (line, name) in [
            ("backup create", "backup"),
            ("node leave", "node"),
            ("leave", "leave"),
            ("top ten", "top"),
            ("actor top", "actor top"),
        ] {
            assert_eq!(vocabulary.parse(line).unwrap().unwrap().name, name);
        }
    }

    proptest! {
        #[test]
        fn the_arguments_of_a_process_arrive_unchanged(
            key in "(--id|--)?[ \"'#“\\\\]?.{0,6}",
            user in "(--id)?.{0,6}",
        ) {
            let json = format!("{:#}", serde_json::json!({ "say": key }));
            let words = ["--as", &user, "--id=7", "room", "--", &key, &json].map(String::from);
            let line = Vocabulary::built_in().named("actor call").unwrap().line(&words);
            let command = parse(&line).unwrap().unwrap();
            prop_assert_eq!(command.arguments(), ["room", &key, &json]);
            prop_assert_eq!(command.option("--as"), Some(&*user));
            prop_assert_eq!(command.id(false), Some(7));
        }

        #[test]
        fn no_call_panics(line in "call [a\"] ?[k\"\\\\ ]* [\"{}\\[\\]:,5é\\\\ #]*") {
            let _ = parse(&line);
        }
    }
}
