//! Checks of the admin address, its tokens and its sign-in.

use std::collections::BTreeSet;

use dunlin_topic::tenant;

use super::listeners::check_tls;
use crate::schema::checker::Checker;
use crate::schema::tree::Secret;
use crate::sections::admin::AdminConfig;
use crate::sections::oidc::OidcConfig;

/// Minimum length of admin tokens in characters.
const TOKEN_MIN: usize = 16;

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
    let tokens = admin.all_tokens();
    let others = tokens.len() - admin.tokens.len();
    let mut names = BTreeSet::new();
    let mut secrets = BTreeSet::new();
    for (at, token) in tokens.iter().enumerate() {
        let path = match at.checked_sub(others) {
            Some(index) => format!("admin.tokens[{index}]"),
            None => "admin".into(),
        };
        let secret = token.token.as_ref().map_or("", Secret::reveal);
        if secret.len() < TOKEN_MIN {
            let text = format!("is too short; use at least {TOKEN_MIN} characters");
            checker.report_error(&format!("{path}.token"), &text);
        }
        check_tenant(token.tenant.as_deref(), &path, checker);
        if token.name.is_empty() {
            let text = "is missing; it identifies the token in the log";
            checker.report_error(&format!("{path}.name"), text);
        } else if !names.insert(&token.name) {
            let text = format!("another token is already named {:?}", token.name);
            checker.report_error(&format!("{path}.name"), &text);
        }
        if at >= others && admin.token.is_some() && token.token == admin.token {
            checker.report_error(&format!("{path}.token"), SAME_AS_ADMIN_TOKEN);
        } else if !secrets.insert(secret) {
            checker.report_error(&format!("{path}.token"), "is already used by another token");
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
        ] {
            let error = from_toml(&VALID.replace(valid, invalid))
                .expect_err(key)
                .to_string();
            assert!(error.contains(&format!("admin.oidc.{key}")), "{error}");
        }
    }
}
