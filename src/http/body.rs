//! Reads the JSON body of a request, within limits on its size, its time and its memory.

use std::borrow::Cow;
use std::time::Duration;

use crate::Node;
use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures_util::StreamExt;
use http_body::Body as _;
use rmpv::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::problem::Problem;
use crate::untyped::json;
use crate::util::text;

/// The size limit of a request body, in bytes.
const BODY_MAX: usize = 1 << 20;
/// The timeout for receiving a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(10);

/// A body takes this multiple of its size: as JSON, deserialized, and as a call.
const COPIES: usize = 3;
/// A text of at most this size reserves no memory, and neither do values that take no more than it.
/// The limit on concurrent requests bounds those.
const SMALL_BYTES: usize = 4 * 1024;
/// Each parsed value takes this much more, in a list that may have doubled its capacity.
const VALUE_BYTES: usize = 2 * size_of::<Value>();
/// The memory for bodies is divided into so many permits, since its size changes.
const PERMITS: usize = 4_096;
/// How long a body waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Reads the bodies of one HTTP API. A large one that does not fit into the memory budget waits for
/// earlier ones, in order.
pub(super) struct BodyReader {
    node: Node,
    for_text: Semaphore,
    /// The number of values is known only when a body has arrived. If it then waited for more of
    /// the memory that it holds, two bodies could wait for each other.
    for_values: Semaphore,
}

/// Holds the memory of a large body until it is dropped.
#[derive(Default)]
pub(super) struct BodyReservation<'a> {
    _of_text: Option<SemaphorePermit<'a>>,
    of_values: Option<SemaphorePermit<'a>>,
}

impl BodyReservation<'_> {
    /// Records that the parsed value is dropped, so that a slow call holds up no other body.
    pub(super) fn release_values(&mut self) {
        self.of_values = None;
    }
}

impl BodyReader {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            node: node.clone(),
            for_text: Semaphore::new(PERMITS),
            for_values: Semaphore::new(PERMITS),
        }
    }

    /// Reads and parses a body in the JSON of an export. The caller must keep the reservation for
    /// as long as the value.
    pub(super) async fn read(
        &self,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(Value, BodyReservation<'_>), Problem> {
        let (value, reservation) = self.read_plain(headers, body, b"").await?;
        Ok((json::original(value).map_err(Problem::bad)?, reservation))
    }

    /// Like [`read`](Self::read), for JSON in which `$bytes` and the like have no meaning. An empty
    /// body is read as `if_empty`. It needs the content type too, or any site could send it.
    pub(super) async fn read_plain(
        &self,
        headers: &HeaderMap,
        body: Body,
        if_empty: &[u8],
    ) -> Result<(Value, BodyReservation<'_>), Problem> {
        check_type(headers)?;
        // Check the announced length first, so that a client with `Expect` need not send the body.
        let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        check_size(announced, BODY_MAX)?;
        let mut of_text = self.reserve(&self.for_text, COPIES * announced).await?;
        let bytes = timeout(BODY_TIME_MAX, self.bytes_of(body, &mut of_text)).await;
        let bytes = bytes.map_err(|_| too_slow())??;
        let text = text_of(headers, if bytes.is_empty() { if_empty } else { &bytes })?;
        let value_bytes = VALUE_BYTES * value_count(text.as_bytes());
        let of_values = self.reserve(&self.for_values, value_bytes).await?;
        let reservation = BodyReservation {
            _of_text: of_text,
            of_values,
        };
        Ok((parse(&text)?, reservation))
    }

    async fn bytes_of<'a>(
        &'a self,
        body: Body,
        reservation: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<Vec<u8>, Problem> {
        let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
        while let Some(piece) = pieces.next().await {
            append(&mut bytes, piece, BODY_MAX)?;
            // A chunked body announces no length.
            if reservation.is_none() && bytes.len() > SMALL_BYTES {
                *reservation = self.reserve(&self.for_text, COPIES * BODY_MAX).await?;
            }
        }
        Ok(bytes)
    }

    /// Reserves so many bytes. A body that exceeds the limit is handled alone.
    async fn reserve<'a>(
        &self,
        permits: &'a Semaphore,
        bytes: usize,
    ) -> Result<Option<SemaphorePermit<'a>>, Problem> {
        if bytes <= COPIES * SMALL_BYTES {
            return Ok(None);
        }
        let permit_bytes = (self.node.memory_for_http() / PERMITS).max(1);
        let count = bytes.div_ceil(permit_bytes).min(PERMITS);
        match timeout(WAIT_MAX, permits.acquire_many(count as u32)).await {
            Ok(permit) => Ok(permit.ok()),
            Err(_) => Err(Problem::busy(
                "large bodies for the memory budget (--memory-max)",
            )),
        }
    }
}

