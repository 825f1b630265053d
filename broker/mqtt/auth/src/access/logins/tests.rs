use std::path::Path;
use std::sync::Arc;

use LoginStatus::{Deleted, Refused, Valid};

use super::*;
use crate::{
    AuthOutcome, Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Grant,
    ManagedAccess, PasswordAuthenticator,
};

/// Hash of the password "correct horse".
const HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";

/// Plugin that accepts the password "token" as the user `ada`.
struct Tokens;

impl Authenticator for Tokens {
    fn authenticate<'a>(&'a self, it: &'a ConnectRequest) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(async {
            match it.password.as_deref() {
                Some(b"token") => {
                    AuthenticatorOutcome::Granted(Grant::for_user(Some("ada".into())))
                }
                _ => AuthenticatorOutcome::Next,
            }
        })
    }
}

/// Returns a policy with a plugin, a password file in which `H` stands for a hash, and managed users.
fn policy(file: &str, managed: &[(&str, u64)]) -> AccessPolicy {
    let file = PasswordFile::parse(Path::new("users"), &file.replace('H', HASH));
    let file = PasswordAuthenticator::new(file, Arc::default()).expect("randomness");
    let users = managed.iter();
    let users = users.map(|(name, generation)| ((*name).into(), HASH.into(), *generation));
    let managed = ManagedAccess::new(Arc::default()).expect("randomness");
    AccessPolicy::new(AllowAnonymous::No)
        .with_authenticator(Arc::new(Tokens))
        .with_password_file("users".into(), file)
        .with_managed_users_enabled(false)
        .with_managed(&managed.with_users(Arc::new(Vec::from_iter(users))))
}

/// Returns the login, or the cause that the operator sees.
async fn log_in(policy: &AccessPolicy, user: &str, password: &str) -> Result<Login, String> {
    let request = ConnectRequest {
        username: Some(user.into()),
        password: (!password.is_empty()).then(|| password.to_owned().into()),
        ..ConnectRequest::default()
    };
    match policy.authenticate(&request).await {
        AuthOutcome::Granted(grant) => Ok(grant.login),
        AuthOutcome::Denied { details, .. } => Err(details.unwrap_or_default()),
        AuthOutcome::Continue(_) => panic!("no enhanced authentication"),
    }
}

#[tokio::test]
async fn only_the_source_of_a_login_deletes_its_user() {
    let status =
        |login, file, managed: &[_]| policy(file, managed).login_status(login, Some("ada"), false);
    let both = policy("ada:H\n", &[("ada", 3)]);
    let file = log_in(&both, "ada", "correct horse").await.expect("a user");
    for (text, expected) in [
        ("ada:H\n", Valid),
        ("bob:H\n", Deleted),
        ("# no users\n", Deleted),
        ("# deleted user ada:1\nada:H\n", Deleted),
        ("# deleted user bob:1\nada:H\n", Valid),
        // These files may be damaged.
        ("", Refused),
        ("bob:H\ncarl:$6$Mpb", Refused),
        ("ada:disabled\nbob:H\n", Refused),
    ] {
        assert_eq!(status(file, text, &[("ada", 3)]), expected, "{text:?}");
    }
    let managed = log_in(&policy("", &[("ada", 3)]), "ada", "correct horse").await;
    let managed = managed.expect("a user");
    assert_eq!(status(managed, "", &[("ada", 3)]), Valid);
    assert_eq!(status(managed, "", &[("ada", 5)]), Deleted);
    assert_eq!(status(managed, "ada:H\n", &[]), Deleted);
    let without_sources = AccessPolicy::new(AllowAnonymous::No);
    for login in [file, managed] {
        assert_eq!(
            without_sources.login_status(login, Some("ada"), false),
            Refused
        );
    }
}

#[tokio::test]
async fn a_new_user_displaces_only_clients_that_could_not_log_in_again() {
    let (before, after) = (policy("", &[]), policy("", &[("ada", 1)]));
    for (sent, expected) in [("ada", Refused), ("jwt", Valid)] {
        let login = log_in(&before, sent, "token").await.expect("a token");
        assert_eq!(before.login_status(login, Some("ada"), false), Valid);
        assert_eq!(after.login_status(login, Some("ada"), false), expected);
    }
    let unverified = log_in(&AccessPolicy::allow_all(), "ada", "").await;
    let status = after.login_status(unverified.expect("no check"), Some("ada"), true);
    assert_eq!(status, Refused);
}

