//! Tests of changing keys in files and on HTTP servers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Instant;

use super::*;
use crate::test_server::{ServerAction, TestCa, ok_response};

/// Waits until the key set's URL has been fetched `count` times.
fn wait_for_fetches(sets: &KeySets, count: u64) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    assert!(
        remote_keys(sets).wait_for_fetches(count, deadline),
        "no fetch {count}"
    );
}

fn remote_keys(sets: &KeySets) -> &RemoteKeys {
    match &sets.sets["main"].source {
        KeyProvider::Url(remote_keys) => remote_keys,
        _ => unreachable!("only sets with a URL are asked"),
    }
}

/// Starts a server that returns a changeable JWK Set. If `keys` is `None`, requests fail.
fn key_server(keys: &Arc<Mutex<Option<String>>>) -> TestServer {
    let keys = Arc::clone(keys);
    TestServer::new(move |_| {
        ServerAction::Send(match &*keys.lock().unwrap() {
            Some(keys) => ok_response(keys),
            None => b"HTTP/1.1 503 Down\r\nContent-Length: 0\r\n\r\n".to_vec(),
        })
    })
}

fn serving(signers: &[&Signer]) -> Arc<Mutex<Option<String>>> {
    Arc::new(Mutex::new(Some(Signer::jwk_set(signers))))
}

#[test]
fn changed_files_are_reloaded_and_damaged_ones_ignored() {
    let (old, new) = (Signer::es256("old"), Signer::es256("new"));
    let file = KeyFile::new(&Signer::jwk_set(&[&old]));
    let sets = sets(file.source());
    assert!(is_valid(&sets, &old.token(CLAIMS)));
    assert_eq!(verify(&sets, &new.token(CLAIMS)), Err(TokenError::Invalid));

    file.write("{ damaged");
    assert!(is_valid(&sets, &old.token(CLAIMS)));
    std::fs::remove_file(file.path()).unwrap();
    assert!(is_valid(&sets, &old.token(CLAIMS)));

    file.write(&Signer::jwk_set(&[&new]));
    assert!(is_valid(&sets, &new.token(CLAIMS)));
    // Tokens verified with the old key are removed from the cache.
    assert_eq!(verify(&sets, &old.token(CLAIMS)), Err(TokenError::Invalid));
    file.write(&old.public_pem());
    assert!(is_valid(&sets, &old.token(CLAIMS)));
}

#[test]
fn a_new_key_on_the_server_is_fetched_on_demand() {
    let (old, new) = (Signer::es256("old"), Signer::rsa("RS256", "new"));
    let keys = serving(&[&old]);
    let server = key_server(&keys);
    let sets = sets(KeySource::Url(server.url("/jwks")));
    wait_for_fetches(&sets, 1);
    assert!(is_valid(&sets, &old.token(CLAIMS)));

    *keys.lock().unwrap() = Some(Signer::jwk_set(&[&old, &new]));
    assert!(is_unavailable(&sets, &new.token(CLAIMS)));
    wait_for_fetches(&sets, 2);
    assert!(is_valid(&sets, &new.token(CLAIMS)));
    assert!(is_valid(&sets, &old.token(CLAIMS)));
}

#[test]
fn an_unknown_key_is_not_judged_while_the_server_fails() {
    let (old, new) = (Signer::es256("old"), Signer::es256("new"));
    let keys = serving(&[&old]);
    let server = key_server(&keys);
    let sets = sets(KeySource::Url(server.url("/")));
    wait_for_fetches(&sets, 1);
    *keys.lock().unwrap() = None;
    assert!(is_unavailable(&sets, &new.token(CLAIMS)));
    wait_for_fetches(&sets, 2);
    assert!(is_unavailable(&sets, &new.token(CLAIMS)));
    assert!(is_valid(&sets, &old.token(CLAIMS)));
}

