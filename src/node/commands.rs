//! The built-in commands that every node answers on its [admin socket](crate::admin), in any
//! application.

use std::fmt::Display;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::timeout;

use crate::admin::{Answer, NO_COMMAND, Question};
use crate::call::{self, ListedTimer};
use crate::error::{DiskError, Failure, waits_for};
use crate::export;
use crate::info::{DiskInfo, Whereis};
use crate::inspect::work::SlowHandler;
use crate::inspect::work::{JobInfo, WaitingSends};
use crate::log::unlinked;
use crate::protocol::types::{ActorKind, Key, KeyRef, NodeName};
use crate::runtime::erasure;
use crate::runtime::shard::listing::ListedActor;
use crate::util::duration::parse_duration;
use crate::vitals::{Alarm, MissingMember};

use super::Node;
use super::stop_check::StopCheckError;
use super::upgrades::{item_of, why_not_discarded};

/// The timeout of `wait_safe`, after which it reports what is still missing.
const SAFE_MAX: Duration = Duration::from_secs(60);

/// Without `--wait`, `erase` waits this long for its end, and then reports its progress.
const ERASE_WAIT: Duration = Duration::from_secs(5);

/// The text of `help`: each command with its arguments, and what it does.
const COMMANDS: [(&str, &str); 30] = [
    ("help", "lists these commands"),
    (
        "view",
        "shows the cluster, and what this node is doing in it",
    ),
    ("alarms", "lists what needs an operator, and what to do"),
    ("nodes", "lists the other members"),
    (
        "counters",
        "shows memory, what waits, and what was refused or dropped",
    ),
    ("actors TYPE", "lists the actors of that type on this node"),
    (
        "whereis TYPE KEY",
        "shows the nodes of an actor and its keepers",
    ),
    (
        "timers TYPE KEY",
        "lists the timers of an actor, the next one first",
    ),
    ("sends", "lists the sends that wait on this node, and why"),
    ("jobs", "lists the jobs of this node, with age and attempt"),
    (
        "slow_handlers",
        "lists the handlers that have run for a second or more",
    ),
    (
        "dead-letter ACTION [TYPE]",
        "does list, retry or discard; --key, --method and --id narrow it",
    ),
    ("unreadable", "lists what this release cannot read here"),
    ("discard TYPE KEY KIND [NAME]", "discards such an item"),
    ("versions", "counts the states of each type and version"),
    (
        "migrate TYPE",
        "stores all its states in the current version",
    ),
    ("delete TYPE KEY", "deletes an actor with its state"),
    (
        "erase [--wait] [--status]",
        "removes deleted data from all disks; --delete-old adds old files",
    ),
    ("servers TYPE", "is the deprecated name of 'actors'"),
    (
        "export FILE",
        "writes all actors of the cluster as lines of JSON",
    ),
    (
        "import FILE [--replace]",
        "reads them; one that exists stays, unless it is replaced",
    ),
    (
        "resume_imported",
        "starts the timers, sends and jobs of a failed import",
    ),
    (
        "connect NAME[@HOST[:PORT]]",
        "joins this node and another into one cluster",
    ),
    ("forget NAME", "vouches that a node is gone for good"),
    (
        "accept_loss",
        "goes on without what may be lost, and ends the alarm",
    ),
    (
        "wait_safe",
        "waits until all copies are in place, and on disk",
    ),
    (
        "node ok-to-stop [NODE]",
        "says whether it may stop; --wait DURATION waits for that",
    ),
    (
        "rebalance",
        "spreads the busy actors now, and waits for that",
    ),
    ("stop_all", "stops all members; their disks keep everything"),
    ("leave [--force]", "decommissions this node for good"),
];

impl Node {
    /// Executes the built-in commands; `help` lists them. An application can set a function of its
    /// own with [`NodeBuilder::commands`](crate::NodeBuilder::commands), and pass the other
    /// commands on to this one.
    pub async fn reply(&self, question: Question) -> Answer {
        match question {
            Question::Run { line, .. } => self.run_command(&words(&line)).await,
            Question::Complete { line } => {
                let names = COMMANDS.map(|(usage, _)| usage.split(' ').next().unwrap_or(usage));
                let matching = names.into_iter().filter(|name| name.starts_with(&line));
                Ok(matching.map(str::to_owned).collect())
            }
        }
    }

    /// Executes a built-in command that is already split into words.
    #[doc(hidden)]
    pub fn run_command<'a>(&'a self, words: &'a [&str]) -> BoxFuture<'a, Answer> {
        Box::pin(self.command(words))
    }

