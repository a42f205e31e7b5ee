//! `docs/reference/limits.md` against the constants that enforce the limits. The page has the
//! limits that users commonly meet. Any other bound is explained at its constant.

use super::constants::value;
use super::{Facts, assert_same, plain, read, rows};

const PAGE: &str = "docs/reference/limits.md";

/// For each row: how it begins, a file below `src` or `crates`, and an expression over that file's
/// constants.
const LIMITS: &str = "
| row | file | expression |
| --- | --- | --- |
| Key length | protocol/src/types/key.rs | KEY_BYTES_MAX |
| Size of a serialized event | protocol/src/history/stored.rs | EVENT_BYTES_MAX |
| Size of a serialized state | protocol/src/blob.rs | VALUE_BYTES_MAX |
| Nesting of arrays | encoding/packed.rs | DEPTH_MAX |
| Mailbox | protocol/src/engine/calls/backpressure.rs | waiting_max / SHARDS / KEY_SHARE |
| Time for a call | config/mod.rs | call_timeout |
| Pending later replies | protocol/src/later_replies.rs | PENDING_REPLIES_MAX |
| Size of the later replies | protocol/src/later_replies.rs | GIVEN_BYTES_MAX |
| Named timers | protocol/src/shard/schedule.rs | TIMERS_MAX |
| Sends in an actor's outbox | protocol/src/sends/outbox.rs | OUTBOX_SENDS_MAX |
| Size of an outbox | protocol/src/sends/outbox.rs | OUTBOX_BYTES_MAX |
| Sends in an outbox for one | protocol/src/sends/outbox.rs | RECEIVER_SENDS_MAX |
| Size of the sends for one | protocol/src/sends/outbox.rs | RECEIVER_BYTES_MAX |
| Size of one send | protocol/src/sends/outbox.rs | RECEIVER_BYTES_MAX |
| Senders that one receiver | protocol/src/sends/screening.rs | HIGH_WATER_MARKS_MAX |
| Size of the result | protocol/src/sends/outbox.rs | RESULT_BYTES_MAX |
| Jobs of an actor | protocol/src/jobs.rs | JOBS_MAX |
| Size of their inputs | protocol/src/jobs.rs | JOB_BYTES_MAX |
| Size of their undelivered | protocol/src/blob.rs | VALUE_BYTES_MAX |
| Running jobs | runtime/jobs/permits.rs | RUNNING_MAX |
| Backoff between | protocol/src/jobs.rs | BACKOFF_MS_MAX |
| Time for running jobs | node/stop_schedule.rs | FINISH_GRACE |
| Size of the events of one call | gen_server/history/emit.rs | CALL_BYTES_MAX |
| Events and table edits | protocol/src/sends/outbox.rs | OUTBOX_BYTES_MAX |
| Size of a page that | protocol/src/blob.rs | VALUE_BYTES_MAX |
| Tables | gen_server/table/table_type.rs | TABLES_MAX |
| Size of a row, with | protocol/src/tables/stored.rs | ROW_BYTES_MAX |
| Size of the edits | gen_server/table/session.rs | CALL_BYTES_MAX |
| Size of the rows of an actor | call/tables.rs | TABLES_BYTES_MAX |
| Age of an id | protocol/src/dedup/client_id.rs | REMEMBERED_MS |
| Ids of one actor | protocol/src/dedup/old_ids.rs | REMEMBERED_IDS |
| Applied ids that | protocol/src/dedup/applied_ids.rs | APPLIED_IDS |
| Stored replies | protocol/src/dedup/mod.rs | DEDUP_WINDOW_LEN |
| Size of a small reply | protocol/src/dedup/old_replies.rs | OLD_REPLY_MAX |
| Time for Server::retry_for | gen_server/retry.rs | RETRIES_MAX |
| Queued requests | config/mod.rs | waiting_max |
| Queued bytes | config/mod.rs | waiting_bytes_max |
| Active actors | config/mod.rs | awake_max |
| Actors and replicas | config/mod.rs | actors_max |
| Memory that passivation | protocol/src/memory.rs | GROW |
| Size of the store (--disk-max) | storage/limit.rs | DEFAULT |
| Free space | storage/limit.rs | RESERVE_MAX |
| Crash files | crash_file.rs | FILES_MAX |
| Open files | app/process/limits.rs | FILES_MIN |
| Replicas of an actor | config/mod.rs | BACKUPS_MAX |
| Members | protocol/src/membership/validate.rs | VIEW_MAX |
| Length of a secret | net/auth/cookie.rs | SECRET_MIN |
| Request body | http/body.rs | BODY_MAX |
| Concurrent requests | http/shares.rs | REQUESTS_MIN |
| Concurrent streams | http/shares.rs | STREAMS_MIN |
| Events in a page | http/events.rs | EVENTS_MAX |
| Subscriptions of one client | http/typed/subscriptions.rs | SUBSCRIPTIONS_MAX |
| Concurrent lists | http/actors.rs | LISTS_MAX |
| Keys in a page | http/actors.rs | PAGE_MAX |
| Length of an Idempotency-Key | http/idempotency.rs | ID_MAX |
| Time for an authorization | http/typed/respond.rs | AUTHORIZATION_MAX |
| Duration of a stream | http/typed/access.rs | STREAM_TIME |
| Length of a token | http/token.rs | CHARS_MIN |
| Connections | app/http_server/mod.rs | CONNECTIONS_MIN |
| Request head | app/http_server/connection.rs | HEAD_MAX |
| Time until the next request | app/http_server/connection.rs | HEAD_TIME_MAX |
| Time in which a client | app/http_server/connection.rs | STALL_MAX |
| Size of a request | erlang/session.rs | FRAME_MAX |
| Pending requests of one peer | erlang/session.rs | JOBS_MAX |
| Peers | erlang/listener.rs | PEERS_MAX |
";

/// The first quantity in a cell, with sizes in bytes and times in milliseconds.
fn quantity(cell: &str) -> Option<u64> {
    let cell = cell.replace(',', "");
    let mut words = cell.split(' ');
    let number: u64 = words.find_map(|word| word.parse().ok())?;
    let unit = match words.next() {
        Some("KiB") => 1 << 10,
        Some("MiB") => 1 << 20,
        Some("GiB") => 1 << 30,
        Some("s") => 1_000,
        Some("min") => 60_000,
        _ => 1,
    };
    Some(number * unit)
}

#[test]
fn each_limit_has_the_value_of_its_constant() {
    let limits = rows(LIMITS);
    let code = limits.iter();
    let code = code.map(|it| (it[0].clone(), value(&it[1], &it[2]).to_string()));
    let mut table = Facts::new();
    for row in rows(&read(PAGE)) {
        let name = plain(&row[0]);
        let limit = limits.iter().find(|it| name.starts_with(&it[0]));
        let limit = limit.unwrap_or_else(|| panic!("add the row '{name}' of {PAGE} to LIMITS"));
        let has = quantity(&row[1]).map_or(row[1].clone(), |it| it.to_string());
        let earlier = table.insert(limit[0].clone(), has);
        assert!(earlier.is_none(), "add the row '{name}' to LIMITS");
    }
    assert_same(PAGE, &table, &code.collect());
}