#[test]
fn without_a_plugin_a_further_user_ends_no_login() {
    assert!(policy("", &[]).may_lose_logins_to_new_users());
    let with_user = |name: &str| {
        let users = vec![(name.to_owned(), HASH.to_owned(), 1_u64)];
        let managed = ManagedAccess::new(Arc::default()).expect("randomness");
        let configured = AccessPolicy::allow_all().with_managed_users_enabled(false);
        configured.with_managed(&managed.with_users(Arc::new(users)))
    };
    let before = with_user("bob");
    let after = with_user("ada");
    assert!(!after.may_lose_logins_to_new_users());
    for login in (1..=6).map(Login::decode) {
        let status = |policy: &AccessPolicy| policy.login_status(login, Some("ada"), true);
        assert!(status(&after) <= status(&before), "{login:?}");
    }
}

#[test]
fn logins_of_other_nodes_and_older_releases_get_a_source() {
    let policy = policy("# deleted user ada:2\nada:H\n", &[("bob", 0)]);
    let status = |login, user| policy.login_status(login, Some(user), false);
    for login in [Login::Unknown, Login::PasswordFile(UserGeneration::new(0))] {
        assert_eq!(
            status(
                policy.localize_login_from_other_node(login, Some("ada")),
                "ada"
            ),
            Valid
        );
    }
    assert_eq!(status(policy.infer_login(Some("ada")), "ada"), Deleted);
    assert_eq!(status(policy.infer_login(Some("bob")), "bob"), Valid);
    assert_eq!(
        status(policy.infer_login(Some("eve")), "eve"),
        Valid,
        "the plugin may know her"
    );
    let file = PasswordFile::parse(Path::new("users"), &format!("ada:{HASH}\n"));
    let file = PasswordAuthenticator::new(file, Arc::default()).expect("randomness");
    let policy = AccessPolicy::allow_all().with_password_file("users".into(), file);
    let login = policy.infer_login(Some("eve"));
    assert_eq!(policy.login_status(login, Some("eve"), true), Deleted);
}

#[tokio::test]
async fn the_operator_learns_which_credential_was_wrong() {
    let policy = policy("ada:H\n", &[("bob", 1)]);
    for (user, password, cause) in [
        ("ada", "x", "wrong password"),
        ("bob", "x", "wrong password"),
        ("bob", "", "no password"),
        ("eve", "x", "unknown user"),
    ] {
        assert_eq!(log_in(&policy, user, password).await, Err(cause.into()));
    }
}

#[tokio::test]
async fn only_another_hash_of_its_own_user_changes_the_password_of_a_login() {
    let other = HASH.replace("$6$M", "$6$N");
    let with_hashes = |file: &str, ada: &str| {
        let users: Vec<(String, String, u64)> = vec![("ada".into(), ada.into(), 0)];
        let managed = ManagedAccess::new(Arc::default()).expect("randomness");
        let file = PasswordFile::parse(Path::new("users"), file);
        let file = PasswordAuthenticator::new(file, Arc::default()).expect("randomness");
        AccessPolicy::new(AllowAnonymous::No)
            .with_password_file("users".into(), file)
            .with_managed_users_enabled(false)
            .with_managed(&managed.with_users(Arc::new(users)))
    };
    let earlier = with_hashes(&format!("bob:{HASH}\n"), HASH);
    let rewritten = with_hashes(&format!("eve:{other}\nbob:{HASH}\n"), HASH);
    let new_in_file = with_hashes(&format!("bob:{other}\n"), HASH);
    let new_managed = with_hashes(&format!("bob:{HASH}\n"), &other);
    let overridden = with_hashes(&format!("ada:{other}\nbob:{HASH}\n"), HASH);
    for (user, expected) in [
        ("ada", [false, false, true, true]),
        ("bob", [false, true, false, false]),
    ] {
        let request = ConnectRequest {
            username: Some(user.into()),
            password: Some("correct horse".to_owned().into()),
            ..ConnectRequest::default()
        };
        let AuthOutcome::Granted(grant) = earlier.authenticate(&request).await else {
            panic!("{user} has the right password");
        };
        let changed = [&rewritten, &new_in_file, &new_managed, &overridden]
            .map(|policy| policy.has_changed_password(Some(user), grant.password_version));
        assert_eq!(changed, expected, "{user}");
        // A plugin may grant the same name without this password.
        assert!(!overridden.has_changed_password(Some(user), None));
    }
}