    async fn command(&self, words: &[&str]) -> Answer {
        match words {
            [] => Ok(Vec::new()),
            ["help"] => {
                let line = |(usage, about)| format!("{usage:<28} {about}");
                let quotes = "A KEY with spaces stands in double quotes.".to_owned();
                Ok(COMMANDS.map(line).into_iter().chain([quotes]).collect())
            }
            ["view"] => {
                let view = self.view();
                let mut lines = lines(&view)?;
                // Insert before the state line: scripts treat that line, and all that follow it, as
                // the description of what is wrong.
                let state = lines.iter().position(|line| line.starts_with("state: "));
                let at = state.unwrap_or_default();
                lines.splice(at..at, self.disks().iter().map(DiskInfo::to_string));
                lines.splice(
                    at..at,
                    self.missing_members().iter().map(MissingMember::to_string),
                );
                lines.splice(
                    at..at,
                    self.stopped_members().iter().map(ToString::to_string),
                );
                if !view.status.answers() {
                    lines.extend(unlinked::forget_advice(
                        view.waiting_for.iter().map(NodeName::as_str),
                    ));
                }
                Ok(lines)
            }
            ["alarms"] => Ok(self.alarms().iter().map(Alarm::to_string).collect()),
            ["sends"] => Ok(self
                .waiting_sends()
                .iter()
                .map(WaitingSends::to_string)
                .collect()),
            ["jobs"] => Ok(self.jobs().iter().map(JobInfo::to_string).collect()),
            ["slow_handlers"] => Ok(self
                .slow_handlers()
                .iter()
                .map(SlowHandler::to_string)
                .collect()),
            ["nodes"] => Ok(self.nodes().iter().map(NodeName::to_string).collect()),
            ["counters"] => {
                let has = [
                    // Scripts read this name.
                    ("actors", self.actor_count()),
                    ("waiting_bytes", self.waiting_bytes()),
                ];
                let has = has.map(|(name, n)| format!("{name}: {n}"));
                let counted = self.counters();
                let counted = counted.named().map(|(name, n)| format!("{name}: {n}"));
                Ok(has
                    .into_iter()
                    .chain(self.capacity_counters())
                    .chain(counted)
                    .chain(self.disk_counters())
                    .collect())
            }
            ["actors" | "servers", actor_type] => {
                let kind = self.kind(actor_type)?;
                let _turn = self.shared.queries.listing_turn().await;
                let found = self.list(kind).await.map_err(failed)?;
                let line = |(key, _, version, keepers): ListedActor| {
                    let at = Whereis {
                        node: Some(self.name().clone()),
                        keepers: keepers.into_iter().map(|id| id.name).collect(),
                        version,
                    };
                    format!("{} {at}", key.name())
                };
                Ok(found.into_iter().map(line).collect())
            }
            ["whereis", actor_type, key] => {
                Key::check(key).map_err(failed)?;
                let key = KeyRef::new(self.kind(actor_type)?, key);
                match self.locate(key).await.map_err(failed)? {
                    Some(found) => lines(&found),
                    None => Err(failed("there is no such server")),
                }
            }
            ["timers", actor_type, key] => {
                Key::check(key).map_err(failed)?;
                let key = KeyRef::new(self.kind(actor_type)?, key);
                if self.locate(key).await.map_err(failed)?.is_none() {
                    return Err(failed("there is no such server"));
                }
                let timers: Vec<ListedTimer> =
                    self.ask(key, call::timers()).await.map_err(failed)?;
                Ok(timers.into_iter().map(|it| it.info().to_string()).collect())
            }
            ["delete", actor_type, key] => {
                let item = item_of(actor_type, key, "type", "").map_err(failed)?;
                let (existed, missing) = match self.kind(actor_type) {
                    Ok(_) => {
                        let existed = self.ask(item.key.borrowed(), call::delete()).await;
                        (existed, failed("there is no such server"))
                    }
                    Err(unhosted) => (Box::pin(self.discard(item)).await, unhosted),
                };
                match existed.map_err(failed)? {
                    true => Ok(vec!["deleted".to_owned()]),
                    false => Err(missing),
                }
            }
            ["erase", options @ ..] => Box::pin(self.erase(options)).await.map_err(failed),
            ["dead-letter", action, arguments @ ..] => {
                let answer = Box::pin(self.dead_letter_command(action, arguments)).await;
                answer.map_err(failed)
            }
            ["unreadable"] => Ok(self.unreadable().iter().map(ToString::to_string).collect()),
            ["discard", actor_type, key, kind, name @ ..] if name.len() <= 1 => {
                let item = item_of(actor_type, key, kind, &name.concat()).map_err(failed)?;
                let kind = item.kind;
                match Box::pin(self.discard(item)).await {
                    Ok(true) => Ok(vec!["discarded".to_owned()]),
                    other => Err(failed(why_not_discarded(kind, other.err()))),
                }
            }
            ["versions"] => Box::pin(self.versions()).await.map_err(failed),
            ["migrate", actor_type] => Box::pin(self.migrate(actor_type)).await.map_err(failed),
            ["export" | "import", ..] => Err(export::FOR_THE_SHELL.to_owned()),
            [export::REQUEST_PREFIX, order] => {
                let order = export::decode_request(order).map_err(failed)?;
                let reply = Box::pin(self.transfer(order)).await.map_err(failed)?;
                Ok(vec![export::encode(&reply)])
            }
            ["resume_imported"] => match Box::pin(self.resume_imported()).await {
                Ok(count) => Ok(vec![format!("resumed: {count}")]),
                Err(error) => Err(failed(format!(
                    "some actors may still be paused: {error}; fix that, and repeat this command"
                ))),
            },
            ["connect", peer] => done(self.connect(peer).await),
            ["forget", names @ ..] | ["node", "forget", names @ ..] if !names.is_empty() => {
                forgotten(names, self.forget(names).await)
            }
            ["accept_loss"] => done(self.accept_loss().await),
            ["wait_safe"] => done(self.wait_safe(SAFE_MAX).await),
            // Shells ask this after `wait_safe`, whose output scripts compare with `ok`.
            ["stop_warning"] => Ok(Vec::from_iter(self.stop_warning())),
            ["node", "ok-to-stop", arguments @ ..] => self.ok_to_stop_command(arguments).await,
            ["rebalance"] => {
                let rebalanced = Box::pin(self.rebalance()).await.map_err(failed)?;
                Ok(vec![format!("moved: {}", rebalanced.moved)])
            }
            ["stop_all"] => match self.stop_all().await {
                Err(error @ DiskError::NoDisk(_)) => Err(failed(format!(
                    "{error}; no node has stopped; SIGTERM stops a node without a disk"
                ))),
                stopped => done(stopped),
            },
            ["leave"] => {
                self.check_leave().map_err(failed)?;
                done(self.leave_for_good().await)
            }
            ["leave", "--force"] => done(self.leave_for_good().await),
            [name, ..] => {
                let is_it = |(usage, _): &&(&str, &str)| usage.split(' ').next() == Some(name);
                Err(match COMMANDS.iter().find(is_it) {
                    // Shells match the text `no command is 'node'`, and then retry with the
                    // one-word name.
                    Some((usage, _)) if *name != "node" => failed(format!("usage: {usage}")),
                    _ => failed(format!("{NO_COMMAND} '{name}': 'help' lists all")),
                })
            }
        }
    }

