//! Encoding of certificate requests and responses.
//!
//! ```text
//! request    version 1, then frames: secret of the join token, or empty; public key; details
//! response   version 1, then frames: certificate; answer; CA certificates
//!                                or: empty; reason for the refusal
//! ```
//!
//! `frames.rs` defines the encoding of frames. Both sides finish their stream after the last frame.

use bytes::{Buf, Bytes};
use dunlin_meta::NodeId;
use rustls::pki_types::CertificateDer;

use crate::frames::{FrameDecoder, length_prefix};
use crate::identity::authority::PublicKey;
use crate::identity::token::token_hash;
use crate::identity::trust::TrustBundle;
use crate::registration::issuer::{Applicant, CertificateRequest, CertificateResponse};

const VERSION: u8 = 1;

/// Maximum size of an encoded certificate request in bytes.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 10;
/// Maximum size of an encoded response to a certificate request in bytes.
pub(crate) const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Reason why a received certificate request or its response is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidMessage {
    /// The message has another version of the format than this release supports.
    #[error("the message has the unknown format {0}, but only format {VERSION} is supported")]
    UnknownVersion(u8),
    #[error("the message is too long")]
    TooLong,
    /// The message ends within a frame.
    #[error("the other node's certificate request or response is incomplete")]
    Incomplete,
    /// The message has more or fewer frames than it should.
    #[error("the other node's certificate request or response has the wrong number of fields")]
    WrongFrameCount,
    /// The sender has no certificate and sent no secret of a join token.
    #[error("the sender has neither a certificate nor a join token")]
    NoToken,
    /// The frame for the public key contains something else.
    #[error("the message contains no valid public key")]
    InvalidKey,
    /// The response has no CA certificates, or too many.
    #[error(
        "the other node's response to the certificate request contains no CA certificates, or more than this release \
         supports"
    )]
    InvalidTrust,
}

/// Encodes a certificate request. `secret` is the secret of the join token, or empty if a member requests the
/// certificate.
pub(crate) fn encode_request(secret: &[u8], key: &PublicKey, details: &[u8]) -> Vec<u8> {
    encode([secret, key.as_bytes(), details])
}

/// Decodes a certificate request. `member` is the node that authenticated with a certificate, if any.
pub(crate) fn decode_request(
    message: Bytes,
    member: Option<NodeId>,
) -> Result<CertificateRequest, InvalidMessage> {
    let frames = decode(message)?;
    let [secret, key, details] = frames.as_slice() else {
        return Err(InvalidMessage::WrongFrameCount);
    };
    let applicant = match member {
        Some(node) if secret.is_empty() => Applicant::Member(node),
        _ => {
            let secret = secret.as_array().ok_or(InvalidMessage::NoToken)?;
            Applicant::New(token_hash(secret))
        }
    };
    Ok(CertificateRequest {
        applicant,
        key: PublicKey::from_bytes(key).ok_or(InvalidMessage::InvalidKey)?,
        details: details.clone(),
    })
}

/// Encodes a response that contains a certificate.
pub(crate) fn encode_response(response: &CertificateResponse) -> Vec<u8> {
    let frames: [&[u8]; 2] = [&response.certificate, &response.answer];
    let authorities = response.trust.certificates().iter().map(AsRef::as_ref);
    encode(frames.into_iter().chain(authorities))
}

/// Encodes a response that refuses the certificate request.
pub(crate) fn encode_refusal(reason: &str) -> Vec<u8> {
    encode([&[], reason.as_bytes()])
}

/// Decodes a response to a certificate request: the certificate, or the reason for the refusal.
pub(crate) fn decode_response(
    message: Bytes,
) -> Result<Result<CertificateResponse, String>, InvalidMessage> {
    let frames = decode(message)?;
    let [certificate, answer, authorities @ ..] = frames.as_slice() else {
        return Err(InvalidMessage::WrongFrameCount);
    };
    if certificate.is_empty() && authorities.is_empty() {
        return Ok(Err(String::from_utf8_lossy(answer).into_owned()));
    }
    let owned = |der: &Bytes| CertificateDer::from(der.to_vec());
    let trust = TrustBundle::new(authorities.iter().map(owned).collect());
    Ok(Ok(CertificateResponse {
        certificate: owned(certificate),
        trust: trust.map_err(|_| InvalidMessage::InvalidTrust)?,
        answer: answer.clone(),
    }))
}