#[test]
fn the_token_of_another_issuer_is_judged_while_the_server_fails() {
    let signer = Signer::es256("key");
    let keys = serving(&[]);
    *keys.lock().unwrap() = None;
    let server = key_server(&keys);
    let mut settings = settings(KeySource::Url(server.url("/")));
    settings.issuers = vec!["own".into()];
    let sets = create(&[settings]).unwrap();
    let token = |issuer| signer.token(&format!(r#"{{"iss":"{issuer}","exp":1000300}}"#));
    assert!(is_unavailable(&sets, &token("own")));
    assert_eq!(verify(&sets, &token("other")), Err(TokenError::Claims));
}

#[test]
fn unknown_keys_trigger_a_limited_number_of_fetches() {
    let known = Signer::es256("known");
    let server = key_server(&serving(&[&known]));
    let sets = sets(KeySource::Url(server.url("/")));
    wait_for_fetches(&sets, 1);
    assert!(is_unavailable(&sets, &Signer::es256("a").token(CLAIMS)));
    wait_for_fetches(&sets, 2);
    for name in ["a", "b", "c"] {
        assert_eq!(
            verify(&sets, &Signer::es256(name).token(CLAIMS)),
            Err(TokenError::Invalid)
        );
    }
    // An invalid signature with a known key ID doesn't trigger a fetch.
    assert_eq!(
        verify(&sets, &Signer::es256("known").token(CLAIMS)),
        Err(TokenError::Invalid)
    );
    assert!(is_valid(&sets, &known.token(CLAIMS)));
    assert_eq!(remote_keys(&sets).fetches(), 2);
}

#[test]
fn unknown_keys_trigger_a_fetch_again_after_the_interval() {
    let server = key_server(&serving(&[&Signer::es256("known")]));
    let timing = FetchTiming {
        min_demand_interval: Duration::ZERO,
        ..NO_AUTOMATIC_FETCH
    };
    let source = settings(KeySource::Url(server.url("/")));
    let sets = KeySets::with_timing(&[source], &ClientTls::default(), None, timing).unwrap();
    for count in 1..5 {
        wait_for_fetches(&sets, count);
        assert!(is_unavailable(&sets, &Signer::es256("a").token(CLAIMS)));
    }
}

#[test]
fn keys_are_refreshed_periodically() {
    let (old, new) = (Signer::es256("k"), Signer::es256("k"));
    let keys = serving(&[&old]);
    let server = key_server(&keys);
    let timing = FetchTiming {
        refresh_interval: Duration::from_millis(20),
        ..NO_AUTOMATIC_FETCH
    };
    let source = settings(KeySource::Url(server.url("/")));
    let sets = KeySets::with_timing(&[source], &ClientTls::default(), None, timing).unwrap();
    wait_for_fetches(&sets, 1);
    assert!(is_valid(&sets, &old.token(CLAIMS)));
    *keys.lock().unwrap() = Some(Signer::jwk_set(&[&new]));
    // A fetch that was already running may return the old keys, so wait for two fetches.
    wait_for_fetches(&sets, remote_keys(&sets).fetches() + 2);
    assert!(is_valid(&sets, &new.token(CLAIMS)));
    assert_eq!(verify(&sets, &old.token(CLAIMS)), Err(TokenError::Invalid));
}

#[test]
fn old_keys_stay_in_use_while_the_server_fails() {
    let known = Signer::es256("known");
    let keys = serving(&[&known]);
    let server = key_server(&keys);
    let timing = FetchTiming {
        min_demand_interval: Duration::ZERO,
        ..NO_AUTOMATIC_FETCH
    };
    let source = settings(KeySource::Url(server.url("/")));
    let sets = KeySets::with_timing(&[source], &ClientTls::default(), None, timing).unwrap();
    wait_for_fetches(&sets, 1);
    let too_many = vec![&known; 101];
    let failures = [
        None,
        Some("nonsense".to_owned()),
        Some(Signer::jwk_set(&too_many)),
        Some(String::new()),
    ];
    for (count, failure) in (2..).zip(failures) {
        keys.lock().unwrap().clone_from(&failure);
        assert!(is_unavailable(&sets, &Signer::es256("other").token(CLAIMS)));
        wait_for_fetches(&sets, count);
        assert!(is_valid(&sets, &known.token(CLAIMS)), "{failure:?}");
    }
    drop(server);
    assert!(is_unavailable(&sets, &Signer::es256("other").token(CLAIMS)));
    wait_for_fetches(&sets, 6);
    assert!(is_valid(&sets, &known.token(CLAIMS)));
}

#[test]
fn verification_does_not_wait_for_the_first_fetch() {
    let (release, held) = mpsc::channel::<()>();
    let held = Mutex::new(held);
    let signer = Signer::es256("k");
    let set = Signer::jwk_set(&[&signer]);
    let server = TestServer::new(move |_| {
        // The server doesn't respond until the test drops `release`.
        let _ = held.lock().unwrap().recv();
        ServerAction::Send(ok_response(&set))
    });
    let sets = sets(KeySource::Url(server.url("/")));
    assert!(is_unavailable(&sets, &signer.token(CLAIMS)));
    assert_eq!(remote_keys(&sets).fetches(), 0);
    drop(release);
    wait_for_fetches(&sets, 1);
    assert!(is_valid(&sets, &signer.token(CLAIMS)));
}

#[test]
fn errors_contain_the_reason_of_a_failed_fetch() {
    let server = key_server(&Arc::new(Mutex::new(None)));
    let sets = sets(KeySource::Url(server.url("/jwks")));
    wait_for_fetches(&sets, 1);
    let error = verify(&sets, &Signer::es256("k").token(CLAIMS)).unwrap_err();
    let TokenError::Unavailable(why) = error else {
        panic!("{error:?}");
    };
    assert!(why.contains("/jwks") && why.contains("503"), "{why}");
}

#[test]
fn a_failure_is_reported_until_a_fetch_succeeds() {
    let signer = Signer::es256("k");
    let keys = serving(&[&signer]);
    let server = key_server(&keys);
    let timing = FetchTiming {
        min_demand_interval: Duration::ZERO,
        ..NO_AUTOMATIC_FETCH
    };
    let source = settings(KeySource::Url(server.url("/jwks?key=hunter2")));
    let sets = KeySets::with_timing(&[source], &ClientTls::default(), None, timing).unwrap();
    wait_for_fetches(&sets, 1);
    assert_eq!(sets.fetch_failure(), None);

    let served = keys.lock().unwrap().take();
    remote_keys(&sets).request_refresh();
    wait_for_fetches(&sets, 2);
    let expected = format!("key set \"main\": {}: HTTP status 503", server.url("/jwks"));
    assert_eq!(sets.fetch_failure(), Some(expected));

    *keys.lock().unwrap() = served;
    remote_keys(&sets).request_refresh();
    wait_for_fetches(&sets, 3);
    assert_eq!(sets.fetch_failure(), None);
}

#[test]
fn failed_fetches_are_retried() {
    let signer = Signer::es256("k");
    let set = Signer::jwk_set(&[&signer]);
    let failed = AtomicBool::new(false);
    let server = TestServer::new(move |_| {
        if failed.swap(true, Ordering::SeqCst) {
            ServerAction::Send(ok_response(&set))
        } else {
            ServerAction::Cut(Vec::new())
        }
    });
    let timing = FetchTiming {
        retry_interval: Duration::from_millis(20),
        ..NO_AUTOMATIC_FETCH
    };
    let source = settings(KeySource::Url(server.url("/")));
    let sets = KeySets::with_timing(&[source], &ClientTls::default(), None, timing).unwrap();
    wait_for_fetches(&sets, 2);
    assert!(is_valid(&sets, &signer.token(CLAIMS)));
}

#[test]
fn keys_are_fetched_over_tls_with_a_private_ca() {
    let authority = TestCa::new(&["localhost"]);
    let signer = Signer::es256("k");
    let set = Signer::jwk_set(&[&signer]);
    let server = TestServer::with_tls(&authority, move |_| ServerAction::Send(ok_response(&set)));
    let url = format!("https://localhost:{}/jwks", server.address.port());
    let source = [settings(KeySource::Url(url))];
    let trusting = KeySets::new(&source, &authority.client(false), None).unwrap();
    wait_for_fetches(&trusting, 1);
    assert!(is_valid(&trusting, &signer.token(CLAIMS)));
    let stranger = TestCa::new(&["localhost"]).client(false);
    let untrusting = KeySets::new(&source, &stranger, None).unwrap();
    wait_for_fetches(&untrusting, 1);
    assert!(is_unavailable(&untrusting, &signer.token(CLAIMS)));
}

#[test]
fn the_thread_ends_when_the_sets_are_dropped() {
    let server = key_server(&serving(&[&Signer::es256("k")]));
    let sets = sets(KeySource::Url(server.url("/")));
    wait_for_fetches(&sets, 1);
    let (ended, end) = mpsc::channel();
    remote_keys(&sets).notify_on_exit(ended);
    drop(sets);
    // The background thread drops the other end of the channel when it exits.
    assert_eq!(
        end.recv_timeout(TEST_TIMEOUT),
        Err(mpsc::RecvTimeoutError::Disconnected)
    );
}
