//! Invariants that hold for any input. The fuzz targets check them, and the tests check them on the seed corpus.

use std::path::Path;

use dunlin_auth::{
    AccessRequest, AclFile, Action, Authorizer, Coverage, Decision, EmqxScheme, PasswordFile,
    PasswordHash, Principal,
};
use dunlin_topic::{TopicFilter, TopicName};

/// Parses an ACL file. After a NUL, the input may contain a client ID, a user name and a topic filter, one per line.
///
/// Checks that a parsed ACL file never panics, and that `topic_filter_coverage` agrees with individual decisions.
pub fn acl(input: &[u8]) {
    let Ok(input) = std::str::from_utf8(input) else {
        return;
    };
    let (text, request) = input.split_once('\0').unwrap_or((input, "c\nu\n#"));
    let acl = match AclFile::parse(Path::new("acl"), text) {
        Ok(acl) => acl,
        Err(error) => return assert!(error.line.is_some_and(|line| line <= text.lines().count())),
    };
    let mut request = request.splitn(3, '\n');
    let client_id = request.next().unwrap_or("");
    let principal = Principal::new(client_id, request.next().map(Into::into));
    let Ok(filter) = TopicFilter::new(request.next().unwrap_or("#")) else {
        return;
    };
    let topic_filter_coverage = acl.topic_filter_coverage(&principal, filter);
    // Replaces the wildcards of the filter with each of these levels, to get topic names that the filter probably
    // matches.
    for level in ["", "a", "$a"] {
        let name = filter.as_str().replace(['+', '#'], level);
        let Ok(name) = TopicName::new(&name) else {
            continue;
        };
        if !filter.matches(name) {
            continue;
        }
        let expected = match topic_filter_coverage {
            Coverage::All => Decision::Allow,
            Coverage::None => Decision::Deny,
            Coverage::Mixed => continue,
        };
        assert_eq!(
            acl.authorize(&principal, &AccessRequest::new(Action::Receive, name))
                .decision,
            expected,
            "{name}"
        );
    }
}

/// Parses a password file and checks that the line numbers in error messages exist in the file.
pub fn password(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else {
        return;
    };
    let file = PasswordFile::parse(Path::new("passwd"), text);
    for user in file.users() {
        assert!(!user.is_empty() && !user.contains([':', '\n']));
    }
    // Passwords are only verified if all hashes are single rounds of SHA-512 (`$6$`). Other hashes are too slow for
    // fuzzing.
    let is_quick = text.lines().all(|line| line.contains(":$6$"));
    if is_quick && let Some(user) = file.users().next() {
        assert_eq!(file.verify(user, input), Ok(false));
    }
    for problem in file.problems() {
        assert!(problem.line.is_none_or(|line| line <= text.lines().count()));
    }
}

/// Parses the text after `$emqx$`, and checks that an accepted hash can be verified and is not its own password.
pub fn emqx_hash(input: &[u8]) {
    let fields = String::from_utf8_lossy(input);
    let text = format!("{}{fields}", EmqxScheme::PREFIX);
    let Ok(hash) = PasswordHash::parse(&text) else {
        return;
    };
    let [_, parameter, _, digest] = Vec::from_iter(fields.split('$'))[..] else {
        panic!("wrong number of fields: {text}");
    };
    // Many rounds of PBKDF2 are too slow for fuzzing.
    if !parameter.parse::<u32>().is_ok_and(|rounds| rounds > 16) {
        assert_eq!(hash.verify(text.as_bytes()), Ok(false));
        assert_eq!(hash.verify(digest.as_bytes()), Ok(false));
    }
}
