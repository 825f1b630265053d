use std::{future::Future, task::Poll};

use super::*;
use crate::EnhancedAuthentication;

const PBKDF2_HASH: &str = "$7$101$aXGZRuPbBhwJMheU$E0WDAXk0cC4HMsCwL4fhFOGWGyjqRWtSI2fsOvlZQnBoifQD8NT7A2nizhZz9MFMTTO7Ok4CNIYiOio6LpmzAA==";
const SHA512_HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";

fn passwords(pool: HashingPool) -> PasswordAuthenticator {
    let text = format!("slow:{PBKDF2_HASH}\nquick:{SHA512_HASH}\n");
    let file = PasswordFile::parse("passwd".as_ref(), &text);
    PasswordAuthenticator::new(file, Arc::new(pool)).expect("randomness")
}

fn request(username: &str, password: &'static str) -> ConnectRequest {
    ConnectRequest {
        username: Some(username.into()),
        password: Some(Bytes::from_static(password.as_bytes())),
        ..Default::default()
    }
}

/// Returns the user name of an accepted client, or the reason for refusing it.
async fn authenticate_request(
    passwords: &PasswordAuthenticator,
    request: &ConnectRequest,
) -> Result<Option<String>, Denial> {
    match passwords.authenticate(request).await {
        AuthenticatorOutcome::Granted(grant) => Ok(grant.username),
        AuthenticatorOutcome::Denied(denial) => Err(denial),
        _ => panic!("neither granted nor denied"),
    }
}

#[tokio::test]
async fn accepts_only_the_correct_password() {
    let passwords = passwords(HashingPool::default());
    for user in ["slow", "quick"] {
        for _ in 0..2 {
            let granted = authenticate_request(&passwords, &request(user, "correct horse")).await;
            assert_eq!(granted, Ok(Some(user.into())));
            let denied = authenticate_request(&passwords, &request(user, "wrong")).await;
            assert_eq!(denied, Err(Denial::BadCredentials));
        }
    }
    let without = ConnectRequest {
        password: None,
        ..request("slow", "")
    };
    assert_eq!(
        authenticate_request(&passwords, &without).await,
        Err(Denial::BadCredentials)
    );
}

#[tokio::test]
async fn skips_requests_without_password() {
    let passwords = passwords(HashingPool::default());
    let nameless = ConnectRequest {
        username: None,
        ..request("", "correct horse")
    };
    assert!(matches!(
        passwords.authenticate(&nameless).await,
        AuthenticatorOutcome::Next
    ));
    let unknown = request("nobody", "correct horse");
    assert!(matches!(
        passwords.authenticate(&unknown).await,
        AuthenticatorOutcome::Next
    ));
    let authentication = EnhancedAuthentication {
        method: "SCRAM-SHA-256".into(),
        data: Bytes::new(),
    };
    let enhanced = ConnectRequest {
        authentication: Some(authentication),
        ..request("slow", "correct horse")
    };
    assert!(matches!(
        passwords.authenticate(&enhanced).await,
        AuthenticatorOutcome::Next
    ));
}

#[tokio::test]
async fn full_queue_fails_at_once_except_for_cached_logins() {
    let passwords = passwords(HashingPool::new(1, 0));
    let (exists, wrong) = (request("slow", "correct horse"), request("slow", "wrong"));
    assert_eq!(
        authenticate_request(&passwords, &exists).await,
        Ok(Some("slow".into()))
    );

    let slot = passwords
        .hashing
        .pool
        .slot(None)
        .await
        .expect("a free slot");
    assert!(matches!(
        authenticate_request(&passwords, &wrong).await,
        Err(Denial::Unavailable(_))
    ));
    assert_eq!(
        authenticate_request(&passwords, &exists).await,
        Ok(Some("slow".into()))
    );
    let quick = request("quick", "correct horse");
    assert_eq!(
        authenticate_request(&passwords, &quick).await,
        Ok(Some("quick".into()))
    );

    drop(slot);
    assert_eq!(
        authenticate_request(&passwords, &wrong).await,
        Err(Denial::BadCredentials)
    );
}

#[tokio::test]
async fn waiting_login_uses_result_cached_meanwhile() {
    let passwords = passwords(HashingPool::new(1, 1));
    let slot = passwords
        .hashing
        .pool
        .slot(None)
        .await
        .expect("a free slot");
    let waiting = request("slow", "a password that no hash confirms");
    let mut answer = std::pin::pin!(authenticate_request(&passwords, &waiting));
    let first = std::future::poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx).is_ready())).await;
    assert!(!first, "no slot is free yet");

    let password = waiting.password.as_deref().expect("it has one");
    let tag = passwords
        .hashing
        .verified
        .tag("slow", password, &passwords.file.candidate("slow"));
    passwords.hashing.verified.insert(tag, true, Instant::now());
    drop(slot);
    assert_eq!(answer.await, Ok(Some("slow".into())));
}

#[tokio::test]
async fn a_client_that_gives_up_gets_its_result_at_the_next_attempt() {
    // The thread of a finished hash keeps its place in the queue for a moment.
    let passwords = passwords(HashingPool::new(1, 100));
    let requests = [
        request("slow", "correct horse"),
        request("slow", "wrong"),
        request("unknown", "correct horse"),
    ];
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut outcomes = Vec::new();
    for request in &requests {
        // The first poll starts the hash, and dropping the future is what a closed connection does.
        drop(passwords.authenticate(request).as_mut().poll(&mut context));
        // The slot becomes free when the hash has ended. Holding it prevents another one.
        let _slot = passwords.hashing.pool.slot(None).await.expect("a slot");
        outcomes.push(passwords.authenticate(request).as_mut().poll(&mut context));
    }
    assert!(matches!(
        outcomes[..],
        [
            Poll::Ready(AuthenticatorOutcome::Granted(_)),
            Poll::Ready(AuthenticatorOutcome::Denied(Denial::BadCredentials)),
            Poll::Ready(AuthenticatorOutcome::Next),
        ]
    ));
}

