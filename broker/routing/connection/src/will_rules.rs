//! Check of wills that are published without a connection: after their delay, a restart or the failure of their node.

use std::net::IpAddr;
use std::sync::Arc;

use dunlin_auth::{AccessRequest, Action, Decision, Login, LoginStatus, Principal};
use dunlin_journal::ClientIdentity;
use dunlin_metrics::{Counter, Incident, WorkerCounters};
use dunlin_router::ports::PluginTime;
use dunlin_router::{Labels, WillAccess, WillOwner};
use dunlin_session::Will;
use dunlin_time::WallTime;
use dunlin_topic::TopicName;

use crate::Admissions;
use crate::admission::bans::{BanSubject, BanTarget};
use crate::listener::{ListenerContext, is_reserved_client_id};
use crate::read_access::listeners::Listeners;
use crate::read_access::{identity, session_listener, session_principal};

/// Users, access rules and bans that decide about wills.
pub struct WillRules {
    pub listeners: Vec<Arc<ListenerContext>>,
    pub is_clustered: bool,
    pub admissions: Arc<Admissions>,
}

/// Client that has left a will.
struct Owner {
    principal: Principal,
    /// `None` if the configuration no longer has the client's listener, whose rules have permitted the will earlier.
    listener: Option<Arc<ListenerContext>>,
    login: Login,
    is_local: bool,
    address: Option<IpAddr>,
    labels: Labels,
}

impl WillAccess for WillRules {
    fn permits(
        &self,
        will: &Will,
        owner: WillOwner<'_>,
        now: WallTime,
        plugin_time: &mut PluginTime,
        counters: &WorkerCounters,
    ) -> bool {
        let Some(owner) = self.resolve(owner) else {
            return true;
        };
        let ban = self.ban_reason(&owner, now);
        let Some(cause) = ban.or_else(|| owner.denial_reason(will, plugin_time)) else {
            return true;
        };
        counters.add(Counter::PublishesDenied, 1);
        let (client_id, event) = (owner.principal.client_id(), "will denied");
        counters
            .incidents()
            .record(client_id, (event, &will.topic), || Incident {
                event,
                client_id: Some(client_id.into()),
                user: owner.principal.username().map(Into::into),
                listener: owner.listener.as_ref().map(|it| it.name.to_string()),
                topic: Some(will.topic.to_string()),
                cause,
                ..Incident::default()
            });
        false
    }
}

impl WillRules {
    /// Returns the identity and the listener of a will's owner. Returns `None` for bridges and nodes, and for sessions of
    /// releases that stored no identity.
    fn resolve(&self, owner: WillOwner<'_>) -> Option<Owner> {
        let listeners = Listeners {
            all: &self.listeners,
            is_clustered: self.is_clustered,
        };
        let owner = match owner {
            WillOwner::Session(session) => {
                let client = session.client_info();
                let name = client.listener?;
                let unrestricted = || Principal::new(session.client_id.clone(), client.user);
                Owner {
                    principal: session_principal(session).unwrap_or_else(unrestricted),
                    listener: session_listener(session).or_else(|| listeners.find(&name, None)),
                    login: Login::decode(client.login),
                    is_local: client.is_local,
                    address: client.address.map(|(address, _)| address),
                    labels: client.labels,
                }
            }
            WillOwner::Identity(client_id, encoded) => {
                let client = ClientIdentity::decode(encoded)?;
                let listener = listeners.find(&client.listener, Some(&client.listener_key));
                let (user, mut login) = (client.user.as_deref(), Login::decode(client.login));
                if let Some(listener) = &listener {
                    login = listener
                        .access
                        .load()
                        .localize_login_from_other_node(login, user);
                }
                let mut principal = Principal::new(client_id.clone(), user.map(Into::into));
                if let Some(details) = client.details {
                    principal = identity::add_stored_details_to_principal(
                        principal,
                        details,
                        client.listener.into(),
                    );
                }
                let address = principal.details().and_then(|details| details.address);
                Owner {
                    principal,
                    listener,
                    login,
                    is_local: !client.is_remote,
                    address: address.map(|address| address.ip()),
                    labels: Labels::decode(&client.labels),
                }
            }
        };
        (!is_reserved_client_id(owner.principal.client_id())).then_some(owner)
    }

    /// Returns why an operator has banned a client, by its ID, its user or a filter.
    fn ban_reason(&self, owner: &Owner, now: WallTime) -> Option<String> {
        let client = &owner.principal;
        let bans = self.admissions.bans();
        let of_user = |user: &str| bans.active_ban_reason(|| BanTarget::User(user.into()), now);
        let of_client =
            bans.active_ban_reason(|| BanTarget::Client(client.client_id().into()), now);
        // All listeners give a user the same full name.
        let user = match self.listeners.first() {
            Some(listener) => listener.access.load().tenancy().user_of(client),
            None => client.username().map(Into::into),
        };
        let by_filter = || {
            let listener = owner.listener.as_ref().or(self.listeners.first())?;
            let subject = BanSubject {
                tenant: client.tenant(),
                client_id: client.client_id(),
                user: client.username(),
                login: owner.login,
                address: owner.address,
                labels: &owner.labels,
            };
            bans.reason_by_filter(&subject, &listener.access.load(), now)
        };
        of_client
            .or_else(|| user.as_deref().and_then(of_user))
            .or_else(by_filter)
    }
}

impl Owner {
    /// Returns why the client's listener no longer permits a will.
    fn denial_reason(&self, will: &Will, plugin_time: &mut PluginTime) -> Option<String> {
        let (policy, client) = (self.listener.as_ref()?.access.load(), &self.principal);
        if policy.login_status(self.login, client.username(), self.is_local) != LoginStatus::Valid
            || !policy
                .tenancy()
                .still_admits(client.client_id(), self.login, client.username())
        {
            return Some("the user has lost access".into());
        }
        let request = AccessRequest {
            action: Action::Publish,
            topic: TopicName::new_bounded(&will.topic, usize::MAX).ok()?,
            qos: will.qos,
            retain: will.retain,
            properties: will.properties(),
        };
        let ask = || {
            let is_denied = policy.authorize(client, &request).decision == Decision::Deny;
            is_denied.then(|| policy.explain(client, &request).to_string())
        };
        if !policy.has_plugins() {
            return ask();
        }
        // Plugins can't be asked if they need client details, such as the address, that weren't stored. If they can't
        // decide now, only the access rules can deny the will. The plugins have permitted it earlier, and a will that
        // is denied by mistake is lost, because its client is gone.
        let can_ask = !policy.needs_principal_details() || client.details().is_some();
        let answer = can_ask.then(|| plugin_time.run(ask)).flatten();
        answer.unwrap_or_else(|| {
            let is_denied = policy.denies_without_plugins(client, &request);
            is_denied.then(|| "the access rules deny it".into())
        })
    }
}
