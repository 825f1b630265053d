//! Identity of a client in the store, from which the read permissions of its session are restored.

use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_auth::{GrantedRules, Login, Permission, Principal, PrincipalDetails};
use dunlin_journal::{Change, ClientIdentity, IdentityDetails};
use dunlin_router::{ClientInfo, Session};

use crate::listener::{ListenerContext, is_reserved_client_id};

/// Letters that stand for the permissions of granted rules in the store.
const PERMISSIONS: [(Permission, char); 4] = [
    (Permission::Deny, 'd'),
    (Permission::Read, 'r'),
    (Permission::Write, 'w'),
    (Permission::ReadWrite, 'b'),
];

/// Returns the change that stores the identity of a session's client. Returns `None` if the session isn't stored, or
/// belongs to a bridge or node, whose identity follows from the configuration.
pub(crate) fn store_change_for_identity(
    session: &Session,
    client: &ClientInfo,
    principal: &Principal,
    listener: &ListenerContext,
) -> Option<Change<'static>> {
    if !session.is_stored() || is_reserved_client_id(&session.client_id) {
        return None;
    }
    Some(Change::Identified {
        session: session.id,
        identity: encode(client, principal, listener).into(),
    })
}

/// Encodes the identity of a client for the store or for another node.
pub(crate) fn encode(
    client: &ClientInfo,
    principal: &Principal,
    listener: &ListenerContext,
) -> String {
    let identity = ClientIdentity {
        listener: listener.name.to_string(),
        listener_key: listener.key.to_string(),
        user: principal.username().map(Into::into),
        login: client.login,
        password_version: stored_password_version(client),
        is_remote: !client.is_local,
        details: principal.details().map(stored_details),
        labels: client.labels.encoded().into(),
    };
    identity.encode()
}

/// Returns the version of a managed user's password. That of a password in a file means nothing to another process.
pub(crate) fn stored_password_version(client: &ClientInfo) -> Option<NonZeroU32> {
    let is_managed = matches!(Login::decode(client.login), Login::Managed(_));
    client.password_version.filter(|_| is_managed)
}

/// Adds the stored details of a client to its principal. Adds none if they are invalid.
pub(crate) fn add_stored_details_to_principal(
    principal: Principal,
    stored: IdentityDetails,
    listener: Arc<str>,
) -> Principal {
    let rules = match stored.rules.as_deref().map(granted_rules) {
        Some(None) => return principal,
        rules => rules.flatten(),
    };
    principal.with_client_details(PrincipalDetails {
        attributes: stored.attributes,
        rules,
        address: stored.address,
        listener,
    })
}

fn stored_details(details: &PrincipalDetails) -> IdentityDetails {
    let stored_rule = |(permission, filter): (Permission, &str)| {
        let (_, letter) = PERMISSIONS.iter().find(|(it, _)| *it == permission)?;
        Some((*letter, filter.to_owned()))
    };
    let rules = details.rules.as_ref();
    IdentityDetails {
        address: details.address,
        attributes: details.attributes.clone(),
        rules: rules.map(|rules| rules.iter().filter_map(stored_rule).collect()),
    }
}

fn granted_rules(stored: &[(char, String)]) -> Option<GrantedRules> {
    let rules = stored.iter().map(|(letter, filter)| {
        let (permission, _) = PERMISSIONS.iter().find(|(_, it)| it == letter)?;
        Some((*permission, filter.as_str()))
    });
    GrantedRules::new(rules.collect::<Option<Vec<_>>>()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_the_same_after_a_restart() {
        let granted = PERMISSIONS.map(|(permission, _)| (permission, "home/%u/#"));
        let details = PrincipalDetails {
            attributes: vec![("site".into(), "north".into())],
            rules: Some(GrantedRules::new(granted).unwrap()),
            address: Some(([192, 0, 2, 7], 9).into()),
            listener: "plant".into(),
        };
        let stored = stored_details(&details);
        let letters: String = stored.rules.iter().flatten().map(|rule| rule.0).collect();
        assert_eq!(letters, "drwb");
        let principal =
            add_stored_details_to_principal(Principal::new("c", None), stored, "plant".into());
        assert_eq!(
            format!("{:?}", principal.details()),
            format!("{:?}", Some(details))
        );
    }
}
