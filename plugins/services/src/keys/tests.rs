//! Tests of token verification with valid and forged tokens.

use std::time::Duration;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::test_server::{TEST_TIMEOUT, TestServer};

mod refresh;
mod signer;

use signer::{Signer, encode_base64url};

const NOW: u64 = 1_000_000;
const CLAIMS: &str = r#"{"sub":"lamp","exp":1000300}"#;

/// Interval that is long enough to prevent automatic fetches during a test.
const NEVER: Duration = Duration::from_secs(3600);

const NO_AUTOMATIC_FETCH: FetchTiming = FetchTiming {
    refresh_interval: NEVER,
    retry_interval: NEVER,
    min_demand_interval: NEVER,
    timeout: TEST_TIMEOUT,
};

fn settings(source: KeySource) -> KeySetSettings {
    KeySetSettings {
        name: "main".to_owned(),
        source,
        issuers: Vec::new(),
        audiences: Vec::new(),
        algorithms: Vec::new(),
    }
}

fn create(settings: &[KeySetSettings]) -> Result<KeySets, SettingsError> {
    KeySets::new(settings, &ClientTls::default(), None)
}

fn sets(source: KeySource) -> KeySets {
    KeySets::with_timing(
        &[settings(source)],
        &ClientTls::default(),
        None,
        NO_AUTOMATIC_FETCH,
    )
    .unwrap()
}

fn accepting(source: KeySource, algorithms: &[&str]) -> Result<KeySets, String> {
    let algorithms = algorithms.iter().map(|name| (*name).to_owned()).collect();
    create(&[KeySetSettings {
        algorithms,
        ..settings(source)
    }])
    .map_err(|error| error.to_string())
}

fn verify(sets: &KeySets, token: &str) -> Result<String, TokenError> {
    sets.verify("main", token, NOW)
}

fn is_valid(sets: &KeySets, token: &str) -> bool {
    verify(sets, token).as_deref() == Ok(CLAIMS)
}

fn is_unavailable(sets: &KeySets, token: &str) -> bool {
    matches!(verify(sets, token), Err(TokenError::Unavailable(_)))
}

fn secret() -> KeySource {
    KeySource::Secret(signer::SECRET.to_vec())
}

/// Key file in a temporary directory.
struct KeyFile(TempDir);

impl KeyFile {
    fn new(content: &str) -> Self {
        let file = Self(tempfile::tempdir().unwrap());
        file.write(content);
        file
    }

    /// Replaces the key file atomically.
    fn write(&self, content: &str) {
        let next = self.0.path().join("next");
        std::fs::write(&next, content).unwrap();
        std::fs::rename(next, self.path()).unwrap();
    }

    fn path(&self) -> std::path::PathBuf {
        self.0.path().join("keys")
    }

    fn source(&self) -> KeySource {
        KeySource::File(self.path())
    }
}

#[test]
fn a_token_of_each_algorithm_is_verified_with_a_key_from_a_set_and_from_pem() {
    for signer in Signer::all_public("k") {
        let token = signer.token(CLAIMS);
        let set = KeyFile::new(&Signer::jwk_set(&[&signer]));
        assert!(
            is_valid(&sets(set.source()), &token),
            "{}",
            signer.algorithm
        );
        let pem = KeyFile::new(&signer.public_pem());
        assert!(
            is_valid(&sets(pem.source()), &token),
            "{}",
            signer.algorithm
        );
    }
    for algorithm in ["HS256", "HS384", "HS512"] {
        let token = Signer::secret(algorithm).token(CLAIMS);
        assert!(is_valid(&sets(secret()), &token), "{algorithm}");
    }
}

