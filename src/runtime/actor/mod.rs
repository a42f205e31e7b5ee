//! One actor: a key of a [`GenServer`](crate::GenServer), its in-memory state, and how it handles
//! one request at a time. If a request changes the state, the actor's shard replicates the state
//! before the client gets the reply.
//!
//! A panic ends the actor. The crash report is an outcome like a reply, the in-memory state is
//! dropped, and the supervisor restarts the actor from the last backup.
//!
//! | file | job |
//! | --- | --- |
//! | `slot/` | schedules the actor, and ties it to its ractor actor |
//! | `active.rs` | deduplicates a request, and dispatches it |
//! | `live.rs` | the actor's backup and state, and the requests that need no handler |
//! | `handler.rs` | runs the handler of a call |
//! | `commit.rs` | commits the result of a request |
//! | `activation.rs` | what the actor shares with its shard and its clients |
//! | `hosted.rs` | a registered actor type, type-erased |
//! | `hosting.rs` | what the actors of a type share: its type-erased handlers, and the checks of its states |
//! | `contain.rs` | isolates user code that panics |
//! | `costs.rs` | times the handlers, and finds the methods that compute |
//! | `usage.rs` | counts the handlers of an activation, for the metrics and `actor top` |
//! | `compute.rs` | runs those methods off the runtime's workers |
//! | `suspensions.rs` | the handlers that are suspended, and since when |
//! | `done.rs` | the result of a request before its commit |
//! | `admission.rs` | checks that there is memory for a write |
//! | `ids.rs`, `fingerprints.rs` | screen a request by its id, and by its method and arguments |
//! | `import.rs` | applies an imported state |
//! | `unreadable.rs` | finds and records what this release cannot read |
//! | `unknown_fields.rs` | keeps the fields that it does not know through a handler's changes |
//! | `records.rs` | reads the values of a record without an actor |
//! | `unhosted.rs` | stands in for an actor type that no member hosts |
//! | `maintenance.rs` | deletes an actor, discards what is unreadable, and stores a migrated state |
//! | `sends.rs` | handles the sends that arrive, and answers the courier |
//! | `timers.rs` | fires a due timer |
//! | `jobs.rs` | answers the tasks of the actor's jobs |
//! | `later_replies.rs` | checks a deferred reply, and answers the nodes that wait for one |
//! | `dead_letters.rs` | logs, describes, retries and discards the work that has failed |
//! | `history.rs` | prepares the changes of the history, and answers its readers |
//! | `tables.rs` | prepares the changes of the tables, and rewrites or discards one |
//! | `poison/` | runs a possible poison message as an attempt, or quarantines it |
//! | `failures.rs` | counts and logs the errors and the panics of handlers |
//! | `crashes.rs` | reports a panic, and writes crash files |

pub(crate) mod activation;
pub(crate) mod active;
mod admission;
mod commit;
pub(crate) mod compute;
pub(crate) mod contain;
mod costs;
mod crashes;
pub(crate) mod dead_letters;
mod done;
mod failures;
mod fingerprints;
mod handler;
mod history;
pub(crate) mod hosted;
pub(crate) mod hosting;
mod ids;
mod import;
mod jobs;
mod later_replies;
mod live;
mod maintenance;
pub(crate) mod poison;
pub(crate) mod records;
mod sends;
mod slot;
pub(crate) mod suspensions;
mod tables;
mod timers;
pub(crate) mod unhosted;
mod unknown_fields;
mod unreadable;
pub(crate) mod usage;

#[cfg(test)]
mod tests;
