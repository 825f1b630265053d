//! Access policy of one listener.

pub(crate) mod authentication;
mod certificate_username;
mod combination;
mod explanation;
pub(crate) mod granted_rules;
mod logins;
mod plugin_names;
mod sources;
mod tenant_boundary;
mod tenant_view;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dunlin_topic::{TopicFilter, TopicName};

use crate::password::ManagedUsers;
use crate::tenancy::Tenancy;
use crate::{
    AccessRequest, AccessResponse, AclFile, Action, Authenticator, Authorizer, Coverage, Decision,
    PasswordAuthenticator, Principal, PublishFilter, RequestedSubscription,
};
pub use certificate_username::CertificateUsername;
use combination::combine;

/// Decides who may connect through a listener, and what each client may publish and receive.
///
/// Immutable: a configuration reload builds a new policy with a higher [generation](Self::with_generation) and swaps
/// the `Arc` that holds the old one.
///
/// **Connecting:** with a [`CertificateUsername`], the client certificate decides. Otherwise, the authenticators are
/// called in order until one grants or denies access. If none decides, [`AllowAnonymous`] applies to clients without a
/// user name. Without any authenticator it also applies to clients with a user name, which is then accepted unverified,
/// as in Mosquitto.
///
/// **Publishing and receiving:** at least one authorizer must allow the action, and none may deny it or be unavailable.
/// Rules granted by the client's authentication count as one authorizer. If there is neither an authorizer nor such
/// rules, every action is allowed. A [superuser](Principal::is_superuser) is exempt from the authorizers.
///
/// **Tenants:** a client without a tenant may use topics below `$tenant/` only if a rule names this prefix.
///
/// **Filtering:** messages that a client may publish pass through the publish filters in order.
#[derive(Clone, Default)]
pub struct AccessPolicy {
    anonymous: AllowAnonymous,
    certificate_username: Option<CertificateUsername>,
    authenticators: Vec<Arc<dyn Authenticator>>,
    authorizers: Vec<Arc<dyn Authorizer>>,
    filters: Vec<Arc<dyn PublishFilter>>,
    needs_principal_details: bool,
    skips_retained_publisher_check: bool,
    generation: u32,
    sources: Sources,
    tenancy: Arc<Tenancy>,
    /// Whether topics below `$tenant/` are reserved for the clients of tenants. `false` in the policies for bridges,
    /// other nodes and the admin API.
    guards_tenants: bool,
    /// Whether the log has named a granted rule that can't work. Shared by the copies of a policy.
    has_warned_of_granted_rule: Arc<AtomicBool>,
}

/// Loaded password and ACL files of a policy, and the users and rules that are managed through the admin API. Stored
/// separately, so that the managed ones can change without reading the files again.
#[derive(Clone, Default)]
struct Sources {
    /// Path and users of the password file, which is the first authenticator.
    password_file: Option<(PathBuf, Arc<PasswordAuthenticator>)>,
    /// ACL file, which is the first authorizer.
    acl_file: Option<Arc<AclFile>>,
    /// Rules of the ACL file, followed by the rules managed through the admin API. `None` if there are no managed
    /// rules.
    combined_rules: Option<Arc<AclFile>>,
    /// Password hashes of the users that are managed through the admin API, if the policy uses any.
    managed_users: Option<Arc<PasswordAuthenticator<ManagedUsers>>>,
    uses_managed_users: bool,
    uses_managed_rules: bool,
    /// Whether anonymous access is turned off automatically once users are managed through the admin API.
    managed_users_end_anonymous: bool,
    /// The policy as configured, before users and rules from the admin API were added. `None` if none were added.
    configured: Option<Arc<AccessPolicy>>,
    /// Version number of the users and rules that are managed through the admin API. Increases with each change.
    revision: u64,
}

/// Which clients may connect without authentication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AllowAnonymous {
    /// Only clients that connect through a loopback address or a Unix socket may connect without authentication. This
    /// excludes requests forwarded by an HTTP proxy, and web pages from other origins.
    #[default]
    LoopbackOnly,
    /// All clients may connect without authentication.
    Yes,
    /// No client may connect without authentication.
    No,
}

