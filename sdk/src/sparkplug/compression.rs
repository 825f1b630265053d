//! Compressed payloads, which are a convention of Eclipse Tahu: an envelope with a fixed UUID has the
//! actual payload in its body.

use std::{
    borrow::Cow,
    io::{self, ErrorKind, Read},
};

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

use super::{
    error::{Error, MAX_JSON_BYTES, Result},
    schema::payload,
    wire::{Message, complete_prefix, partial_bytes},
};

const ENVELOPE_UUID: &[u8] = b"SPBV1.0_COMPRESSED";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const DAMAGED: Error = Error::Malformed("its compressed body is not valid GZIP or DEFLATE");

/// Returns the content of a compressed payload, and any other payload unchanged.
///
/// # Errors
/// If the compressed data is damaged, or its content exceeds 4 MiB.
pub fn decompress(payload: &[u8]) -> Result<Cow<'_, [u8]>> {
    let Some(envelope) = envelope(payload) else {
        return Ok(payload.into());
    };
    let body = envelope.bytes(payload::BODY)?.ok_or(DAMAGED)?;
    let mut content = Vec::new();
    inflate(body, &mut content).map_err(|_| DAMAGED)?;
    if content.len() > MAX_JSON_BYTES {
        return Err(Error::TooLong);
    }
    refuse_envelope(content)
}

/// Returns the part of a truncated payload that can be decoded, like [`complete_prefix`], but first
/// decompresses the payload if it is compressed.
///
/// # Errors
/// If the compressed data is damaged.
pub fn decompress_prefix(truncated: &[u8]) -> Result<Cow<'_, [u8]>> {
    let complete = complete_prefix(truncated);
    let body = partial_bytes(&truncated[complete.len()..], payload::BODY);
    let Some(body) = body.filter(|_| envelope(complete).is_some()) else {
        return decompress(complete);
    };
    let mut content = Vec::new();
    let result = inflate(body, &mut content);
    if result.is_err_and(|error| error.kind() != ErrorKind::UnexpectedEof) {
        return Err(DAMAGED);
    }
    content.truncate(complete_prefix(&content).len());
    refuse_envelope(content)
}

/// Returns whether a payload is a compressed envelope.
pub fn is_compressed(payload: &[u8]) -> bool {
    envelope(payload).is_some()
}

fn envelope(payload: &[u8]) -> Option<Message<'_>> {
    let message = Message::parse(payload).ok()?;
    (message.bytes(payload::UUID) == Ok(Some(ENVELOPE_UUID))).then_some(message)
}

/// Refuses nested compression, which would multiply the work for a payload.
fn refuse_envelope(content: Vec<u8>) -> Result<Cow<'static, [u8]>> {
    if envelope(&content).is_some() {
        return Err(Error::Malformed("it is compressed twice"));
    }
    Ok(content.into())
}

/// Decompresses at most one byte more than the limit.
fn inflate(body: &[u8], content: &mut Vec<u8>) -> io::Result<usize> {
    let limit = MAX_JSON_BYTES as u64 + 1;
    // Detects the compression from the first bytes, because the envelope's metric `algorithm` is
    // optional.
    if body.starts_with(GZIP_MAGIC) {
        MultiGzDecoder::new(body).take(limit).read_to_end(content)
    } else {
        ZlibDecoder::new(body).take(limit).read_to_end(content)
    }
}