#[tokio::test]
async fn disconnected_client_frees_its_queue_slot() {
    let passwords = passwords(HashingPool::new(1, 1));
    let slot = passwords
        .hashing
        .pool
        .slot(None)
        .await
        .expect("a free slot");
    let request = request("slow", "wrong");
    for _ in 0..3 {
        let mut answer = Box::pin(authenticate_request(&passwords, &request));
        let ready =
            std::future::poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx).is_ready())).await;
        assert!(!ready, "the request waits in the queue");
    }
    drop(slot);
    assert_eq!(
        authenticate_request(&passwords, &request).await,
        Err(Denial::BadCredentials)
    );
}

#[tokio::test]
async fn one_address_cannot_block_others() {
    let pool = HashingPool::new(1, 100);
    let (crowd, other) = (Some([192, 0, 2, 1].into()), Some([192, 0, 2, 2].into()));
    let first = pool.slot(crowd).await.expect("a free slot");
    let mut waiting: Vec<_> = (0..50).map(|_| Box::pin(pool.slot(crowd))).collect();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut refused = 0;
    waiting.retain_mut(|slot| match slot.as_mut().poll(&mut context) {
        Poll::Ready(slot) => {
            refused += u32::from(slot.is_none());
            false
        }
        Poll::Pending => true,
    });
    assert_eq!((waiting.len(), refused), (25, 25));
    let mut comes_last = Box::pin(pool.slot(other));
    assert!(comes_last.as_mut().poll(&mut context).is_pending());
    drop(first);
    // At most one of the waiting clients in the crowded network may get its turn before the client of the other
    // network.
    for slot in &mut waiting {
        if let Poll::Ready(slot) = slot.as_mut().poll(&mut context) {
            drop(slot);
            break;
        }
    }
    assert!(comes_last.as_mut().poll(&mut context).is_ready());
}

#[test]
fn pool_has_at_least_one_slot() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    let denied = runtime.block_on(authenticate_request(
        &passwords(HashingPool::new(0, 0)),
        &request("slow", "x"),
    ));
    assert_eq!(denied, Err(Denial::BadCredentials));
    HashingPool::new(usize::MAX, usize::MAX);
}

#[test]
fn failed_verification_reports_its_reason() {
    assert_eq!(
        unavailable(HashError::OutOfMemory),
        "not enough memory to hash a password"
    );
    assert_eq!(
        unavailable(HashError::NoRandomness),
        "the operating system provided no random bytes"
    );
}

#[tokio::test]
async fn cached_logins_outlast_other_changes_but_not_their_user() {
    let pool = Arc::new(HashingPool::new(1, 0));
    let version = |text: &str| {
        let file = PasswordFile::parse("passwd".as_ref(), &text.replace('H', PBKDF2_HASH));
        PasswordAuthenticator::new(file, pool.clone()).expect("randomness")
    };
    let ann = request("ann", "correct horse");
    assert!(authenticate_request(&version("ann:H"), &ann).await.is_ok());
    // Only cached logins succeed while the slot is taken.
    let _slot = pool.slot(None).await.expect("a free slot");
    assert!(
        authenticate_request(&version("ann:H\nbob:H"), &ann)
            .await
            .is_ok()
    );
    assert!(authenticate_request(&version("bob:H"), &ann).await.is_err());
}

#[tokio::test]
async fn thousands_of_clients_of_one_address_can_wait() {
    let (pool, address) = (HashingPool::default(), Some([192, 0, 2, 1].into()));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut waiting: Vec<_> = (0..4096).map(|_| Box::pin(pool.slot(address))).collect();
    let polled: Vec<_> = waiting
        .iter_mut()
        .map(|it| it.as_mut().poll(&mut context))
        .collect();
    assert!(!polled.iter().any(|it| matches!(it, Poll::Ready(None))));
    assert_eq!(pool.backlog().clients, 4096);
}

#[test]
fn has_users_stays_true_after_reload_without_users() {
    let has_users = |text: &str, had_users| {
        let file = PasswordFile::parse("passwd".as_ref(), text);
        let passwords = PasswordAuthenticator::new(file, Arc::default()).expect("randomness");
        passwords
            .with_had_users_before_reload(had_users)
            .has_users()
    };
    assert!(!has_users("# none yet\n", false));
    assert!(has_users("", true));
    assert!(has_users(&format!("ann:{SHA512_HASH}"), false));
}

#[tokio::test]
async fn generated_passwords_pass_a_full_queue() {
    let generated = crate::generate_password().expect("randomness");
    let file = PasswordFile::parse("passwd".as_ref(), &format!("pump:{}\n", generated.hash));
    let pool = Arc::new(HashingPool::new(1, 0));
    let _only = pool.slot(None).await.expect("a slot");
    let passwords = PasswordAuthenticator::new(file, pool.clone()).expect("randomness");
    let login = ConnectRequest {
        password: Some(generated.password.into()),
        ..request("pump", "")
    };
    let granted = authenticate_request(&passwords, &login).await;
    assert_eq!(granted, Ok(Some("pump".into())));
}
