//! The commands that show the whole cluster, as text for people or as one JSON document.
//! [`Node::inspect`] collects the data. Each view names the nodes that did not answer.
//!
//! | file | job |
//! | --- | --- |
//! | `status.rs` | `cluster status` |
//! | `actor.rs` | `actor show` |
//! | `columns.rs` | the columns of each list |
//! | `format.rs` | chooses between text and JSON |
//! | `table.rs` | aligns tables |
//! | `units.rs` | gives figures their units |

pub(super) mod actor;
mod columns;
mod format;
mod status;
pub(crate) mod table;
pub(crate) mod units;

use crate::Node;
use crate::admin::Answer;
use serde_json::json;

pub(crate) use self::format::ViewFormat;
pub(super) use self::status::shows_outage;
use crate::app::language::builtin::ID;
use crate::app::language::command::ShellCommand;
use crate::app::language::render;
use crate::node::dead_letters::DeadLetterFilter;

/// The length of `actor top` without `--limit`.
const TOP_LIMIT: usize = 10;

/// Executes a view of the cluster. None if the command is another one.
pub(super) async fn execute(node: &Node, command: &ShellCommand) -> Option<Answer> {
    let cluster = node.inspect();
    let format = ViewFormat::of(command);
    let lines = match command.dispatch_name {
        "cluster status" => format.render(&cluster.status().await, status::text),
        "alarm list" => format.list_with_nodes(&cluster.alarms().await, columns::ALARMS),
        "job list" => format.list_with_nodes(&cluster.jobs().await, columns::JOBS),
        "send list" => format.list_with_nodes(&cluster.sends().await, columns::SENDS),
        "handler list" => format.list_with_nodes(&cluster.slow_handlers().await, columns::HANDLERS),
        "unreadable list" => {
            format.list_with_nodes(&cluster.unreadable().await, columns::UNREADABLE)
        }
        "dead-letter list" => {
            let filter = DeadLetterFilter {
                actor_type: command.arguments().first().copied(),
                key: command.option("--key"),
                method: command.option("--method"),
                id: command.option(ID),
            };
            match node.list_dead_letters(filter).await {
                Ok(letters) => format.list(&letters, columns::DEAD_LETTERS),
                Err(error) => return Some(Err(render::call_error(&error))),
            }
        }
        "type list" => format.list(&cluster.types().await, columns::TYPES),
        "method list" => {
            let mut methods = cluster.methods().await;
            if let [name] = command.arguments()[..] {
                methods.items.retain(|method| method.actor_type == name);
                let hosts = node.view().hosts;
                if methods.items.is_empty() && !hosts.contains_key(name) {
                    let known = hosts.keys().map(String::as_str);
                    return Some(Err(render::unknown_type(name, known)));
                }
            }
            format.list(&methods, columns::METHODS)
        }
        "top" => {
            let order = command.option("--by").and_then(|name| name.parse().ok());
            let limit = command.option("--limit");
            let limit = limit.map_or(TOP_LIMIT, |limit| limit.parse().unwrap_or(usize::MAX));
            let top = cluster.top(order.unwrap_or_default(), limit).await;
            format.list(&top, columns::TOP)
        }
        "versions" if format == ViewFormat::Json => return Some(versions(node).await),
        _ => return None,
    };
    Some(Ok(lines))
}

/// The document of `type versions --json`. The library prints the text.
async fn versions(node: &Node) -> Answer {
    let counted = node.version_counts().await;
    let (counts, damaged) = counted.map_err(|why| render::error(&why))?;
    let item =
        |((name, version), count)| json!({"actor_type": name, "version": version, "count": count});
    let items = Vec::from_iter(counts.into_iter().map(item));
    let listing = json!({"items": items, "omitted": 0, "unanswered": [], "damaged": damaged});
    Ok(vec![render::json(&listing)])
}
