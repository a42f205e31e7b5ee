//! The requests and the replies in the form of 0.2.19, for as long as that release is a peer.
//!
//! There each request is a [`Question`], and each reply an [`Answer`]. Queries, transfers and
//! erasures are Base64 within them. This is the only file that reads the text of a reply: that of
//! 0.2.19 no longer changes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::commands::Command;
use super::commands::cluster::ClusterCommand;
use super::commands::node::NodeCommand;
use super::commands::reply::CommandReply;
use super::error::AdminError;
use super::question::{Answer, Question};
use super::requests::peers::NodeQuery;
use super::requests::transfer::TransferRequest;
use super::requests::{AdminReply, AdminRequest, AdminResponse, NodeStatus};
use super::socket::protocol::NOT_UNDERSTOOD;
use super::text::FOR_THE_SHELL;
use crate::protocol::codec;
use crate::untyped::packed;
use crate::{encoding, saved};

const VITALS: &str = "statekeeper:vitals";
const QUERY: &str = "statekeeper:inspect";
const ERASURE: &str = "statekeeper:erasure";
pub(crate) const TRANSFER: &str = "statekeeper:transfer";

/// The error for Base64 that cannot be read.
pub(crate) const UNREADABLE: &str =
    "node and shell do not understand each other; run the same release on both sides";

/// Whether this is how such a node refuses a typed request. It has then done nothing.
pub(super) fn is_refusal(answer: &Answer) -> bool {
    answer.as_ref().is_err_and(|error| error == NOT_UNDERSTOOD)
}

/// A request, for such a node.
pub(super) fn question(request: &AdminRequest) -> Question {
    let mut person = false;
    let line = match request {
        AdminRequest::Command(invocation) => {
            person = invocation.is_interactive;
            match invocation.command {
                // 0.2.19 has no `--force`, and leaves `node leave` to its own shell.
                Some(Command::Node(NodeCommand::Leave { .. })) => "leave".to_owned(),
                // The `forget` of 0.2.19 always accepts the loss.
                Some(Command::Node(NodeCommand::Forget { .. })) => {
                    invocation.line.replace(" --accept-loss", "")
                }
                _ => invocation.line.clone(),
            }
        }
        AdminRequest::Complete(line) => return Question::Complete { line: line.clone() },
        AdminRequest::Status => "view".to_owned(),
        AdminRequest::Query(NodeQuery::Vitals) => VITALS.to_owned(),
        AdminRequest::Query(query) => {
            let bytes = packed(query).expect("a query is serializable");
            format!("{QUERY} {}", BASE64_STANDARD.encode(bytes))
        }
        AdminRequest::Transfer(request) => format!("{TRANSFER} {}", encode(request)),
        AdminRequest::Erasure(request) => format!("{ERASURE} {}", encode(request)),
    };
    Question::Run { line, person }
}

/// The meaning of its answer to that request.
pub(super) fn response(request: &AdminRequest, answer: Answer) -> AdminResponse {
    let lines = match answer {
        Ok(lines) => lines,
        Err(error) if error == FOR_THE_SHELL => {
            return Ok(AdminReply::Command(CommandReply::ForShell));
        }
        Err(error) => return Err(AdminError::Verbatim(error)),
    };
    Ok(match request {
        AdminRequest::Command(invocation) => AdminReply::Command(match invocation.command {
            Some(Command::Node(NodeCommand::Leave { .. })) => CommandReply::Left,
            Some(Command::Cluster(ClusterCommand::Status(_))) if shows_outage(&lines) => {
                return Err(AdminError::Verbatim(lines.join("\n")));
            }
            _ => CommandReply::Lines(lines),
        }),
        AdminRequest::Complete(_) => AdminReply::Complete(lines),
        AdminRequest::Status => {
            AdminReply::Status(status(&lines).ok_or("it does not tell its state")?)
        }
        AdminRequest::Query(_) => AdminReply::Query(bytes_of(&lines.concat()).into()),
        AdminRequest::Transfer(_) => AdminReply::Transfer(decode(&bytes_of(&lines.concat()))?),
        AdminRequest::Erasure(_) => AdminReply::Erasure(lines),
    })
}

/// The request of such a node or tool. None for the line of a shell.
pub(super) fn request(question: &Question) -> Option<Result<AdminRequest, AdminError>> {
    let Question::Run { line, .. } = question else {
        return None;
    };
    let (name, word) = line.split_once(' ').unwrap_or((line, ""));
    let request = match name {
        VITALS => Ok(AdminRequest::Query(NodeQuery::Vitals)),
        QUERY => encoding::read(&bytes_of(word)).map(AdminRequest::Query),
        TRANSFER => transfer_request(bytes_of(word)).map(AdminRequest::Transfer),
        ERASURE => decode(&bytes_of(word)).map(AdminRequest::Erasure),
        _ => return None,
    };
    Some(request.map_err(AdminError::Reason))
}

/// The answer to such a request.
pub(super) fn answer(response: AdminResponse) -> Answer {
    match response.map_err(|error| error.to_string())? {
        AdminReply::Query(bytes) => Ok(vec![BASE64_STANDARD.encode(&*bytes)]),
        AdminReply::Transfer(reply) => Ok(vec![encode(&reply)]),
        AdminReply::Erasure(lines) => Ok(lines),
        AdminReply::Command(_) | AdminReply::Complete(_) | AdminReply::Status(_) => {
            Err(UNREADABLE.to_owned())
        }
    }
}

/// Such a tool also sends an import in the positions that are retired now.
pub(crate) fn transfer_request(mut bytes: Vec<u8>) -> Result<TransferRequest, String> {
    const IMPORT: u8 = 1;
    if let Some(position @ (2 | 4 | 5 | 10)) = bytes.first_mut() {
        *position = IMPORT;
    }
    decode(&bytes)
}

/// Reads the lines of `view`.
fn status(lines: &[String]) -> Option<NodeStatus> {
    let cluster = lines.first()?.strip_prefix("cluster: ")?;
    let at = lines.iter().position(|line| line.starts_with("state: "))?;
    let state = lines[at].strip_prefix("state: ")?.split(',').next()?;
    let details = lines[at + 1..].to_vec();
    let has_possible_loss = details.iter().any(|line| line.starts_with("POSSIBLE LOSS"));
    Some(NodeStatus {
        cluster: u64::from_str_radix(cluster, 16).ok()?,
        serves: state == "serving" && (details.is_empty() || has_possible_loss),
        is_joining: state == "joining",
        has_lost_members: state == "suspended" || has_possible_loss,
        state: state.to_owned(),
        details,
    })
}

/// Whether the text or the JSON of `cluster status` says that no node serves.
fn shows_outage(lines: &[String]) -> bool {
    let first = lines.first().map_or("", String::as_str);
    let document = first.parse::<serde_json::Value>();
    first.starts_with("0 of ") || document.is_ok_and(|status| status["serving"] == 0)
}

fn encode(message: &impl Serialize) -> String {
    BASE64_STANDARD.encode(saved::serialize(message))
}

fn bytes_of(word: &str) -> Vec<u8> {
    BASE64_STANDARD.decode(word).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    codec::read(bytes).map_err(|_| UNREADABLE.to_owned())
}
