//! The arguments of a benchmark.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use super::Res;

/// The name of the benchmark, and then its options.
pub fn arguments() -> impl Iterator<Item = String> {
    // Cargo passes `--bench` to every benchmark.
    std::env::args().skip(1).filter(|it| it != "--bench")
}

/// The given options, by name. A flag has an empty value.
pub struct Options(BTreeMap<String, String>);

impl Options {
    /// Reads the options of this process. `values` names those that take a value and `flags` the
    /// others, separated by spaces.
    pub fn parse(values: &str, flags: &str) -> Res<Self> {
        let (mut given, mut arguments) = (BTreeMap::new(), arguments().skip(1));
        while let Some(name) = arguments.next() {
            let is_among = |names: &str| names.split_whitespace().any(|it| it == name);
            let value = if is_among(values) {
                arguments.next().ok_or(format!("{name} takes a value"))?
            } else if is_among(flags) {
                String::new()
            } else {
                return Err(format!("unknown argument {name}; there are {values} {flags}").into());
            };
            given.insert(name, value);
        }
        Ok(Self(given))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn value<T: FromStr<Err: Display>>(&self, name: &str, default: T) -> Res<T> {
        self.text(name).map_or(Ok(default), |it| parse(name, it))
    }

    pub fn seconds(&self, name: &str, default: f64) -> Res<Duration> {
        Ok(Duration::try_from_secs_f64(self.value(name, default)?)?)
    }

    /// Reads an option whose values are separated by commas.
    pub fn list<T>(&self, name: &str, default: &[T]) -> Res<Vec<T>>
    where
        T: FromStr<Err: Display> + Clone,
    {
        match self.text(name) {
            Some(text) => text.split(',').map(|item| parse(name, item)).collect(),
            None => Ok(default.to_vec()),
        }
    }
}

fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Res<T> {
    Ok(text.parse().map_err(|e| format!("{name} {text}: {e}"))?)
}