#[test]
fn ed25519_and_eddsa_are_synonyms_in_tokens_keys_and_settings() {
    let signer = Signer::ed("k");
    let token = |name: &str| signer.token_with_header(&format!(r#"{{"alg":"{name}"}}"#), CLAIMS);
    let jwks = |members: &str| {
        Signer::jwk_set(&[&signer]).replace(r#""use""#, &format!(r#"{members}"use""#))
    };
    let keys = [
        signer.public_pem(),
        jwks(""),
        jwks(r#""alg":"EdDSA","#),
        jwks(r#""alg":"Ed25519","#),
    ];
    for key in keys {
        let file = KeyFile::new(&key);
        for accepted in [&[][..], &["EdDSA"], &["Ed25519"], &["EdDSA", "Ed25519"]] {
            let sets = accepting(file.source(), accepted).unwrap();
            for name in ["EdDSA", "Ed25519"] {
                assert!(is_valid(&sets, &token(name)), "{name} {accepted:?} {key}");
            }
            assert!(!is_valid(&sets, &token("Ed448")));
        }
    }
    let file = KeyFile::new(&signer.public_pem());
    let others = accepting(file.source(), &["ES256"]).unwrap();
    assert!(!is_valid(&others, &token("Ed25519")));
}

/// Verifies the example tokens from RFC 7515, A.1 and A.3, and RFC 8037, A.4.
#[test]
fn examples_from_the_rfcs_are_verified() {
    let decode = |text: &str| {
        use base64::Engine;
        base64::engine::general_purpose::URL_SAFE_NO_PAD
            .decode(text)
            .unwrap()
    };
    let claims = "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
    let hs = format!(
        "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.{claims}.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
    );
    let key =
        "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow";
    let sets_of_secret = sets(KeySource::Secret(decode(key)));
    assert!(sets_of_secret.verify("main", &hs, 1_300_819_379).is_ok());
    let late = sets_of_secret.verify("main", &hs, 1_300_819_410);
    assert_eq!(late, Err(TokenError::Expired));

    let es = format!(
        "eyJhbGciOiJFUzI1NiJ9.{claims}.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q"
    );
    let file = KeyFile::new(
        r#"{"keys":[{"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#,
    );
    let verified = sets(file.source()).verify("main", &es, 1_300_819_379);
    assert_eq!(verified.unwrap().into_bytes(), decode(claims));

    let ed = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc.hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
    let token = UnverifiedToken::parse(ed).unwrap();
    let point = decode("11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
    let key = Key::from_point(Algorithm::EdDSA, &point).unwrap();
    assert!(key.verifies(token.algorithm, token.message, &token.signature));
}

#[test]
fn a_token_that_was_changed_is_invalid() {
    let signer = Signer::es256("k");
    let file = KeyFile::new(&Signer::jwk_set(&[&signer]));
    let sets = sets(file.source());
    let token = signer.token(CLAIMS);
    let [header, _, signature] = token.split('.').collect::<Vec<_>>().try_into().unwrap();
    let other = encode_base64url(r#"{"sub":"root","exp":1000300}"#);
    assert_eq!(
        verify(&sets, &format!("{header}.{other}.{signature}")),
        Err(TokenError::Invalid)
    );
    let mut cut = token.clone();
    cut.truncate(token.len() - 4);
    assert_eq!(verify(&sets, &cut), Err(TokenError::Invalid));
    let unsigned = &token[..token.len() - signature.len()];
    assert_eq!(verify(&sets, unsigned), Err(TokenError::Invalid));
    assert!(is_valid(&sets, &token));
}

#[test]
fn a_token_without_a_signature_is_invalid() {
    let signer = Signer::es256("k");
    let file = KeyFile::new(&Signer::jwk_set(&[&signer]));
    for sets in [sets(file.source()), sets(secret())] {
        for alg in ["none", "None", "NONE", "nOnE"] {
            let header = encode_base64url(format!(r#"{{"alg":"{alg}"}}"#));
            for signature in ["", "AAAA"] {
                let token = format!("{header}.{}.{signature}", encode_base64url(CLAIMS));
                assert_eq!(verify(&sets, &token), Err(TokenError::Invalid), "{alg}");
            }
        }
    }
}

#[test]
fn a_public_key_is_never_used_as_a_secret() {
    for signer in Signer::all_public("k") {
        let pem = signer.public_pem();
        let file = KeyFile::new(&pem);
        let sets = sets(file.source());
        for secret in [
            pem.as_bytes(),
            pem.trim_end().as_bytes(),
            &signer.public_der(),
        ] {
            let forged = Signer::with_secret("HS256", secret).token(CLAIMS);
            assert_eq!(verify(&sets, &forged), Err(TokenError::Invalid));
        }
    }
}

#[test]
fn the_algorithm_must_match_the_signature() {
    let rsa = Signer::rsa("RS256", "k");
    let file = KeyFile::new(&Signer::jwk_set(&[&rsa]));
    let sets = sets(file.source());
    for alg in ["RS384", "RS512", "PS256", "ES256", "EdDSA", "HS256"] {
        let token = rsa.token_with_header(&format!(r#"{{"alg":"{alg}","kid":"k"}}"#), CLAIMS);
        assert_eq!(verify(&sets, &token), Err(TokenError::Invalid), "{alg}");
    }
}

#[test]
fn a_token_is_verified_with_the_key_that_it_names() {
    let (one, two) = (Signer::es256("one"), Signer::es256("two"));
    let file = KeyFile::new(&Signer::jwk_set(&[&one, &two]));
    let sets = sets(file.source());
    for (id, fits) in [
        (r#","kid":"one""#, true),
        (r#","kid":"two""#, false),
        (r#","kid":"three""#, false),
        (r#","kid":"""#, false),
        ("", true),
    ] {
        let token = one.token_with_header(&format!(r#"{{"alg":"ES256"{id}}}"#), CLAIMS);
        let expected = fits.then(|| CLAIMS.to_owned()).ok_or(TokenError::Invalid);
        assert_eq!(verify(&sets, &token), expected, "{id}");
    }
}

#[test]
fn only_listed_algorithms_are_accepted() {
    let file = KeyFile::new(&Signer::jwk_set(&[&Signer::rsa("RS256", "k")]));
    let only_ps = accepting(file.source(), &["PS256"]).unwrap();
    assert!(is_valid(&only_ps, &Signer::rsa("PS256", "k").token(CLAIMS)));
    let other = verify(&only_ps, &Signer::rsa("RS256", "k").token(CLAIMS));
    assert_eq!(other, Err(TokenError::Invalid));
    let only_hs512 = accepting(secret(), &["HS512"]).unwrap();
    assert!(is_valid(
        &only_hs512,
        &Signer::secret("HS512").token(CLAIMS)
    ));
    assert!(!is_valid(
        &only_hs512,
        &Signer::secret("HS256").token(CLAIMS)
    ));
}

#[test]
fn a_key_with_an_algorithm_accepts_no_other() {
    let set = Signer::jwk_set(&[&Signer::rsa("RS256", "k")]);
    let file = KeyFile::new(&set.replace(r#""kty""#, r#""alg":"RS256","kty""#));
    let sets = sets(file.source());
    assert!(is_valid(&sets, &Signer::rsa("RS256", "k").token(CLAIMS)));
    assert!(!is_valid(&sets, &Signer::rsa("PS256", "k").token(CLAIMS)));
}

#[test]
fn invalid_settings_are_rejected() {
    let file = KeyFile::new(&Signer::es256("k").public_pem());
    for (source, algorithms) in [
        (file.source(), &["HS256"][..]),
        (file.source(), &["none"]),
        (file.source(), &["es256"]),
        (secret(), &["RS256"]),
        (KeySource::Secret(vec![1; 31]), &[]),
        (KeySource::File("/nowhere/keys".into()), &[]),
        (KeySource::File("/dev/zero".into()), &[]),
        (KeySource::Url("ftp://127.0.0.1/keys".to_owned()), &[]),
        (KeySource::Url("/keys".to_owned()), &[]),
    ] {
        let error = accepting(source, algorithms).unwrap_err();
        assert!(error.contains("main"), "{error}");
    }
    let twice = [settings(secret()), settings(secret())];
    assert!(create(&twice).is_err());
}

#[test]
fn the_query_of_a_url_is_checked_but_never_quoted() {
    let server = TestServer::with_body("");
    for (url, cause) in [
        (server.url("/keys?key=hunter2 x"), "must not contain ' '"),
        (server.url("/keys?key=hunter2\n"), "must not contain '\\n'"),
        (server.url("?key=hunter2") + &"x".repeat(9_000), "too long"),
        ("/keys?key=hunter2".into(), "not an absolute URL"),
        (
            "/keys?key=hunter2&from=https://".into(),
            "not an absolute URL",
        ),
    ] {
        let error = accepting(KeySource::Url(url), &[]).unwrap_err();
        assert!(
            error.contains(cause) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn times_issuer_and_audience_are_checked_after_the_signature() {
    let signer = Signer::secret("HS256");
    let list = |text: &str| vec![text.to_owned()];
    let strict = create(&[KeySetSettings {
        issuers: list("https://idp.example"),
        audiences: list("mqtt"),
        ..settings(secret())
    }])
    .unwrap();
    let table = [
        (
            r#"{"exp":1000300,"iss":"https://idp.example","aud":"mqtt"}"#,
            None,
        ),
        (
            r#"{"exp":999971,"iss":"https://idp.example","aud":["x","mqtt"]}"#,
            None,
        ),
        (
            r#"{"exp":999970,"iss":"https://idp.example","aud":"mqtt"}"#,
            Some(TokenError::Expired),
        ),
        (
            r#"{"exp":1000300,"nbf":1000031,"iss":"https://idp.example","aud":"mqtt"}"#,
            Some(TokenError::Expired),
        ),
        (
            r#"{"exp":1000300,"nbf":1000030,"iss":"https://idp.example","aud":"mqtt"}"#,
            None,
        ),
        (
            r#"{"exp":1000300,"iss":"https://evil.example","aud":"mqtt"}"#,
            Some(TokenError::Claims),
        ),
        (
            r#"{"exp":1000300,"iss":"https://idp.example","aud":"web"}"#,
            Some(TokenError::Audience),
        ),
        (
            r#"{"exp":1000300,"iss":"https://idp.example"}"#,
            Some(TokenError::Audience),
        ),
        (
            r#"{"iss":"https://idp.example","aud":"mqtt"}"#,
            Some(TokenError::Claims),
        ),
        (
            r#"{"exp":"1000300","iss":"https://idp.example","aud":"mqtt"}"#,
            Some(TokenError::Claims),
        ),
        ("[1]", Some(TokenError::Invalid)),
        ("", Some(TokenError::Invalid)),
    ];
    for (claims, error) in table {
        let token = signer.token(claims);
        // Verifies each token twice, because the second result may come from the token cache.
        for _ in 0..2 {
            assert_eq!(verify(&strict, &token).err(), error, "{claims}");
        }
        let forged = Signer::with_secret("HS256", &[7; 32]).token(claims);
        assert_eq!(
            verify(&strict, &forged),
            Err(TokenError::Invalid),
            "{claims}"
        );
    }
}

#[test]
fn cached_tokens_expire() {
    let sets = sets(secret());
    let token = Signer::secret("HS256").token(CLAIMS);
    assert!(sets.verify("main", &token, 1_000_300).is_ok());
    assert!(sets.verify("main", &token, 1_000_329).is_ok());
    assert_eq!(
        sets.verify("main", &token, 1_000_330),
        Err(TokenError::Expired)
    );
}

#[test]
fn key_sets_are_independent() {
    let other = KeySetSettings {
        name: "other".to_owned(),
        ..settings(KeySource::Secret(vec![9; 32]))
    };
    let sets = create(&[settings(secret()), other]).unwrap();
    let token = Signer::secret("HS256").token(CLAIMS);
    assert!(sets.verify("main", &token, NOW).is_ok());
    assert_eq!(sets.verify("other", &token, NOW), Err(TokenError::Invalid));
    let missing = sets.verify("third", &token, NOW);
    assert!(matches!(missing, Err(TokenError::Unavailable(why)) if why.contains("third")));
}

#[test]
fn a_secret_is_never_shown() {
    let settings = settings(KeySource::Secret(
        b"0123456789abcdef0123456789abcdef".to_vec(),
    ));
    let sets = create(std::slice::from_ref(&settings)).unwrap();
    let shown = format!("{settings:?} {sets:?}");
    assert!(
        !shown.contains("0123456789") && !shown.contains("48, 49"),
        "{shown}"
    );
}

#[test]
fn a_token_of_more_than_64_kib_is_too_large() {
    let signer = Signer::secret("HS256");
    let claims = |bytes: usize| format!(r#"{{"exp":1000300,"x":"{}"}}"#, "x".repeat(bytes));
    let sets = sets(secret());
    assert!(verify(&sets, &signer.token(&claims(49_000))).is_ok());
    let token = signer.token(&claims(49_200));
    assert_eq!(
        verify(&sets, &token),
        Err(TokenError::TooLarge(token.len()))
    );
}

proptest! {
    #[test]
    fn garbage_is_invalid(token in "\\PC{0,120}", parts in "[A-Za-z0-9_-]{0,40}(\\.[A-Za-z0-9_-]{0,40}){0,3}") {
        let sets = sets(secret());
        prop_assert_eq!(verify(&sets, &token), Err(TokenError::Invalid));
        prop_assert_eq!(verify(&sets, &parts), Err(TokenError::Invalid));
    }

    #[test]
    fn a_token_with_a_changed_character_is_invalid(at: prop::sample::Index, other in "[A-Za-z0-9_.-]") {
        let sets = sets(secret());
        let token = Signer::secret("HS256").token(CLAIMS);
        let at = at.index(token.len());
        let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
        prop_assert_eq!(is_valid(&sets, &changed), changed == token);
    }
}
