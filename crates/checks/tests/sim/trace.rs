//! The human-readable trace of a run: one line for each event, with its time and node.

use statekeeper_protocol::engine::{CallAnswer, Msg, Ran, Request};
use statekeeper_protocol::shard::Input;

use super::calls::{Call, Counted, Extra, Reply, RequestKind};
use super::workflows::messages::{Failure, Operation};

/// Describes an input of a shard. None if it is not worth a line. `has_workflows` says how
/// requests and replies are serialized.
pub fn input(input: &Input, has_workflows: bool) -> Option<String> {
    let describe_request = |request| describe_request(request, has_workflows);
    let describe_outcome = |ran| describe_outcome(ran, has_workflows);
    Some(match input {
        Input::Move { .. } | Input::Headroom(_) | Input::DropSurplus | Input::Refresh(_) => {
            format!("{input:?}")
        }
        Input::Tick { .. } | Input::Refuse | Input::FailedDisks(_) => return None,
        Input::Call {
            token,
            key,
            request,
            ..
        } => format!("client {token} asks {key:?}: {}", describe_request(request)),
        Input::Ran {
            key,
            gen_,
            ran,
            direct,
        } => match direct {
            None => format!("actor {key:?} of {gen_} {}", describe_outcome(ran)),
            Some((token, request)) => format!(
                "client {token} asked actor {key:?} of {gen_}: {} and {}",
                describe_request(request),
                describe_outcome(ran)
            ),
        },
        Input::Announce { key, .. } => format!("actor {key:?} announces an attempt"),
        Input::Casts { key, ver, .. } => format!("actor {key:?} casts after version {ver}"),
        Input::FinalSnapshot { key, .. } => format!("actor {key:?} hands over its final snapshot"),
        Input::Passivate { key, .. } => format!("actor {key:?} may be passivated"),
        Input::Install { view, .. } => format!("install {} of {}", view.epoch, view.cluster),
        Input::Reset { me, .. } => format!("go on as {me}"),
        Input::Restore(_) => "takes the records of its disk".to_owned(),
        Input::Cache(_) => "takes the records of its previous store".to_owned(),
        Input::Loaded(it) => format!(
            "load of {:?} from file {}: {}",
            it.0,
            it.1.file,
            it.2.is_some()
        ),
        Input::LoadDeferred(load) => format!("load of {:?} is deferred", load.0),
        Input::Offloaded(all) => format!(
            "offloaded {:?}",
            Vec::from_iter(all.iter().map(|it| &it.key))
        ),
        Input::AwaitCache
        | Input::Locate { .. }
        | Input::Recorded(_)
        | Input::Purged(_)
        | Input::Written(_)
        | Input::List { .. }
        | Input::Cancel { .. }
        | Input::AnsweredEarly { .. }
        | Input::Mailbox { .. }
        | Input::AwaitBackup { .. }
        | Input::Exited { .. }
        | Input::Restart { .. }
        | Input::Repair
        | Input::LinkUp
        | Input::LinkDown(_)
        | Input::NotSent(_)
        | Input::Synced(_)
        | Input::Leased
        | Input::StopTimers
        | Input::Quiesce => format!("{input:?}"),
    })
}

fn describe_outcome(ran: &Ran, has_workflows: bool) -> String {
    let describe_reply = |reply| describe_reply(reply, has_workflows);
    match ran {
        Ran::Done { reply, data } => {
            let backed_up = if data.is_some() { "" } else { ", no change" };
            format!("says {}{backed_up}", describe_reply(reply))
        }
        Ran::Unchanged { reply, .. } => format!("says {}, no change", describe_reply(reply)),
        Ran::Unknown => "cannot tell".to_owned(),
    }
}