impl AccessPolicy {
    /// Creates a policy without authenticators, authorizers and filters.
    pub fn new(anonymous: AllowAnonymous) -> Self {
        Self {
            anonymous,
            ..Self::default()
        }
    }

    /// Creates a policy that lets every client connect, publish and subscribe.
    pub fn allow_all() -> Self {
        Self::new(AllowAnonymous::Yes)
    }

    /// Sets which clients may connect without authentication.
    #[must_use]
    pub fn with_anonymous(mut self, anonymous: AllowAnonymous) -> Self {
        self.anonymous = anonymous;
        self
    }

    /// Uses part of the client certificate as the user name.
    #[must_use]
    pub fn with_certificate_username(mut self, part: CertificateUsername) -> Self {
        self.certificate_username = Some(part);
        self
    }

    /// Appends an authenticator to the policy.
    #[must_use]
    pub fn with_authenticator(mut self, authenticator: Arc<dyn Authenticator>) -> Self {
        self.authenticators.push(authenticator);
        self
    }

    /// Appends an authorizer to the policy.
    #[must_use]
    pub fn with_authorizer(mut self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.authorizers.push(authorizer);
        self
    }

    /// Appends a publish filter to the policy.
    #[must_use]
    pub fn with_filter(mut self, filter: Arc<dyn PublishFilter>) -> Self {
        self.filters.push(filter);
        self
    }

    /// Requests [`PrincipalDetails`](crate::PrincipalDetails) for every client, because an authorizer or filter needs
    /// them.
    #[must_use]
    pub fn with_client_details(mut self) -> Self {
        self.needs_principal_details = true;
        self
    }

    /// Disables [`checks_publisher_of_retained_messages`](Self::checks_publisher_of_retained_messages): retained
    /// messages are then also delivered if their publisher has lost the permission to publish to the topic.
    #[must_use]
    pub fn without_retained_publisher_check(mut self) -> Self {
        self.skips_retained_publisher_check = true;
        self
    }

    /// Sets the version number of the policy (generation). Each reload of the configuration increments it.
    #[must_use]
    pub fn with_generation(mut self, generation: u32) -> Self {
        self.generation = generation;
        self
    }

    /// Sets the tenants and reserves the topics below `$tenant/`. The topics are reserved even if no tenant is
    /// configured, because the store or another node may contain data of tenants.
    #[must_use]
    pub fn with_tenancy(mut self, tenancy: Tenancy) -> Self {
        self.tenancy = Arc::new(tenancy);
        self.guards_tenants = true;
        self
    }

    /// Returns the tenants, and how the clients of the listener are assigned to them.
    pub fn tenancy(&self) -> &Tenancy {
        &self.tenancy
    }

    /// Returns whether `principal` belongs to no tenant and `topic`, a topic name or filter, is below `$tenant/`.
    /// Access then requires a rule that names this prefix explicitly.
    #[inline]
    pub fn needs_tenant_grant(&self, principal: &Principal, topic: &[u8]) -> bool {
        tenant_boundary::is_reserved_for_tenants(topic)
            && self.guards_tenants
            && principal.tenant().is_none()
    }

    /// Decides whether `principal` may publish to a topic or receive from it.
    ///
    /// If authorizers disagree, a denial overrides [`Decision::Unavailable`], which overrides [`Decision::Allow`].
    /// Never returns [`Decision::Next`].
    pub fn authorize(&self, principal: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        let response = self.ask_rules(principal, request);
        let topic = request.topic.as_str().as_bytes();
        if response.decision == Decision::Allow && self.needs_tenant_grant(principal, topic) {
            return tenant_boundary::restrict(&self.authorizers, principal, request, response);
        }
        response
    }

