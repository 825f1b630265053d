//! Authentication and authorization of MQTT clients.
//!
//! Start reading at [`AccessPolicy`], which controls access through one listener. It contains a chain of
//! [`Authenticator`]s, which verify the identity of clients, and a chain of [`Authorizer`]s, which decide what clients
//! may publish and receive. Authenticators are asynchronous. Authorizers are synchronous, because they run for each
//! message.
//!
//! ```text
//!   CONNECT, AUTH      -> AccessPolicy::authenticate -> AuthOutcome -> Principal
//!   PUBLISH            -> DecisionCache -> AccessPolicy::authorize -> Decision
//!   SUBSCRIBE          -> AccessPolicy::subscribe, AccessPolicy::topic_filter_coverage -> All, None or Mixed
//!   delivery, if Mixed -> DecisionCache -> AccessPolicy::authorize -> Decision
//! ```
//!
//! ```
//! use std::{path::Path, sync::Arc};
//! use dunlin_auth::{AccessPolicy, AccessRequest, AclFile, Action, AllowAnonymous, Decision, Principal};
//! use dunlin_topic::TopicName;
//!
//! let acl = AclFile::parse(Path::new("acl"), "topic read news/#\npattern home/%u/#\n")?;
//! let policy = AccessPolicy::new(AllowAnonymous::No).with_authorizer(Arc::new(acl));
//!
//! let alice = Principal::new("phone", Some("alice".into()));
//! let lamp = TopicName::new("home/alice/lamp")?;
//! let request = AccessRequest::new(Action::Publish, lamp);
//! assert_eq!(policy.authorize(&alice, &request).decision, Decision::Allow);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate includes authenticators and authorizers for password files ([`PasswordFile`], [`PasswordAuthenticator`])
//! and ACL files ([`AclFile`]) in Mosquitto's formats. Plugins implement the same traits in another crate.
//! [`ManagedAccess`] adds users and rules that operators edit while the broker runs.
//!
//! The crate doesn't handle packets, reason codes or connections. The caller maps a [`Denial`] to a reason code, treats
//! [`Decision::Unavailable`] as a denial, and replaces the [`AccessPolicy`] when the configuration is reloaded.
#![forbid(unsafe_code)]

mod access;
mod acl;
mod advice;
mod authenticate;
mod authorize;
mod background_drop;
mod client_names;
mod connect;
mod decision_cache;
mod file;
mod filter;
mod invisible;
mod login;
mod managed;
mod password;
mod principal;
mod recheck;
mod request;
mod rules;
mod tenancy;
mod user_attributes;

pub use access::authentication::{AuthExchange, AuthOutcome};
pub use access::granted_rules::MountError;
pub use access::{AccessPolicy, AllowAnonymous, CertificateUsername};
pub use acl::{AclFile, AclRule, RuleClients};
pub use advice::{looks_like_all_users, mount_point_advice, placeholder_advice};
pub use authenticate::{
    Authenticator, AuthenticatorOutcome, BoxFuture, Denial, Grant, ServiceFailure,
};
pub use authorize::{Authorizer, Explanation};
pub use connect::{
    Certificate, CertificateDetails, ConnectRequest, EnhancedAuthentication, PeerIdentity,
    network_of,
};
pub use decision_cache::{CachedDecision, DecisionCache};
pub use file::FileError;
pub use filter::{DerivedMessage, FilterOutcome, PublishFilter, PublishedMessage, Replacement};
pub use invisible::{describe_invisible, find_invisible, is_invisible};
pub use login::{Login, LoginStatus, PasswordVersion, UserGeneration};
pub use managed::ManagedAccess;
pub use password::{
    EmqxScheme, FirstLogins, GeneratedPassword, HashError, HashFunction, HashingBacklog,
    HashingPool, InvalidHash, MAX_OLD_PASSWORDS, OldPassword, PasswordAuthenticator, PasswordFile,
    PasswordFileChange, PasswordHash, SaltPosition, UserList, delete_user, generate_password,
    hash_password, set_password,
};
pub use principal::{Principal, PrincipalDetails, SUPERUSER_ATTRIBUTE};
pub use recheck::{InvalidRecheckInterval, Recheck};
pub use request::{
    AccessRequest, AccessResponse, Action, Coverage, Decision, RequestedSubscription, Validity,
};
pub use rules::{GrantedRules, InvalidFilter, Permission, RELATIVE_RULES_ATTRIBUTE, RuleAccess};
pub use tenancy::{RecordedTenants, TENANT_ATTRIBUTE, Tenancy, TenantError};
pub use user_attributes::UserAttributes;
