//! `docs/reference/commands.md` against the binary, the shell's commands and a node's admin socket.

use statekeeper::Node;
use statekeeper::admin::Question;
use syn::visit::Visit;
use syn::{Expr, Lit, Member};

use super::{Facts, Row, assert_same, help, names, parse, plain, read, rows_under, run, spans};

const PAGE: &str = "docs/reference/commands.md";

/// The commands that `help` lists, each with its arguments and its alias.
#[derive(Default)]
struct Verbs(Facts);

impl Visit<'_> for Verbs {
    fn visit_expr_struct(&mut self, verb: &syn::ExprStruct) {
        let text = |wanted: &str| {
            let mut fields = verb.fields.iter();
            fields.find_map(|field| match (&field.member, &field.expr) {
                (Member::Named(name), Expr::Lit(it)) if name == wanted => match &it.lit {
                    Lit::Str(text) => Some(text.value()),
                    _ => None,
                },
                _ => None,
            })
        };
        if let Some((name, _)) = text("name").zip(text("about")) {
            let facts = ["arguments", "alias"].map(|field| text(field).unwrap_or_default());
            self.0.insert(name, facts.join(" "));
        }
    }
}

/// The one or two words with which a usage begins.
fn name_in(usage: &str) -> String {
    let words = usage.split(' ');
    Vec::from_iter(words.take_while(|word| word.starts_with(char::is_lowercase))).join(" ")
}

/// The alias in a row, which follows the usage. It is empty if there is none.
fn alias(row: &Row) -> String {
    spans(&row[0]).nth(1).unwrap_or_default().to_owned()
}

/// The name in a row, with the arguments and the alias.
fn usage(row: &Row) -> (String, String) {
    let usage = spans(&row[0]).next().expect("a usage");
    let name = name_in(usage);
    let facts = format!("{} {}", usage[name.len()..].trim(), alias(row));
    (name, facts)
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
fn each_command_of_the_shell_has_a_row_with_its_arguments() {
    let mut all = Vec::new();
    for (heading, file) in [
        ("The admin shell", "src/app/language/builtin.rs"),
        ("Commands of the demo", "src/bin/statekeeper/shell/verbs.rs"),
    ] {
        let mut code = Verbs::default();
        code.visit_file(&parse(file));
        let rows = rows_under(PAGE, heading);
        all.extend(rows.iter().map(alias).filter(|alias| !alias.is_empty()));
        let table = rows.iter().map(usage).collect();
        assert_same(PAGE, &table, &code.0);
        all.extend(table.into_keys());
    }
    let error = String::from_utf8(run(&["help", "nothing"]).stderr).expect("text");
    let (_, listed) = error.split_once("there are: ").expect("the commands");
    assert_same(PAGE, &names(all), &names(listed.trim().split(", ")));
}

#[tokio::test]
async fn the_commands_that_are_built_into_the_library_are_listed() {
    let node = Node::builder("a")
        .no_disk()
        .solo()
        .start()
        .await
        .expect("a node");
    let (line, person) = ("help".to_owned(), false);
    let help = node.reply(Question::Run { line, person }).await;
    let help = help.expect("the commands");
    let commands = help.iter().filter(|it| it.starts_with(char::is_lowercase));
    let code = names(commands.map(|line| name_in(line)));
    let page = read(PAGE);
    let (_, listed) = page.split_once("only these commands:").expect("the list");
    let (listed, _) = listed.split_once('.').expect("the end of the list");
    assert_same(PAGE, &names(spans(listed)), &code);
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