    fn ask_rules(&self, principal: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let request = &tenant_view::request_without_tenant_prefix(principal, request);

        let mut total = principal
            .granted_rules()
            .map(|rules| rules.authorize(principal.names(), request));
        for rules in self.authorizers_for(principal, request.topic.as_str()) {
            let response = tenant_view::add_tenant_prefix_to_cache_scope(
                principal,
                rules.authorize(principal, request),
            );
            let denied = response.decision == Decision::Deny;
            total = Some(match total {
                Some(total) => combine(total, response),
                None => response,
            });
            if denied {
                break;
            }
        }
        match total {
            Some(response) if response.decision == Decision::Next => AccessResponse {
                decision: Decision::Deny,
                ..response
            },
            Some(response) => response,
            None => Decision::Allow.into(),
        }
    }

    /// Returns the authorizers that decide about a topic name or filter, which lacks the prefix of the client's own tenant.
    fn authorizers_for(&self, principal: &Principal, topic: &str) -> &[Arc<dyn Authorizer>] {
        if principal.is_superuser() && !tenant_boundary::is_reserved_for_tenants(topic.as_bytes()) {
            return &[];
        }
        &self.authorizers
    }

    /// Decides whether `principal` may make the requested subscription.
    pub fn subscribe(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
    ) -> Decision {
        self.decide_subscription(principal, subscription, None).0
    }

    /// Decides like [`subscribe`](Self::subscribe), and also returns the name of the plugin that has decided, if any.
    ///
    /// `feed` is `$queue/NAME` or `$stream/NAME` if the filter begins with the name of a declared queue or stream.
    pub fn decide_subscription(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
        feed: Option<TopicFilter<'_>>,
    ) -> (Decision, Option<&str>) {
        if self.needs_tenant_grant(principal, subscription.filter.as_str().as_bytes()) {
            let decision = tenant_boundary::subscribe(&self.authorizers, principal, subscription);
            if decision != Decision::Allow {
                return (decision, None);
            }
        }
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let subscription =
            &tenant_view::subscription_without_tenant_prefix(principal, subscription);
        let granted = principal.granted_rules();
        if granted
            .is_some_and(|rules| rules.refuse_subscription(principal.names(), subscription, feed))
        {
            return (Decision::Deny, None);
        }
        let authorizers = self.authorizers_for(principal, subscription.filter.as_str());
        let decisions = authorizers.iter().map(|rules| {
            (
                rules.subscribe(principal, subscription),
                rules.plugin_name(),
            )
        });
        match decisions.max_by_key(|(decision, _)| *decision) {
            // Without authorizers, accept the subscription. Granted rules are applied to each message at delivery.
            None => (Decision::Allow, None),
            Some((Decision::Next, _)) if granted.is_none() => (Decision::Deny, None),
            Some((Decision::Next, _)) => (Decision::Allow, None),
            Some(decided) => decided,
        }
    }

    /// Returns whether a retained message must be withheld when its publisher has lost the permission to publish to the
    /// topic. The publisher may be offline, so only authorizers that need nothing but client ID and user name are
    /// asked.
    pub fn checks_publisher_of_retained_messages(&self) -> bool {
        !self.skips_retained_publisher_check
            && self
                .authorizers
                .iter()
                .any(|rules| rules.decides_by_client_id_and_user_name_only())
    }

    /// Returns whether retained messages must be stored with their publisher, so that its permission can be checked at
    /// delivery. Also `true` if there are no rules yet, but rules can be added through the admin API.
    pub fn stores_publisher_of_retained_messages(&self) -> bool {
        self.checks_publisher_of_retained_messages()
            || !self.skips_retained_publisher_check && self.sources.uses_managed_rules
    }

    /// Returns whether the publisher of a retained message may still publish to its topic, judging by client ID and
    /// user name only.
    pub fn publisher_of_retained_message_is_permitted(
        &self,
        principal: &Principal,
        topic: TopicName<'_>,
    ) -> bool {
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let request = tenant_view::request_without_tenant_prefix(
            principal,
            &AccessRequest::new(Action::Publish, topic),
        );
        let mut authorizers = self
            .authorizers
            .iter()
            .filter(|rules| rules.decides_by_client_id_and_user_name_only());
        authorizers.all(|rules| rules.authorize(principal, &request).decision != Decision::Deny)
    }

