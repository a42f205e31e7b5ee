//! The subcommand `status`: whether the nodes of this machine serve.

use std::process::ExitCode;

use futures_util::future::join_all;
use serde_json::json;

use crate::app::options::Options;
use crate::app::subcommands::failed;
use crate::node::admin::Attached;
use crate::node::admin::finder::{local_nodes, status_of};
use crate::node::admin::text::output::print_result;

/// Reports whether the named node serves, or each one that runs on this machine.
pub(crate) async fn run(node: Option<&str>, is_json: bool, options: &Options) -> ExitCode {
    let data = options.node.data.as_deref();
    let found = match node {
        Some(name) => Attached::find(name, data)
            .await
            .map(|node| vec![node])
            .map_err(Into::into),
        None => local_nodes(data),
    };
    let nodes = match found {
        Ok(nodes) => nodes,
        Err(error) => return failed(error),
    };
    let mut lines = Vec::new();
    let mut items = Vec::new();
    let mut unanswered = Vec::new();
    let mut serve_all = true;
    for (node, status) in nodes
        .iter()
        .zip(join_all(nodes.iter().map(status_of)).await)
    {
        let node = node.name();
        serve_all &= status.as_ref().is_ok_and(|status| status.serves);
        match status {
            Ok(status) => {
                let details = status.details.join("; ");
                let separator = if details.is_empty() { "" } else { "; " };
                lines.push(format!("{node}: {}{separator}{details}", status.state));
                items.push(json!({"node": node, "status": status.state, "details": details}));
            }
            Err(reason) => {
                lines.push(format!("{node}: {reason}"));
                unanswered.push(json!({"node": node, "reason": reason.to_string()}));
            }
        }
    }
    if is_json {
        lines = vec![json!({"items": items, "omitted": 0, "unanswered": unanswered}).to_string()];
    }
    match print_result(&lines) {
        Ok(()) => ExitCode::from(u8::from(!serve_all)),
        Err(error) => failed(error),
    }
}
