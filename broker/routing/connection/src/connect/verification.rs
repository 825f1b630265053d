//! Wait for the verification of a client's credentials, which can take long if many clients connect at once.

use std::pin::pin;
use std::time::Duration;

use dunlin_auth::{AccessPolicy, AuthOutcome, ConnectRequest};
use dunlin_codec::ReasonCode;
use dunlin_metrics::{DenialReason, Timing};
use dunlin_session::{Failure, Negotiated};
use tokio::time::{Instant, timeout};

use crate::connect::connecting::{ConnectingClient, Refusal};

/// Interval at which a waiting client is checked against new bans, so that the password of a banned client isn't hashed.
const BAN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const TIMEOUT_MESSAGE: &str =
    "timed out waiting for password verification; see limits.authentication_timeout";
const CLOSED_BY_CLIENT_MESSAGE: &str =
    "the client closed the connection while it waited for password verification";

/// Returns the verdict of `access` about a CONNECT that arrived at `connect_at`.
///
/// # Errors
/// The client has left, was banned meanwhile, or has waited for longer than `limit`.
pub(crate) async fn verify(
    client: &mut ConnectingClient,
    access: &AccessPolicy,
    request: &ConnectRequest,
    negotiated: &Negotiated,
    connect_at: Instant,
    limit: Duration,
) -> Result<AuthOutcome, Refusal> {
    let worker = client.worker.clone();
    let mut verdict = pin!(worker.measure(Timing::Authentication, access.authenticate(request)));
    let unavailable = |cause: &'static str| {
        Refusal::new(
            negotiated,
            Failure::new(ReasonCode::ServerUnavailable, cause),
        )
    };
    let mut left = limit;
    while !left.is_zero() {
        let step = client.authenticate_unless_abandoned(connect_at, verdict.as_mut());
        match timeout(left.min(BAN_CHECK_INTERVAL), step).await {
            Ok(Err(closed)) if closed.failure.reason == ReasonCode::UnspecifiedError => {
                return Err(Refusal {
                    version: None,
                    ..unavailable(CLOSED_BY_CLIENT_MESSAGE)
                });
            }
            Ok(outcome) => return outcome,
            Err(_) => {
                client.check_bans_before_login(access, negotiated, request.username.as_deref())?
            }
        }
        left = limit.saturating_sub(connect_at.elapsed());
    }
    worker.counters.record_denial(DenialReason::Busy, None);
    Err(unavailable(TIMEOUT_MESSAGE))
}