    /// Returns a reduced policy for checking whether the publisher of a retained message may still publish to its
    /// topic. It only has the authorizers that decide by client ID and user name, so holding it keeps neither passwords
    /// nor plugins in memory.
    #[must_use]
    pub fn policy_for_checking_retained_publishers(&self) -> Self {
        let rules = self
            .authorizers
            .iter()
            .filter(|it| it.decides_by_client_id_and_user_name_only());
        AccessPolicy {
            authorizers: rules.cloned().collect(),
            tenancy: self.tenancy.clone(),
            ..AccessPolicy::new(AllowAnonymous::No)
        }
    }

    /// Returns whether a decision may need a plugin, which can be slow or unavailable.
    pub fn has_plugins(&self) -> bool {
        !self
            .authorizers
            .iter()
            .all(|rules| rules.decides_by_client_id_and_user_name_only())
    }

    /// Returns whether an ACL file, or the rules that the client was granted at login, deny a request. No plugin can
    /// override this denial.
    pub fn denies_without_plugins(
        &self,
        principal: &Principal,
        request: &AccessRequest<'_>,
    ) -> bool {
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let request = &tenant_view::request_without_tenant_prefix(principal, request);
        let granted = principal.granted_rules();
        let mut files = self
            .authorizers_for(principal, request.topic.as_str())
            .iter()
            .filter(|it| it.decides_by_client_id_and_user_name_only());
        granted.is_some_and(|rules| {
            rules.authorize(principal.names(), request).decision == Decision::Deny
        }) || files.any(|rules| rules.authorize(principal, request).decision == Decision::Deny)
    }

    /// Returns whether this policy has fewer authorizers or filters than `other`.
    pub fn has_fewer_checks_than(&self, other: &AccessPolicy) -> bool {
        self.authorizers.len() < other.authorizers.len() || self.filters.len() < other.filters.len()
    }

    /// Returns the publish filters in the order in which they run.
    pub fn filters(&self) -> &[Arc<dyn PublishFilter>] {
        &self.filters
    }

    /// Returns whether an authorizer or filter needs [`PrincipalDetails`](crate::PrincipalDetails) of clients.
    pub fn needs_principal_details(&self) -> bool {
        self.needs_principal_details
    }

    /// Returns whether `principal` may receive all, some or none of the topics that match `filter`.
    pub fn topic_filter_coverage(
        &self,
        principal: &Principal,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        if self.needs_tenant_grant(principal, filter.as_str().as_bytes())
            && !tenant_boundary::has_rules_needing_explicit_tenant_prefix(
                &self.authorizers,
                principal,
            )
        {
            return if self.has_plugins() {
                Coverage::Mixed
            } else {
                Coverage::None
            };
        }
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let filter = tenant_view::filter(principal, filter);
        let granted = principal
            .granted_rules()
            .map(|rules| rules.topic_filter_coverage(principal.names(), filter));
        let mut total = granted.unwrap_or(Coverage::All);
        if total == Coverage::None {
            return total;
        }
        for rules in self.authorizers_for(principal, filter.as_str()) {
            match rules.topic_filter_coverage(principal, filter) {
                Coverage::All => {}
                Coverage::Mixed => total = Coverage::Mixed,
                Coverage::None => return Coverage::None,
            }
        }
        total
    }

    /// Returns a number that changes whenever cached decisions and coverages become invalid.
    ///
    /// Compare it for equality only. The upper 32 bits contain the version number of the policy, and the lower bits the
    /// sum of the authorizers' epochs and the revision of the managed users and rules.
    pub fn decision_cache_epoch(&self) -> u64 {
        let authorizers: u64 = self
            .authorizers
            .iter()
            .map(|rules| rules.decision_cache_epoch())
            .sum();
        (u64::from(self.generation) << 32).wrapping_add(authorizers + self.sources.revision)
    }

    /// Returns whether the policy has neither authorizers nor tenants. Every action is then allowed, unless
    /// authentication has granted the client its own rules, or the action
    /// [uses a topic of a tenant](Self::needs_tenant_grant).
    pub fn allows_every_topic(&self) -> bool {
        self.authorizers.is_empty() && !self.tenancy.is_enabled()
    }
}

#[cfg(test)]
pub(crate) mod tests;