    async fn ok_to_stop_command(&self, arguments: &[&str]) -> Answer {
        let mut words = Vec::from_iter(arguments.iter().flat_map(|word| word.split('=')));
        let allows_unreadable = words
            .extract_if(.., |word| *word == "--allow-unreadable")
            .count()
            > 0;
        let (nodes, wait) = match &words[..] {
            [nodes @ .., "--wait", wait] | ["--wait", wait, nodes @ ..] => (nodes, *wait),
            nodes => (nodes, "0"),
        };
        let node = match nodes {
            [] => self.name().as_str(),
            [node] if !node.starts_with("--") => node,
            _ => {
                return Err(failed(
                    "usage: node ok-to-stop [NODE] [--wait DURATION] [--allow-unreadable]",
                ));
            }
        };
        let wait = parse_duration(wait, Duration::from_secs(1)).map_err(failed)?;
        done(match self.ok_to_stop(node, wait).await {
            Err(StopCheckError::Unreadable { .. }) if allows_unreadable => Ok(()),
            checked => checked,
        })
    }

    /// Begins an erasure, or with `--status` reports the last one.
    async fn erase(&self, options: &[&str]) -> Answer {
        let mut others = options.to_vec();
        others.retain(|option| *option != "--wait");
        match others[..] {
            [] => erasure::begin(&self.shared, false).await?,
            ["--delete-old"] => erasure::begin(&self.shared, true).await?,
            ["--status"] => {}
            _ => return Err("usage: erase [--wait] [--delete-old | --status]".to_owned()),
        }
        if options.contains(&"--wait") {
            self.shared.erasure.ended().await;
        } else if others != ["--status"] {
            let _ = timeout(ERASE_WAIT, self.shared.erasure.ended()).await;
        }
        erasure::status(&self.shared).await
    }

