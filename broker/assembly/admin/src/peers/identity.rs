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
///
/// # Errors
/// The role is unknown. A newer release may have one that permits less than any role of this release.
pub fn caller(described: ApiCaller) -> Result<Caller, String> {
    let Some(role) = AdminRole::from_text(&described.role) else {
        let role = described.role;
        return Err(format!(
            "this node doesn't know the role {role:?}: update it"
        ));
    };
    Ok(Caller {
        name: described.name,
        token: None,
        role,
        tenant: described.tenant,
        address: described.address,
        is_node: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_keep_their_identity_and_are_refused_with_an_unknown_role() {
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
            assert_eq!(caller(described.clone()), Ok(sent));
            described.role = "emperor".into();
            assert!(caller(described).is_err());
        }
    }
}
