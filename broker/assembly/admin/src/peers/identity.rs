//! Identity of API callers on connections between nodes.

use std::sync::Arc;

use dunlin_config::AdminRole;
use dunlin_config::schema::scalar::Scalar;
use dunlin_service::{ApiCaller, Request};
use dunlin_text::percent;
use hyper::HeaderMap;
use hyper::http::request::Builder;

use crate::http::guard::Caller;

/// Header with one of the `topics` of a forwarded caller. Release 0.5.0 refuses the roles that have them.
const TOPIC_HEADER: &str = "dunlin-caller-topic";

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

/// Returns the caller that another node has described. A role with topics has none until [`read_topics`].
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
        topics: role.has_topics().then(Arc::default),
        address: described.address,
        is_node: true,
    })
}

/// Adds the topics of `caller` to a request for another node.
pub fn write_topics(caller: &Caller, mut request: Builder) -> Builder {
    for filter in caller.topics.as_deref().unwrap_or_default() {
        request = request.header(TOPIC_HEADER, percent::encode(filter));
    }
    request
}

/// Gives a caller that another node has forwarded the topics in its request. Ignores the headers of all other callers.
pub fn read_topics(caller: &mut Caller, headers: &HeaderMap) {
    if caller.is_node && caller.topics.is_some() {
        let values = headers.get_all(TOPIC_HEADER).iter();
        let filters = values.filter_map(|value| percent::decode(value.to_str().ok()?));
        caller.topics = Some(filters.collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_forwarded_but_no_client_can_add_any() {
        let described = ApiCaller {
            name: None,
            role: "users".into(),
            tenant: None,
            address: None,
        };
        let bare = caller(described).unwrap();
        assert!(bare.check_topics("a").is_err());
        let sent = Caller {
            topics: Some(Arc::from(["a/#".to_owned(), " é,%/+".to_owned()])),
            ..bare.clone()
        };
        let request = write_topics(&sent, Builder::new()).body(()).unwrap();
        for (is_node, expected) in [(true, &sent.topics), (false, &bare.topics)] {
            let mut received = Caller {
                is_node,
                ..bare.clone()
            };
            read_topics(&mut received, request.headers());
            assert_eq!(&received.topics, expected);
        }
    }

    #[test]
    fn callers_keep_their_identity_and_are_refused_with_an_unknown_role() {
        for role in [AdminRole::Metrics, AdminRole::Operate, AdminRole::Admin] {
            let sent = Caller {
                tenant: Some("acme".into()),
                name: Some("wall".into()),
                token: None,
                topics: None,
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
