//! Identity of API callers on connections between nodes.

use dunlin_auth::Grant;
use dunlin_config::AdminRole;
use dunlin_config::schema::scalar::Scalar;
use dunlin_connection::PreAuthenticated;

use crate::http::guard::Caller;

/// Listener name that identifies API requests among the connections of other nodes.
const API_LISTENER: &str = "$api";
/// Attribute of an API request that contains the caller's role.
const ROLE: &str = "role";

/// Encodes the name, role and address of an API caller as the header of a stream, so that this node can forward the
/// caller's request to another node. The header has the type that also describes relayed MQTT clients.
pub fn describe(caller: &Caller) -> PreAuthenticated {
    PreAuthenticated {
        grant: Grant {
            username: caller.name.clone(),
            attributes: vec![(ROLE.into(), caller.role.as_str().into())],
            ..Grant::default()
        },
        address: caller.address,
        listener: API_LISTENER.into(),
        certificate: None,
        relay_id: None,
        tenant: None,
    }
}

/// Whether another node has opened a connection for an API request, and not for an MQTT client.
pub fn is_api_request(client: &PreAuthenticated) -> bool {
    *client.listener == *API_LISTENER
}

/// Returns the caller that another node has described.
pub fn caller(client: PreAuthenticated) -> Caller {
    let mut attributes = client.grant.attributes.iter();
    let role = attributes.find(|(name, _)| name == ROLE);
    let role = role.and_then(|(_, word)| AdminRole::from_text(word));
    Caller {
        name: client.grant.username,
        token: None,
        // Newer releases may have roles that this one doesn't know. Callers with such a role may only read.
        role: role.unwrap_or(AdminRole::Read),
        address: client.address,
        is_node: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_keep_their_name_address_and_role() {
        for role in [AdminRole::Metrics, AdminRole::Read, AdminRole::Admin] {
            let sent = Caller {
                name: Some("wall".into()),
                token: None,
                role,
                address: Some(([10, 0, 0, 1], 50_000).into()),
                is_node: false,
            };
            let description = describe(&sent);
            assert!(is_api_request(&description));
            let expected = Caller {
                is_node: true,
                ..sent
            };
            assert_eq!(caller(description), expected);
        }
    }

    #[test]
    fn callers_with_an_unknown_role_may_only_read() {
        let mut description = PreAuthenticated::default();
        assert!(!is_api_request(&description));
        description.grant.attributes = vec![(ROLE.into(), "emperor".into())];
        assert_eq!(caller(description).role, AdminRole::Read);
    }
}