    /// The lines of `counters` about this node's memory and load.
    fn capacity_counters(&self) -> impl Iterator<Item = String> {
        let vitals = self.vitals();
        let counters = [
            ("memory_used", Some(vitals.memory_used)),
            ("memory_max", vitals.memory_max),
            ("memory_after_failover", Some(vitals.memory_after_failover)),
            ("writes_refused", Some(vitals.writes_refused)),
            ("busy", Some(vitals.busy)),
            ("moves", Some(vitals.moves)),
        ];
        let line = |(name, count): (&str, Option<u64>)| Some(format!("{name}: {}", count?));
        counters.into_iter().filter_map(line)
    }

    /// The lines of `counters` about this node's disk, if it has one.
    fn disk_counters(&self) -> Vec<String> {
        let own = self.own_disk();
        let Some((behind, bytes)) = own.and_then(|disk| disk.behind.zip(disk.bytes)) else {
            return Vec::new();
        };
        vec![
            format!("disk_behind_ms: {}", behind.as_millis()),
            format!("disk_bytes: {bytes}"),
        ]
    }

    /// The `ActorKind` of an actor type that some member hosts.
    fn kind(&self, actor_type: &str) -> Result<ActorKind, String> {
        let hosts = self.view().hosts;
        if hosts.contains_key(actor_type) {
            return Ok(ActorKind::of(actor_type));
        }
        let names: Vec<&str> = hosts.keys().map(String::as_str).collect();
        let names = names.join(", ");
        Err(failed(format!(
            "no actor type '{actor_type}'; there are: {names}"
        )))
    }
}

/// Splits a line into words. A key or a name with spaces is in double quotes.
fn words(line: &str) -> Vec<&str> {
    // A search for spaces in the megabytes of an import would take longer than their decoding.
    if let Some((export::REQUEST_PREFIX, request)) = line.split_once(' ') {
        return vec![export::REQUEST_PREFIX, request.trim()];
    }
    let (mut words, mut rest) = (Vec::new(), line.trim());
    while !rest.is_empty() {
        let quoted = rest.strip_prefix('"').and_then(|inner| {
            let last = inner.strip_suffix('"').map(|it| (it, ""));
            let first = inner.split_once("\" ");
            // Only these have words after their key. Another command's key may have quotes in it.
            match words.first() {
                Some(&("discard" | "dead-letter")) => first.or(last),
                _ => last,
            }
        });
        let quoted = quoted.filter(|(word, _)| word.contains(char::is_whitespace));
        let plain = || rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        let (word, after) = quoted.unwrap_or_else(plain);
        words.push(word);
        rest = after.trim_start();
    }
    words
}

/// The answer to `forget`. The command has also worked if only other nodes are still awaited.
fn forgotten(names: &[&str], result: Result<(), Failure>) -> Answer {
    let is_named = |node: &NodeName| {
        names
            .iter()
            .any(|name| node.is_called(name) || node.short() == *name)
    };
    match result {
        Err(Failure::Waits(awaited)) if !awaited.is_empty() && !awaited.iter().any(is_named) => {
            Ok(vec![
                "ok".to_owned(),
                format!("still {}", waits_for(&awaited)),
            ])
        }
        result => done(result),
    }
}

fn lines(answer: &impl Display) -> Answer {
    Ok(answer.to_string().lines().map(str::to_owned).collect())
}

fn done<E: Display>(result: Result<(), E>) -> Answer {
    result.map(|()| vec!["ok".to_owned()]).map_err(failed)
}

fn failed(reason: impl Display) -> String {
    format!("error: {reason}")
}

#[cfg(test)]
mod tests {
    use super::words;

    #[test]
    fn a_key_with_spaces_stands_in_quotes_and_any_other_key_as_it_is() {
        assert_eq!(
            words(r#"timers hall "the  opera" "#),
            ["timers", "hall", "the  opera"]
        );
        assert_eq!(
            words(r#" timers  hall "opera""#),
            ["timers", "hall", r#""opera""#]
        );
        assert_eq!(words(r#"delete hall "a "b" c""#)[2], r#"a "b" c"#);
        assert_eq!(
            words(r#"discard hall "the opera" job "a b""#),
            ["discard", "hall", "the opera", "job", "a b"]
        );
    }
}
