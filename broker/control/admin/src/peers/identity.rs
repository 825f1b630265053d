//! Identity of API callers on connections between nodes.

use dunlin_config::AdminRole;
use dunlin_config::schema::scalar::Scalar;
use dunlin_service::{ApiCaller, Request};

use crate::http::guard::Caller;

/// Returns the request with which this node forwards an API request of `caller` to another node.
pub fn request(caller: &Caller) -> Request {
    let caller = ApiCaller {
        name: caller.name.clone(),
        role: caller.role.as_str().into(),
        tenant: caller.tenant.clone(),
        address: caller.address,
    };
    Request::Api { caller }
}

/// Returns the caller that another node has described.
pub fn caller(described: ApiCaller) -> Caller {
    Caller {
        name: described.name,
        token: None,
        // Newer releases may have roles that this one doesn't know. Callers with such a role may only read.
        role: AdminRole::from_text(&described.role).unwrap_or(AdminRole::Read),
        tenant: described.tenant,
        address: described.address,
        is_node: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_keep_their_identity_and_may_only_read_with_an_unknown_role() {
        for role in [AdminRole::Metrics, AdminRole::Operate, AdminRole::Admin] {
            let sent = Caller {
                tenant: Some("acme".into()),
                name: Some("wall".into()),
                token: None,
                role,
                address: Some(([10, 0, 0, 1], 50_000).into()),
                is_node: true,
            };
            let Request::Api {
                caller: mut described,
            } = request(&sent)
            else {
                panic!("not an API request");
            };
            assert_eq!(caller(described.clone()), sent);
            described.role = "emperor".into();
            assert_eq!(caller(described).role, AdminRole::Read);
        }
    }
}
