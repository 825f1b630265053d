//! Answers certificate requests of other nodes.

use std::time::Duration;

use bytes::Bytes;
use dunlin_meta::NodeId;
use quinn::{Connection, ReadToEndError, SendStream};
use tokio::time::timeout;

use crate::endpoints::close_reason::explain_end;
use crate::registration::issuer::CertificateIssuer;
use crate::registration::messages::{
    InvalidMessage, MAX_REQUEST_BYTES, decode_request, encode_refusal, encode_response,
};

/// Time limits for the steps of a certificate request. The requesting node waits 15 seconds in total.
pub(crate) struct TimeLimits {
    /// Time limit for receiving the request, which disconnects callers that send nothing.
    pub receive: Duration,
    /// Time limit for deciding about the request, for which the member may have to contact other nodes.
    pub issue: Duration,
    /// Time limit for sending the response, which disconnects callers that read nothing.
    pub respond: Duration,
}

pub(crate) const TIME_LIMITS: TimeLimits = TimeLimits {
    receive: Duration::from_secs(3),
    issue: Duration::from_secs(14),
    respond: Duration::from_secs(3),
};

/// Reason why a caller got no certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServeError {
    /// The local node already handles the maximum number of requests.
    #[error("too many concurrent certificate requests")]
    TooManyRequests,
    /// The caller sent no complete request in time.
    #[error("peer sent no certificate request in time")]
    RequestTimedOut,
    /// The connection ended before the request was complete.
    #[error("the connection ended before the certificate request was complete: {0}")]
    RequestAborted(String),
    /// The caller sent an invalid request, and was told so.
    #[error("invalid certificate request ({0}): check that both nodes run compatible versions")]
    InvalidRequest(InvalidMessage),
    /// The [`CertificateIssuer`] refused the request, and the caller was told this reason.
    #[error("{0}")]
    Refused(String),
    /// The [`CertificateIssuer`] did not decide in time, and the caller was told so.
    #[error(
        "the cluster did not handle the certificate request in time: a majority of its voters must be up"
    )]
    IssuerTimedOut,
    /// The caller did not read the response in time.
    #[error("peer did not read the response to its certificate request in time")]
    ResponseTimedOut,
    /// The connection ended before the caller received the response.
    #[error("cannot send the response to the certificate request: {0}")]
    ResponseLost(String),
}

impl ServeError {
    /// Returns whether the cause is in the local cluster, rather than at the caller or in the network.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::IssuerTimedOut)
    }
}

/// Handles a certificate request. `member` is the node that authenticated with a certificate, if any.
///
/// # Errors
/// The caller got no certificate.
pub(crate) async fn serve(
    issuer: &dyn CertificateIssuer,
    connection: &Connection,
    member: Option<NodeId>,
    limits: &TimeLimits,
) -> Result<(), ServeError> {
    let received = timeout(limits.receive, receive(connection)).await;
    let (send, request) = received.map_err(|_| ServeError::RequestTimedOut)??;
    let request = request.and_then(|request| decode_request(request, member));
    let response = match request {
        Ok(request) => match timeout(limits.issue, issuer.issue(request)).await {
            Ok(issued) => issued.map_err(|error| ServeError::Refused(error.to_string())),
            Err(_) => Err(ServeError::IssuerTimedOut),
        },
        Err(error) => Err(ServeError::InvalidRequest(error)),
    };
    let message = match &response {
        Ok(response) => encode_response(response),
        Err(error) => encode_refusal(&error.to_string()),
    };
    let sent = timeout(limits.respond, respond(connection, send, &message)).await;
    // If the request was refused and the response was also lost, the refusal is the more useful error.
    response?;
    sent.unwrap_or(Err(ServeError::ResponseTimedOut))
}

type Received = (SendStream, Result<Bytes, InvalidMessage>);

async fn receive(connection: &Connection) -> Result<Received, ServeError> {
    let aborted = || ServeError::RequestAborted(explain_end(connection));
    let accepted = connection.accept_bi().await;
    let (send, mut receive) = accepted.map_err(|_| aborted())?;
    match receive.read_to_end(MAX_REQUEST_BYTES).await {
        Ok(request) => Ok((send, Ok(request.into()))),
        Err(ReadToEndError::TooLong) => Ok((send, Err(InvalidMessage::TooLong))),
        Err(ReadToEndError::Read(_)) => Err(aborted()),
    }
}

async fn respond(
    connection: &Connection,
    mut send: SendStream,
    message: &[u8],
) -> Result<(), ServeError> {
    let lost = || ServeError::ResponseLost(explain_end(connection));
    send.write_all(message).await.map_err(|_| lost())?;
    send.finish().map_err(|_| lost())?;
    // Waits until the peer has received the response, because closing the connection earlier could discard it.
    send.stopped().await.map_err(|_| lost())?;
    Ok(())
}
