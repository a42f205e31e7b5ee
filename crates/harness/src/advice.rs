//! Follows the advice in a message, as an operator does.

use std::process::Command;

/// The first command in quotes that contains `word`.
#[track_caller]
pub fn advised<'a>(message: &'a str, word: &str) -> &'a str {
    let mut quoted = message.split(" '").skip(1);
    let command = quoted.find_map(|text| text.split('\'').next().filter(|it| it.contains(word)));
    command.unwrap_or_else(|| panic!("no command with '{word}' in: {message}"))
}

/// Runs the first command in quotes that contains `word`.
#[track_caller]
pub fn follow(message: &str, word: &str) {
    shell(advised(message, word));
}

/// Runs a command, which must succeed.
#[track_caller]
pub fn shell(command: &str) {
    let ended = Command::new("sh").args(["-c", command]).output();
    let ended = ended.expect("a shell");
    assert!(ended.status.success(), "{command}: {ended:?}");
}
