//! Checks of the admin address, its tokens and its sign-in.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_topic::tenant;

use super::listeners::check_tls;
use crate::schema::checker::{Checker, FileChecks};
use crate::schema::diagnostic::InvalidConfig;
use crate::sections::admin::AdminConfig;
use crate::sections::admin_token::{TokenError, TokenSecret};
use crate::sections::oidc::OidcConfig;

/// Error for an entry of `admin.tokens` with the value of `admin.token`.
const SAME_AS_ADMIN_TOKEN: &str = "is also the node's `admin.token`; if `DUNLIN__ADMIN__TOKEN` is set for commands, \
                                       unset it before you start a broker";

pub fn check(admin: &AdminConfig, checker: &mut Checker<'_>) {
    if let Some(tls) = admin.listener_tls() {
        check_tls(&tls, "admin.tls", checker);
    }
    if let Some(oidc) = &admin.oidc {
        check_oidc(oidc, checker);
    }
    let mut names = BTreeSet::from_iter(admin.token.as_ref().map(|_| "admin"));
    for (index, token) in admin.tokens.iter().enumerate() {
        let path = format!("admin.tokens[{index}]");
        check_tenant(token.tenant.as_deref(), &path, checker);
        if let Err(problem) = token.check_topics() {
            checker.report_error(&format!("{path}.topics"), &problem);
        }
        if token.name.is_empty() {
            let text = "is missing; it identifies the token in the log";
            checker.report_error(&format!("{path}.name"), text);
        } else if !names.insert(token.name.as_str()) {
            let text = format!("another token is already named {:?}", token.name);
            checker.report_error(&format!("{path}.name"), &text);
        }
    }
    check_secrets(admin, checker);
}

impl AdminConfig {
    /// Reads the tokens in files and variables. Adding the managed settings to a configuration doesn't.
    ///
    /// # Errors
    /// A token cannot be read, is invalid, or is used twice.
    pub fn check_token_files(&self) -> Result<(), InvalidConfig> {
        let origins = BTreeMap::new();
        let mut checker = Checker::new(&origins, FileChecks::Required);
        check_secrets(self, &mut checker);
        if checker.errors.is_empty() {
            Ok(())
        } else {
            Err(InvalidConfig(checker.errors))
        }
    }
}

fn check_secrets(admin: &AdminConfig, checker: &mut Checker<'_>) {
    let mut digest_of = |key: &str, token: Option<&TokenSecret>| {
        let digest = match token {
            Some(token) if token.reference().is_some() && !checker.checks_files() => return None,
            Some(token) => token.digest(),
            None => Err(TokenError::TooShort),
        };
        digest
            .inspect_err(|error| checker.report_error(key, &error.to_string()))
            .ok()
    };
    let first = admin.token.as_ref();
    let first = first.and_then(|token| digest_of("admin.token", Some(token)));
    let mut others = Vec::new();
    for (index, token) in admin.tokens.iter().enumerate() {
        let key = format!("admin.tokens[{index}].token");
        others.extend(digest_of(&key, token.token.as_ref()).map(|digest| (key, digest)));
    }
    let mut seen = BTreeSet::new();
    for (key, digest) in others {
        if first == Some(digest) {
            checker.report_error(&key, SAME_AS_ADMIN_TOKEN);
        } else if !seen.insert(digest) {
            checker.report_error(&key, "is already used by another token");
        }
    }
}

fn check_oidc(oidc: &OidcConfig, checker: &mut Checker<'_>) {
    if !OidcConfig::is_secure_url(&oidc.issuer) || oidc.issuer.contains(['?', '#']) {
        checker.report_error(
            "admin.oidc.issuer",
            "must be the provider's URL, with https:// and without a query",
        );
    } else if oidc.issuer.contains("/.well-known/") {
        checker.report_error("admin.oidc.issuer", "must end before /.well-known/");
    }
    if oidc.client_id.is_empty() {
        checker.report_error(
            "admin.oidc.client_id",
            "is missing; register a client at the provider, and set its ID",
        );
    }
    if oidc.roles.is_empty() {
        let text = "is empty, so nobody could sign in; add an entry with a group as `value`, and its `role`";
        checker.report_error("admin.oidc.roles", text);
    }
    for (index, file) in oidc.authorities.iter().enumerate() {
        // The broker reads these files only when somebody signs in.
        checker.check_text_file(&format!("admin.oidc.authorities[{index}]"), file);
    }
    for (index, role) in oidc.roles.iter().enumerate() {
        let path = format!("admin.oidc.roles[{index}]");
        if role.claim.is_empty() || role.value.is_empty() {
            checker.report_error(
                &path,
                "needs a `claim` and its `value`, such as the name of a group",
            );
        }
        if role.role.is_scoped() {
            let text = "is only for tokens; give people `metrics`, `read`, `operate` or `admin`";
            checker.report_error(&format!("{path}.role"), text);
        }
        check_tenant(role.tenant.as_deref(), &path, checker);
    }
}

fn check_tenant(name: Option<&str>, path: &str, checker: &mut Checker<'_>) {
    let key = format!("{path}.tenant");
    // An empty name, such as an unset variable of a script, must not give access to all tenants.
    if checker.is_written(&key) && !name.is_some_and(tenant::is_name) {
        checker.report_error(
            &key,
            "must be the name of a tenant; remove the key for access to the whole broker",
        );
    }
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    const VALID: &str = "[admin.oidc]\nissuer = 'https://id.example'\nclient_id = 'dunlin'\nroles = [{ value = 'ops', tenant = 'acme' }]";

    #[test]
    fn tokens_in_files_get_the_checks_of_other_tokens() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text = format!(
            "admin.token.from_file = {:?}\nadmin.tokens = [{{ name = 'a', token = '0123456789abcdef' }}]",
            file.path()
        );
        let config = from_toml(&text).expect("valid").config;
        assert_eq!(crate::referenced_files(&config), [file.path()]);
        let check = |content: &str| {
            std::fs::write(&file, content).expect("written");
            let checked = config.admin.check_token_files();
            checked.map_err(|error| error.to_string())
        };
        assert_eq!(check("fedcba9876543210\n"), Ok(()));
        assert!(check("\n").unwrap_err().contains("is too short"));
        for (content, cause) in [
            ("0123456789abcdef\n", "is also"),
            ("\n 0123456789abcdef \t\r\n\n", "is also"),
            ("# for CI\nfedcba9876543210\n", "more than one line"),
            ("fedcba9876543210 # for CI\n", "a comment"),
            ("fedcba9876543210\u{7F}", "control character"),
        ] {
            let error = check(content).unwrap_err();
            assert!(error.contains(cause), "{content:?}: {error}");
        }
    }

    #[test]
    fn unsafe_or_incomplete_providers_are_refused() {
        from_toml(VALID).expect("valid");
        from_toml(&VALID.replace("https://id.example", "http://[::1]:8080/realm")).expect("valid");
        for (valid, invalid, key) in [
            ("https:", "http:", "issuer"),
            ("https://", "http://localhost.", "issuer"),
            (
                ".example",
                ".example/.well-known/openid-configuration",
                "issuer",
            ),
            ("dunlin", "", "client_id"),
            ("ops", "", "roles[0]"),
            ("acme", "", "roles[0].tenant"),
            ("acme", "a/#", "roles[0].tenant"),
            ("tenant = 'acme'", "role = 'clients'", "roles[0].role"),
        ] {
            let error = from_toml(&VALID.replace(valid, invalid))
                .expect_err(key)
                .to_string();
            assert!(error.contains(&format!("admin.oidc.{key}")), "{error}");
        }
    }
}