/// Reads the text of a JSON body for a client that is not authorized yet. It reserves no memory,
/// which such a client could keep from the others.
pub(super) async fn read_small(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<String, Problem> {
    check_type(headers)?;
    let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
    let read = async {
        while let Some(piece) = pieces.next().await {
            append(&mut bytes, piece, bytes_max)?;
        }
        Ok::<_, Problem>(())
    };
    timeout(BODY_TIME_MAX, read)
        .await
        .map_err(|_| too_slow())??;
    Ok(text_of(headers, &bytes)?.into_owned())
}

fn append(
    bytes: &mut Vec<u8>,
    piece: Result<Bytes, axum::Error>,
    bytes_max: usize,
) -> Result<(), Problem> {
    let piece = piece.map_err(|_| Problem::bad("the body is incomplete; send it again"))?;
    check_size(bytes.len() + piece.len(), bytes_max)?;
    bytes.extend_from_slice(&piece);
    Ok(())
}

fn too_slow() -> Problem {
    let detail = format!("the body has not arrived within {BODY_TIME_MAX:?}; send it again");
    Problem::new(StatusCode::REQUEST_TIMEOUT, "too_slow", detail)
}

/// About how many values this JSON has. Even the shortest array or object has space for several.
fn value_count(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b',' | b':', false) => count += 1,
            (b'[' | b'{', false) => count += 3,
            _ => {}
        }
    }
    count
}

fn text_of<'a>(headers: &HeaderMap, bytes: &'a [u8]) -> Result<Cow<'a, str>, Problem> {
    text::decode(bytes).map_err(|invalid| {
        let advice = match headers.contains_key(CONTENT_ENCODING) {
            true => "send it without compression",
            false => "encode it as UTF-8",
        };
        Problem::bad(format_args!("the body {invalid}; {advice}"))
    })
}

pub(super) fn parse(text: &str) -> Result<Value, Problem> {
    json::parse(text).map_err(|why| {
        if text.contains('\0') {
            Problem::bad("the body has zero bytes, as UTF-16 has; encode it as UTF-8")
        } else {
            Problem::bad(format_args!("the body is not JSON: {why}"))
        }
    })
}

/// Accepts the content types of JSON, which a cross-site form cannot send.
fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let kind = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let kind = kind.and_then(|kind| kind.split(';').next());
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    let subtype = kind.strip_prefix("application/");
    // The Fetch standard lets a browser send this report to another site without a preflight.
    let subtype = subtype.filter(|subtype| *subtype != "expect-ct-report+json");
    if subtype.is_some_and(|it| it == "json" || it.ends_with("+json")) {
        return Ok(());
    }
    let detail = "the body must be JSON; send 'Content-Type: application/json' (curl --json)";
    Err(Problem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "not_json",
        detail,
    ))
}

fn check_size(bytes: usize, bytes_max: usize) -> Result<(), Problem> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let detail = format!("the body has more than {bytes_max} bytes; send less");
    Err(Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "too_large",
        detail,
    ))
}

#[cfg(test)]
mod tests {
    use crate::testing;
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_short_body_with_many_values_waits_for_their_memory() {
        let node = testing::solo().start().await.expect("a node");
        let reader = BodyReader::new(&node);
        let json = "application/json".parse().expect("a header");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, json)]);
        let read = |text: String| Box::pin(reader.read_plain(&headers, text.into(), b""));
        let zeros = "0,".repeat(1_000);
        let all = reader.for_values.try_acquire_many(PERMITS as u32);
        assert!(read(format!(r#"["\"{zeros}"]"#)).await.is_ok());
        let mut array = read(format!("[{zeros}0]"));
        assert!((&mut array).now_or_never().is_none());
        drop(all);
        let (_, mut reservation) = array.await.expect("a value");
        assert!(reader.for_values.available_permits() < PERMITS);
        reservation.release_values();
        assert_eq!(reader.for_values.available_permits(), PERMITS);
    }
}
