use super::*;

const SHA512_HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";
const PBKDF2_HASH: &str = "$7$101$aXGZRuPbBhwJMheU$E0WDAXk0cC4HMsCwL4fhFOGWGyjqRWtSI2fsOvlZQnBoifQD8NT7A2nizhZz9MFMTTO7Ok4CNIYiOio6LpmzAA==";

fn parse(text: &str) -> PasswordFile {
    PasswordFile::parse(Path::new("passwd"), text)
}

#[test]
fn accepts_only_listed_users() {
    let file = parse(&format!(
        "# staff\n\nbob:{SHA512_HASH}\r\n  eve smith:{PBKDF2_HASH}  \n"
    ));
    for user in ["bob", "eve smith"] {
        assert_eq!(file.verify(user, b"correct horse"), Ok(true), "{user}");
        assert_eq!(file.verify(user, b"wrong horse"), Ok(false), "{user}");
    }
    for user in ["", "Bob", "bob ", "eve", "# staff"] {
        assert_eq!(file.verify(user, b"correct horse"), Ok(false), "{user}");
    }
    let mut users: Vec<_> = file.users().collect();
    users.sort_unstable();
    assert_eq!(users, ["bob", "eve smith"]);
}

#[test]
fn unknown_user_takes_the_time_of_a_known_one() {
    let file = parse(&format!("bob:{PBKDF2_HASH}\n"));
    let candidate = file.candidate("nobody");
    assert!(!candidate.exists);
    assert_eq!(*candidate.hash, PasswordHash::parse(PBKDF2_HASH).unwrap());

    // Each unknown user always gets the same substitute hash, and different unknown users may get different ones.
    let file = parse(&format!("bob:{PBKDF2_HASH}\neve:{SHA512_HASH}\n"));
    let is_slow = |user: &str| file.candidate(user).hash.is_slow();
    let met: Vec<bool> = (0..64)
        .map(|number| is_slow(&format!("user {number}")))
        .collect();
    assert!(met.contains(&true) && met.contains(&false));
    assert!((0..64).all(|number| is_slow(&format!("user {number}")) == met[number]));
}

#[test]
fn empty_file_rejects_everyone_in_the_usual_time() {
    let file = parse("# nobody yet\n");
    assert!(file.candidate("bob").hash.is_slow());
    assert_eq!(file.verify("bob", b""), Ok(false));
    assert_eq!(file.users().count(), 0);
}

#[test]
fn invalid_line_is_skipped_with_a_solution() {
    for (line, expected) in [
        (
            "bob",
            "not a line of the form user:hash; add users with `dunlin passwd`",
        ),
        (":x", "the user name before the colon is missing"),
        (
            "bob:hunter2",
            "the password is not hashed; set a new password with `dunlin passwd`",
        ),
        ("bob:", "the hash is missing; set"),
    ] {
        let file = parse(&format!("# x\n{line}\neve:{SHA512_HASH}\n"));
        assert_eq!(file.verify("eve", b"correct horse"), Ok(true));
        assert_eq!(file.users().collect::<Vec<_>>(), ["eve"]);
        let [problem] = file.problems() else {
            panic!("{line}: {:?}", file.problems());
        };
        let message = problem.to_string();
        let expected = format!("passwd:2: {expected}");
        assert!(message.starts_with(&expected), "{message}");
        assert!(!message.contains("hunter2"));
    }
    let many = parse(&"x\n".repeat(25));
    let last = many.problems().last().map(ToString::to_string);
    assert_eq!(last.as_deref(), Some("passwd: 15 more invalid lines"));
}

#[test]
fn later_line_of_the_same_user_wins() {
    let file = parse(&format!(
        "bob:{}\nbob:{SHA512_HASH}\n",
        SHA512_HASH.replace("Kl3", "Kl4")
    ));
    assert_eq!(file.verify("bob", b"correct horse"), Ok(true));
    let message = file.problems()[0].to_string();
    assert_eq!(
        message,
        "passwd:2: duplicate user \"bob\"; this line is used, delete the earlier one"
    );
}

#[test]
fn users_of_an_emptied_file_return_only_with_their_password() {
    let hash = |salt: &str| format!("$6${}${}==", salt.repeat(16), "A".repeat(86));
    let (old, new) = (hash("A"), hash("B"));
    let path = tempfile::NamedTempFile::new().unwrap();
    let save = |earlier: &Arc<PasswordFile>, text: &str| {
        std::fs::write(&path, text).unwrap();
        earlier.reload(path.path()).unwrap()
    };
    let first = PasswordFile::parse(path.path(), &format!("ada:{old}\nbob:{old}\n"));
    let first = Arc::new(first);
    let emptied = save(&first, "");
    assert!(
        emptied.looks_truncated_with_users_missing()
            && emptied.deleted_since(&first).next().is_none()
    );
    let restored = save(&emptied, &format!("ada:{old}\nbob:{new}\n"));
    assert_eq!(Vec::from_iter(restored.deleted_since(&emptied)), ["bob"]);
}