pub fn message(msg: &Msg, has_workflows: bool) -> String {
    let describe_request = |request| describe_request(request, has_workflows);
    let describe_reply = |reply| describe_reply(reply, has_workflows);
    match msg {
        Msg::Grant { key, gen_, ver, .. } => format!("grant {key:?} of {gen_} version {ver}"),
        Msg::Put { key, gen_, ver, .. } => format!("put {key:?} of {gen_} version {ver}"),
        Msg::Hold { key, gen_, ver, .. } => format!("hold {key:?} of {gen_} version {ver}"),
        Msg::Fetched(version, data) => format!("fetched {version:?}: {}", data.is_some()),
        Msg::Forward {
            key,
            token,
            request,
        } => format!("forward {token} to {key:?}: {}", describe_request(request)),
        Msg::Reply { token, answer } => match answer {
            CallAnswer::Reply(reply) => format!("reply to {token}: {}", describe_reply(reply)),
            CallAnswer::Overloaded
            | CallAnswer::Leaving
            | CallAnswer::NotServing
            | CallAnswer::DiskFailed
            | CallAnswer::Refused
            | CallAnswer::Full
            | CallAnswer::Unavailable
            | CallAnswer::NotHosted
            | CallAnswer::Elsewhere(_)
            | CallAnswer::Quarantined(_)
            | CallAnswer::Unknown => {
                format!("reply to {token}: {answer:?}")
            }
        },
        Msg::Claim { .. }
        | Msg::OwnerIs { .. }
        | Msg::PutAck { .. }
        | Msg::HoldAck { .. }
        | Msg::Done { .. }
        | Msg::ResidentDone
        | Msg::Locate { .. }
        | Msg::RecoverKey { .. }
        | Msg::Report { .. }
        | Msg::Full { .. }
        | Msg::Overloaded { .. }
        | Msg::Unavailable { .. }
        | Msg::Reserve { .. }
        | Msg::Offer { .. }
        | Msg::Want { .. }
        | Msg::Sync(_)
        | Msg::Synced(_)
        | Msg::SyncValue(_)
        | Msg::HasValue(_)
        | Msg::Fetch(_)
        | Msg::Reread(..)
        | Msg::RereadFailed(..)
        | Msg::Delegate(_)
        | Msg::KeeperReply { .. }
        | Msg::CachedReply { .. }
        | Msg::AskOpenIds
        | Msg::OpenIds(_)
        | Msg::Changed { .. }
        | Msg::ListKeys { .. }
        | Msg::Patch(_)
        | Msg::NotKnown(_)
        | Msg::Keys { .. }
        | Msg::Erase { .. }
        | Msg::Located { .. } => format!("{msg:?}"),
    }
}

fn describe_request(request: &Request, has_workflows: bool) -> String {
    if has_workflows {
        let again = if request.again { " again" } else { "" };
        return format!("{:?}{again}", Operation::of(request));
    }
    let Call {
        op,
        is_read,
        fails,
        extra,
        ..
    } = match RequestKind::of(request) {
        RequestKind::Call(call) => call,
        RequestKind::Timer => return "timer".to_owned(),
        RequestKind::Watch => return "watch".to_owned(),
    };
    let what = match (is_read, fails) {
        (_, true) => "fail",
        (true, false) => "read",
        (false, false) => "write",
    };
    let (again, id) = (
        if request.again { " again" } else { "" },
        if request.id.is_some() || request.once {
            ""
        } else {
            " without an id"
        },
    );
    match extra {
        Extra::None => format!("{what} {op}{again}{id}"),
        _ => format!("{what} {op}{again}{id}, {extra:?}"),
    }
}

fn describe_reply(reply: &[u8], has_workflows: bool) -> String {
    if has_workflows {
        return Failure::of(reply).map_or_else(
            || format!("{:?}", &reply[..reply.len().min(8)]),
            |it| format!("{it:?}"),
        );
    }
    let Counted {
        op,
        is_read,
        count,
        failed,
        ..
    } = match Reply::read(reply) {
        Reply::Counted(counted) => counted,
        other => return format!("{other:?}"),
    };
    if failed {
        format!("{op} fails, and sees {count}")
    } else if is_read {
        format!("read {op} sees {count}")
    } else {
        format!("write {op} is number {count}")
    }
}