fn encode<'f>(frames: impl IntoIterator<Item = &'f [u8]>) -> Vec<u8> {
    let mut message = vec![VERSION];
    for frame in frames {
        message.extend_from_slice(&length_prefix(frame));
        message.extend_from_slice(frame);
    }
    message
}

fn decode(mut message: Bytes) -> Result<Vec<Bytes>, InvalidMessage> {
    match message.first() {
        Some(&VERSION) => message.advance(1),
        Some(version) => return Err(InvalidMessage::UnknownVersion(*version)),
        None => return Err(InvalidMessage::Incomplete),
    }
    let mut frames = Vec::new();
    let mut decoder = FrameDecoder::default();
    // A frame above the size limit cannot fit into a message, so it is reported as incomplete too.
    let decoded = decoder.push(message, |frame| frames.push(frame));
    if decoded.is_ok() && decoder.is_between_frames() {
        Ok(frames)
    } else {
        Err(InvalidMessage::Incomplete)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    #[test]
    fn format_version_1_is_unchanged() {
        let bytes = b"\x01\x00\x00\x00\x02ab\x00\x00\x00\x00\x00\x00\x00\x01c";
        assert_eq!(encode([&b"ab"[..], b"", b"c"]), bytes);
        let frames = decode(Bytes::from_static(bytes));
        assert_eq!(frames, Ok(vec!["ab".into(), "".into(), "c".into()]));
        let whole = [1, 7, 11];
        for length in 0..bytes.len() {
            let frames = decode(Bytes::from_static(&bytes[..length]));
            if whole.contains(&length) {
                assert!(frames.is_ok(), "{length}");
            } else {
                assert_eq!(frames, Err(InvalidMessage::Incomplete), "{length}");
            }
        }
        assert_eq!(
            encode_refusal("no"),
            b"\x01\x00\x00\x00\x00\x00\x00\x00\x02no"
        );
    }

    #[test]
    fn requests_identify_the_applicant() {
        let node = NodeId(NonZeroU64::MIN);
        let key = PublicKey::from_bytes(&[4; PublicKey::BYTES]).expect("65 bytes");
        let applicant = |secret: &[u8], member| {
            let request = encode_request(secret, &key, b"details");
            decode_request(request.into(), member).map(|request| request.applicant)
        };
        let new = Ok(Applicant::New(token_hash(&[1; 16])));
        assert_eq!(applicant(&[1; 16], None), new);
        assert_eq!(applicant(&[1; 16], Some(node)), new);
        assert_eq!(applicant(b"", Some(node)), Ok(Applicant::Member(node)));
        assert_eq!(applicant(b"", None), Err(InvalidMessage::NoToken));
    }

    #[test]
    fn responses_contain_a_certificate_or_a_reason() {
        let certificate = |byte| CertificateDer::from(vec![byte; 3]);
        let response = CertificateResponse {
            certificate: certificate(1),
            trust: TrustBundle::new(vec![certificate(2), certificate(3)]).expect("two"),
            answer: "members".into(),
        };
        let issued = decode_response(encode_response(&response).into());
        assert_eq!(issued, Ok(Ok(response)));
        let refused = decode_response(encode_refusal("not today").into());
        assert_eq!(refused, Ok(Err("not today".into())));
        for (frames, error) in [
            (&[&b"certificate"[..]][..], InvalidMessage::WrongFrameCount),
            (&[b"certificate", b"answer"], InvalidMessage::InvalidTrust),
        ] {
            let message = encode(frames.iter().copied());
            assert_eq!(decode_response(message.into()), Err(error));
        }
    }
}
