//! Reads the JSON body of a request, within limits on its size, its time and its memory.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use futures_util::StreamExt;
use http_body::Body as _;
use rmpv::Value;
use tokio::time::timeout;

use super::json;
use super::memory::{RequestMemory, Reservation, SMALL_BYTES};
use super::problem::Problem;
use super::text::TextDecoder;

/// The size limit of a request body, in bytes.
const BODY_MAX: usize = 1 << 20;
/// The timeout for receiving a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(10);

/// Reads and parses a body. The caller must keep the reservation for as long as it has the value.
pub(super) async fn read<'a>(
    headers: &HeaderMap,
    body: Body,
    memory: &'a RequestMemory,
) -> Result<(Value, Reservation<'a>), Problem> {
    check_type(headers)?;
    let received = timeout(BODY_TIME_MAX, bytes_of(body, memory)).await;
    let (bytes, reservation) = received.map_err(|_| {
        let detail = format!("the body has not arrived within {BODY_TIME_MAX:?}; send it again");
        Problem::new(StatusCode::REQUEST_TIMEOUT, "too_slow", detail)
    })??;
    let bytes = TextDecoder::whole(bytes);
    let text = str::from_utf8(&bytes).map_err(|error| {
        let advice = match headers.contains_key(CONTENT_ENCODING) {
            true => "send it without compression",
            false => "encode it as UTF-8",
        };
        let at = error.valid_up_to();
        Problem::bad(format_args!(
            "the body is not UTF-8 after {at} bytes; {advice}"
        ))
    })?;
    let value = serde_json::from_str(text);
    let value = value.map_err(|why| Problem::bad(format_args!("the body is not JSON: {why}")))?;
    Ok((json::original(value).map_err(Problem::bad)?, reservation))
}

/// Accepts the content types of JSON, which a cross-site form cannot send.
fn check_type(headers: &HeaderMap) -> Result<(), Problem> {
    let kind = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let kind = kind.and_then(|kind| kind.split(';').next());
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    let subtype = kind.strip_prefix("application/");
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

async fn bytes_of(
    body: Body,
    memory: &RequestMemory,
) -> Result<(Vec<u8>, Reservation<'_>), Problem> {
    // Check the announced length first, so that a client with `Expect` need not send the body.
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    check_size(announced)?;
    let mut reservation = memory.reserve(announced).await?;
    let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|_| Problem::bad("the body is incomplete; send it again"))?;
        check_size(bytes.len() + piece.len())?;
        // A chunked body announces no length.
        if reservation.is_none() && bytes.len() + piece.len() > SMALL_BYTES {
            reservation = memory.reserve(BODY_MAX).await?;
        }
        bytes.extend_from_slice(&piece);
    }
    Ok((bytes, reservation))
}

fn check_size(bytes: usize) -> Result<(), Problem> {
    if bytes <= BODY_MAX {
        return Ok(());
    }
    let detail = format!("the body has more than {BODY_MAX} bytes; send less");
    Err(Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "too_large",
        detail,
    ))
}
