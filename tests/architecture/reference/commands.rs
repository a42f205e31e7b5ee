//! `docs/reference/commands.md` against the binary and its shell.

use statekeeper_harness::sandbox::Sandbox;

use super::{Facts, assert_same, help, names, plain, rows_under, run, spans};

const PAGE: &str = "docs/reference/commands.md";

/// The one or two words with which a usage begins.
fn name_in(usage: &str) -> String {
    let words = usage.split(' ');
    Vec::from_iter(words.take_while(|word| word.starts_with(char::is_lowercase))).join(" ")
}

#[test]
fn each_usage_in_the_help_of_the_binary_has_a_row() {
    let help = help();
    let (_, usages) = help.split_once("Usage: ").expect("the usages");
    let usages = usages.lines().take_while(|line| !line.is_empty());
    let table = rows_under(PAGE, "Command line");
    let table = names(table.iter().map(|row| plain(&row[0])));
    let mut code = names(usages.map(str::trim));
    for task in ["status", "replay", "completions", "help"] {
        let help = String::from_utf8(run(&[task, "--help"]).stdout).expect("text");
        code.extend(names(
            help.lines().filter_map(|line| line.strip_prefix("Usage: ")),
        ));
    }
    assert_same(PAGE, &table, &code);
}

#[test]
fn each_command_of_the_shell_has_a_row_with_its_arguments_and_its_alias() {
    let listed = Sandbox::new().run(&["a", "--no-disk"], "help\n").stdout;
    let listed = listed
        .lines()
        .map(|line| name_in(line.trim().split("  ").next().expect("a usage")));
    let code: Facts = listed.map(|name| (name, String::new())).collect();
    let mut table = Facts::new();
    for heading in ["The admin shell", "Commands of the demo"] {
        for row in rows_under(PAGE, heading) {
            let mut spans = spans(&row[0]);
            let usage = spans.next().expect("a usage");
            let name = name_in(usage);
            table.insert(name.clone(), String::new());
            // The demo replaces the first, and the command line has its own `help`.
            if usage == "whereis TYPE KEY" || name == "help" {
                continue;
            }
            let topic: Vec<&str> = ["help"].into_iter().chain(name.split(' ')).collect();
            let help = String::from_utf8(run(&topic).stdout).expect("text");
            let mut lines = help.lines();
            let whole = lines
                .find_map(|line| line.strip_prefix("Usage: "))
                .expect(usage);
            // A row may leave out rare options.
            let mut shown = usage.split(" [--");
            let mut all = whole.split(" [--");
            assert_eq!(shown.next(), all.next());
            assert!(
                shown.all(|option| all.any(|known| known == option)),
                "{usage} is not {whole}"
            );
            let alias =
                lines.find_map(|line| line.strip_prefix("In the shell, '")?.split('\'').next());
            assert_eq!(spans.next(), alias, "the alias of {name}");
        }
    }
    assert_same(PAGE, &table, &code);
}

#[test]
fn each_exit_code_has_a_row() {
    let codes = ["--version", "status", "--no-such-flag"].map(|it| run(&[it]).status.code());
    let codes = codes.map(|code| code.expect("an exit code").to_string());
    let table = rows_under(PAGE, "Exit codes");
    let table = table.iter().map(|row| &row[0]);
    let table = table.filter(|code| *code != "128 + N");
    assert_same(PAGE, &names(table), &names(codes));
}
