//! `docs/reference/configuration.md` against clap, the binary's `--help`, `Config` and
//! `NodeBuilder`.

use clap::CommandFactory;
use statekeeper::app::Options;
use statekeeper::config::Config;
use syn::{ImplItem, Item, Visibility};

use super::constants::value;
use super::{Facts, Row, assert_same, help, names, parse, plain, read, rows, rows_under};
use super::{source, spans};

const PAGE: &str = "docs/reference/configuration.md";

/// The flags whose defaults depend on the container that runs the test.
const SCALED: [&str; 3] = ["actors-max", "active-max", "waiting-bytes"];

/// Each option as flag, variable, in code, default and meaning. The page has no column for the
/// variable, but states a rule and its exceptions.
fn options() -> impl Iterator<Item = Row> {
    let mut options = rows(&read(PAGE));
    options.retain(|row| row.len() == 4);
    for row in &mut options {
        let variable = flag(row).map(variable_of).unwrap_or_default();
        row.insert(1, variable);
    }
    for mut row in rows_under(PAGE, "Flags without a variable") {
        row.truncate(1);
        row.resize(5, String::new());
        options.push(row);
    }
    options.into_iter()
}

fn variable_of(flag: &str) -> String {
    format!("STATEKEEPER_{}", flag.to_uppercase().replace('-', "_"))
}

fn flag(row: &Row) -> Option<&str> {
    spans(&row[0]).next()?.split(' ').next()?.strip_prefix("--")
}

/// The items of that type in the column *in code*, each with its row.
fn items(of: &str) -> Vec<(String, Row)> {
    let mut found = Vec::new();
    for row in options() {
        let own = spans(&row[2]).filter_map(|it| it.strip_prefix(of)?.strip_prefix("::"));
        found.extend(own.map(|name| (name.to_owned(), row.clone())));
    }
    found
}

/// The value with which the column *default* begins.
fn default(row: &Row) -> String {
    let cell = plain(&row[3]);
    let first = cell.split([' ', ';', ',']).next();
    first.unwrap_or_default().to_owned()
}

/// A number, or a duration in milliseconds.
fn number(text: &str) -> Option<u64> {
    let mut units = [("", 1), ("ms", 1), ("s", 1_000), ("m", 60_000)].into_iter();
    units.find_map(|(unit, ms)| Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * ms))
}

#[test]
fn each_flag_in_the_help_of_the_binary_has_a_row() {
    let help = help();
    let (help, _) = help.split_once("\nCommands for").expect("the commands");
    let lines = help.lines().filter(|line| !line.starts_with("       "));
    let lines = lines.filter(|line| line.trim_start().starts_with('-'));
    let flags = lines.filter_map(|line| line.split_once("--")?.1.split(' ').next());
    let table = options().filter_map(|row| flag(&row).map(str::to_owned));
    assert_same(PAGE, &names(table), &names(flags));
}

#[test]
fn each_flag_has_the_value_name_variable_and_default_that_clap_has() {
    let (mut table, mut code) = (Facts::new(), Facts::new());
    let command = Options::command();
    for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let Some(long) = arg.get_long() else { continue };
        let mut usage = format!("--{long}");
        if arg.get_action().takes_values() {
            usage += &format!(" {}", arg.get_value_names().expect("a value name")[0]);
        }
        // Without a default in clap, the help text may name a number or a path.
        let about = arg.get_help().expect("a help text").to_string();
        let named = about.split("[default: ").nth(1);
        let named = named.and_then(|it| it.split([' ', ';', ',', ']']).next());
        let named = named.filter(|it| it.starts_with(|c: char| c.is_ascii_digit() || c == '~'));
        let wanted = arg.get_default_values().first().and_then(|it| it.to_str());
        let wanted = wanted.or(named).filter(|_| !SCALED.contains(&long));
        let variable = arg.get_env().unwrap_or_default().display();
        let fact = format!("{usage} | {variable} | {}", wanted.unwrap_or_default());
        code.insert(format!("--{long}"), fact);
        if let Some(row) = options().find(|row| flag(row) == Some(long)) {
            let has = wanted.map(|_| default(&row)).unwrap_or_default();
            let fact = plain(&format!("{} | {} | {has}", row[0], row[1]));
            table.insert(format!("--{long}"), fact);
        }
    }
    assert_same(PAGE, &table, &code);
}

#[test]
fn each_field_of_config_has_a_row() {
    let timings = parse("crates/protocol/src/membership/cluster_config.rs").items;
    let all = [parse("src/config/mod.rs").items, timings].concat();
    for name in ["Config", "Timings"] {
        let fields = all.iter().find_map(|item| match item {
            Item::Struct(it) if it.ident == name => Some(&it.fields),
            _ => None,
        });
        let fields = fields.expect(name).iter();
        let fields = fields.filter(|it| matches!(it.vis, syn::Visibility::Public(_)));
        let fields = fields.flat_map(|it| &it.ident);
        let table = items(name).into_iter().map(|(field, _)| field);
        let code = fields.filter(|field| *field != "timings");
        assert_same(PAGE, &names(table), &names(code));
    }
}

#[test]
fn each_number_in_config_has_its_default() {
    let config = Config::new("a");
    let unscaled = |field| value("config/mod.rs", field);
    let code = [
        ("backups", config.backups as u64),
        ("call_timeout", config.call_timeout.as_millis() as u64),
        ("idle", config.idle.as_millis() as u64),
        ("waiting_max", config.waiting_max as u64),
        ("actors_max", unscaled("actors_max")),
        ("awake_max", unscaled("awake_max")),
        ("waiting_bytes_max", unscaled("waiting_bytes_max")),
        ("heartbeat", config.timings.heartbeat.0),
        ("lease", config.timings.lease.0),
        ("promise", config.timings.promise.0),
        ("suspicion", config.timings.suspicion.0),
        ("retry", config.timings.retry.0),
    ];
    let code = code.map(|(field, n)| (field.to_owned(), n.to_string()));
    let table = items("Config").into_iter().chain(items("Timings"));
    let table = table.filter_map(|(field, row)| Some((field, number(&default(&row))?.to_string())));
    assert_same(PAGE, &table.collect(), &code.into());
}

#[test]
fn each_setting_of_the_node_builder_has_a_row() {
    let is_hidden = |it: &syn::Attribute| {
        let word = it.parse_args::<syn::Ident>();
        word.is_ok_and(|word| word == "hidden")
    };
    let mut code = Vec::new();
    for item in parse("src/node/builder.rs").items {
        let Item::Impl(block) = item else { continue };
        for item in block.items {
            if let ImplItem::Fn(function) = item
                && matches!(function.vis, Visibility::Public(_))
                && !function.attrs.iter().any(is_hidden)
            {
                code.push(function.sig.ident.to_string());
            }
        }
    }
    code.retain(|name| name != "builder" && name != "start");
    let table = items("NodeBuilder").into_iter().map(|(name, _)| name);
    assert_same(PAGE, &names(table), &names(code));
}

#[test]
fn the_code_reads_each_other_variable() {
    let source = source("src");
    let table = rows_under(PAGE, "Other environment variables");
    let table = names(table.iter().map(|row| plain(&row[0])));
    let mut code = table.clone();
    code.retain(|name, _| source.contains(&format!("\"{name}\"")));
    assert_same(PAGE, &table, &code);
}
