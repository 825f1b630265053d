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
/// Attributes with the tenant to which the caller is limited, and the caller's role in it.
const TENANT: &str = "caller-tenant";
const TENANT_ROLE: &str = "tenant-role";

/// Encodes the name, role and address of an API caller as the header of a stream, so that this node can forward the
/// caller's request to another node. The header has the type that also describes relayed MQTT clients.
pub fn describe(caller: &Caller) -> PreAuthenticated {
    let role = caller.role.as_str().into();
    let attributes = match &caller.tenant {
        None => vec![(ROLE.into(), role)],
        // Release 0.3.0 ignores the tenant, so it gets a role for which it refuses all routes that are open to tenants.
        Some(tenant) => vec![
            (ROLE.into(), AdminRole::Metrics.as_str().into()),
            (TENANT.into(), tenant.clone()),
            (TENANT_ROLE.into(), role),
        ],
    };
    PreAuthenticated {
        grant: Grant {
            username: caller.name.clone(),
            attributes,
            ..Grant::default()
        },
        address: caller.address,
        listener: API_LISTENER.into(),
        certificate: None,
        certificate_serial: None,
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
    let tenant = client.grant.attribute(TENANT).map(str::to_owned);
    let role = client
        .grant
        .attribute(if tenant.is_some() { TENANT_ROLE } else { ROLE })
        .and_then(AdminRole::from_text);
    Caller {
        tenant,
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
        for (role, tenant, role_on_older_nodes) in [
            (AdminRole::Metrics, None, "metrics"),
            (AdminRole::Read, None, "read"),
            (AdminRole::Admin, None, "admin"),
            (AdminRole::Admin, Some("acme".into()), "metrics"),
        ] {
            let sent = Caller {
                tenant,
                name: Some("wall".into()),
                token: None,
                role,
                address: Some(([10, 0, 0, 1], 50_000).into()),
                is_node: false,
            };
            let description = describe(&sent);
            assert!(is_api_request(&description));
            assert_eq!(
                description.grant.attribute("role"),
                Some(role_on_older_nodes)
            );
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
