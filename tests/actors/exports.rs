//! Exports, and the requests that a shell makes for an export or an import.

use statekeeper::Node;
use statekeeper::admin::Question;
use statekeeper::admin::requests::transfer::{ExportCursor, TransferReply, TransferRequest};

use super::Res;

/// The lines of an export.
pub(crate) async fn export(node: &Node) -> Res<String> {
    let mut lines = Vec::new();
    node.export(&mut lines).await?;
    Ok(String::from_utf8(lines)?)
}

/// Executes a line of the admin shell.
pub(crate) async fn command(node: &Node, line: &str) -> Result<Vec<String>, String> {
    let (line, person) = (line.to_owned(), false);
    node.reply(Question::Run { line, person }).await
}

pub(crate) async fn ask(node: &Node, request: &TransferRequest) -> Result<TransferReply, String> {
    node.transfer(request.clone()).await
}

/// Asks for one page, as a shell does.
pub(crate) async fn page(
    node: &Node,
    from: Option<ExportCursor>,
) -> Result<Option<ExportCursor>, String> {
    match ask(node, &TransferRequest::export(from)).await? {
        TransferReply::Exported { next, .. } => Ok(next),
        other => Err(format!("{other:?}")),
    }
}

/// Asks for all pages from this one on.
pub(crate) async fn pages(node: &Node, mut from: Option<ExportCursor>) -> Result<(), String> {
    while let Some(next) = page(node, from).await? {
        from = Some(next);
    }
    Ok(())
}
