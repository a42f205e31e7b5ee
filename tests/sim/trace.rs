//! The human-readable trace of a run: one line for each event, with its time and node.

use statekeeper::protocol::engine::{Answer, Msg, Ran, Request};
use statekeeper::protocol::part::Input;

use super::calls::{Asked, Call, Counted, Extra, Reply};

/// Describes an input of a shard. None if it is not worth a line.
pub fn input(input: &Input) -> Option<String> {
    Some(match input {
        Input::Move { .. } | Input::Room(_) | Input::DropSurplus => format!("{input:?}"),
        Input::Tick { .. } | Input::Refuse => return None,
        Input::Call {
            token,
            key,
            request,
            ..
        } => format!("client {token} asks {key:?}: {}", asked(request)),
        Input::Ran {
            key,
            gen_,
            ran,
            direct,
        } => match direct {
            None => format!("actor {key:?} of {gen_} {}", came(ran)),
            Some((token, request)) => format!(
                "client {token} asked actor {key:?} of {gen_}: {} and {}",
                asked(request),
                came(ran)
            ),
        },
        Input::Casts { key, ver, .. } => format!("actor {key:?} casts after version {ver}"),
        Input::LastWords { key, .. } => format!("actor {key:?} hands over its final snapshot"),
        Input::Passivate { key, .. } => format!("actor {key:?} may be passivated"),
        Input::Install { view, .. } => format!("install {} of {}", view.epoch, view.cluster),
        Input::Reset { me, .. } => format!("go on as {me}"),
        Input::Restore(_) => "takes the records of its disk".to_owned(),
        Input::Locate { .. }
        | Input::Purged(_)
        | Input::List { .. }
        | Input::Cancel { .. }
        | Input::AnsweredEarly { .. }
        | Input::AwaitBackup { .. }
        | Input::Exited { .. }
        | Input::Restart { .. }
        | Input::Repair
        | Input::LinkUp
        | Input::LinkDown(_)
        | Input::NotSent(_)
        | Input::Synced(_)
        | Input::Leased
        | Input::Mute
        | Input::Quiesce => format!("{input:?}"),
    })
}

fn came(ran: &Ran) -> String {
    match ran {
        Ran::Done { reply, data } => {
            let backed_up = if data.is_some() { "" } else { ", no change" };
            format!("says {}{backed_up}", told(reply))
        }
        Ran::Read { reply, .. } => format!("says {}, no change", told(reply)),
        Ran::Unknown => "cannot tell".to_owned(),
    }
}

pub fn message(msg: &Msg) -> String {
    match msg {
        Msg::Grant { key, gen_, ver, .. } => format!("grant {key:?} of {gen_} version {ver}"),
        Msg::Put { key, gen_, ver, .. } => format!("put {key:?} of {gen_} version {ver}"),
        Msg::Hold { key, gen_, ver, .. } => format!("hold {key:?} of {gen_} version {ver}"),
        Msg::Forward {
            key,
            token,
            request,
        } => format!("forward {token} to {key:?}: {}", asked(request)),
        Msg::Reply { token, answer } => match answer {
            Answer::Reply(reply) => format!("reply to {token}: {}", told(reply)),
            Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::Unavailable
            | Answer::NotHosted
            | Answer::Elsewhere(_)
            | Answer::Quarantined(_)
            | Answer::Unknown => {
                format!("reply to {token}: {answer:?}")
            }
        },
        Msg::Claim { .. }
        | Msg::OwnerIs { .. }
        | Msg::PutAck { .. }
        | Msg::HoldAck { .. }
        | Msg::Done { .. }
        | Msg::Locate { .. }
        | Msg::Inquire { .. }
        | Msg::Report { .. }
        | Msg::Full { .. }
        | Msg::Unavailable { .. }
        | Msg::Reserve { .. }
        | Msg::Changed { .. }
        | Msg::ListKeys { .. }
        | Msg::Patch(_)
        | Msg::NotKnown(_)
        | Msg::Keys { .. }
        | Msg::Erase { .. }
        | Msg::Located { .. } => format!("{msg:?}"),
    }
}

fn asked(request: &Request) -> String {
    let Call {
        op,
        is_read,
        fails,
        extra,
        ..
    } = match Asked::of(request) {
        Asked::Call(call) => call,
        Asked::Timer => return "timer".to_owned(),
        Asked::Watch => return "watch".to_owned(),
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

fn told(reply: &[u8]) -> String {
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
