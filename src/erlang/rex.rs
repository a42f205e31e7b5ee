//! Emulates `rex`, the RPC server that every Erlang node has. `erl_call` and C nodes send it their
//! calls as plain messages, and monitor nothing. So they wait forever unless they get a reply.
//!
//! | request | sent by | reply |
//! | --- | --- | --- |
//! | `{call, M, F, Args, _}` | `erl_call`, `ei_rpc` | the result, or `{badrpc, Reason}` |
//! | `{block_call, M, F, Args, _}` | `rpc:block_call` | the same |
//! | `{cast, M, F, Args, _}` | `rpc:eval_everywhere` | none |
//! | any other | | `{badrpc, {'EXIT', {not_done, bad_call, Text}}}` |

use super::codec;
use super::exception::{Cause, Exception};
use super::term::Term;

/// The registered name, which also tags the reply to a plain message.
pub(super) const NAME: &str = "rex";

/// Parses a request into its module, function and arguments.
pub(super) fn parse(mut request: Term) -> Result<(Term, Term, Vec<Term>), Exception> {
    if let Term::Tuple(elements) = &mut request
        && let [label, module, function, Term::List(arguments), _leader] = &mut elements[..]
        && ["call", "block_call", "cast"]
            .iter()
            .any(|it| label.is_atom(it))
    {
        return Ok((module.clone(), function.clone(), std::mem::take(arguments)));
    }
    Err(Exception::bad_call(format_args!(
        "'rex' takes {{call, Module, Function, Arguments, GroupLeader}}, not {}",
        request.brief()
    )))
}

/// Builds the reply to a failed call, as `rpc:call` would return it. With `is_for_c`, the text of
/// the error is a string, since `erl_call` prints a binary as numbers.
pub(super) fn badrpc(exception: Exception, is_for_c: bool) -> Term {
    let reason = match exception.0 {
        Cause::Unknown => exception.into_reason(),
        Cause::Exit(_) | Cause::Undefined => {
            let mut reason = exception.into_reason();
            if let Term::Tuple(elements) = &mut reason
                && let [outcome, Term::Atom(_), text] = &mut elements[..]
                && ["not_done", "done", "unknown"]
                    .iter()
                    .any(|it| outcome.is_atom(it))
                && let Term::Binary(bytes) = text
                && let Some(string) = codec::string(bytes).filter(|_| is_for_c)
            {
                *text = string;
            }
            Term::tuple([Term::atom("EXIT"), reason])
        }
    };
    Term::tuple([Term::atom("badrpc"), reason])
}
