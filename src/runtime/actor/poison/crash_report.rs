//! The crash report for a quarantined poison message, a call that crashed its nodes. The rule is in
//! `protocol/src/attempts.rs`.

use crate::call::Operation;
use crate::encoding;
use crate::error::Crash;
use crate::log::{one_line, warn};
use crate::protocol::types::NodeName;

/// Logs the report. The line is not rate-limited, since few calls crash their nodes.
pub(super) fn log(node: &NodeName, crash: &Crash) {
    let key = one_line(&crash.logged_key());
    let text = one_line(&crash.to_string());
    warn!(target: "statekeeper::crash", %node, %key, "{text}");
}

/// The reason of the report, if all its nodes died while they held the request `asked`.
pub(super) fn reason(asked: &[u8]) -> String {
    let call = match Operation::read(asked) {
        Some(Operation::Sends) => "the call of a send".to_owned(),
        Some(Operation::Job(_)) => "the call of a job".to_owned(),
        Some(Operation::Call { call, .. }) => match encoding::variant_name(call) {
            Some(name) => format!("the call '{name}'"),
            None => "this call".to_owned(),
        },
        Some(Operation::Timer) => "the call of its timer".to_owned(),
        Some(
            Operation::Delete
            | Operation::Timers
            | Operation::LaterReplies(_)
            | Operation::State
            | Operation::Import { .. }
            | Operation::Maintenance(_)
            | Operation::DeadlockProbe
            | Operation::History(_)
            | Operation::Version,
        )
        | None => "this request".to_owned(),
    };
    format!("each of these processes ended while it had {call}; no other node gets it")
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::call;
    use crate::protocol::shard::requests;

    #[test]
    fn the_report_names_the_call_but_not_its_contents() {
        #[derive(Serialize, Deserialize)]
        enum Call {
            Stop,
            Pay(u64),
            Say { what: String },
            AVariantWhoseNameIsLongerThanOthers(u64),
        }
        #[derive(Serialize, Deserialize)]
        struct Add(u64);

        let reason = |request: crate::protocol::engine::Request| {
            let text = reason(request.call());
            let reason = text.strip_prefix("each of these processes ended while it had ");
            let reason = reason.and_then(|text| text.strip_suffix("; no other node gets it"));
            reason.expect("it begins and ends so").to_owned()
        };
        let call = |call: Call| reason(call::sample_request(None, &[3], None, &call));
        assert_eq!(call(Call::Stop), "the call 'Stop'");
        assert_eq!(call(Call::Pay(5)), "the call 'Pay'");
        assert_eq!(
            call(Call::Say {
                what: "secret".to_owned(),
            }),
            "the call 'Say'"
        );
        let long = call(Call::AVariantWhoseNameIsLongerThanOthers(5));
        assert_eq!(long, "the call 'AVariantWhoseNameIsLongerThanOthers'");
        let add = call::sample_request(None, &[], None, &Add(5));
        assert_eq!(reason(add), "this call");
        assert_eq!(reason(requests::timer(5, 0)), "the call of its timer");
        assert_eq!(reason(call::delete()), "this request");
    }
}
