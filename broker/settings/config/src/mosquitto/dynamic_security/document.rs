//! Contents of a `dynamic-security.json`, and the order in which Mosquitto's plugin checks its roles.

use std::cmp::Reverse;
use std::collections::HashMap;

use serde::Deserialize;

#[derive(Deserialize)]
pub struct Document {
    #[serde(default, rename = "defaultACLAccess")]
    pub default_access: DefaultAccess,
    #[serde(default)]
    pub clients: Vec<Client>,
    #[serde(default)]
    groups: Vec<Group>,
    #[serde(default)]
    roles: Vec<Role>,
    #[serde(rename = "anonymousGroup")]
    pub anonymous_group: Option<String>,
}

/// Permissions that apply if no rule matches.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefaultAccess {
    pub publish_client_send: bool,
    pub publish_client_receive: bool,
    pub subscribe: bool,
    pub unsubscribe: Option<bool>,
}

#[derive(Deserialize)]
pub struct Client {
    pub username: String,
    clientid: Option<String>,
    #[serde(default)]
    pub disabled: bool,
    #[serde(default)]
    roles: Vec<ListEntry>,
    /// PBKDF2 digest of the password, used until Mosquitto 2.0 together with `salt` and
    /// `iterations`.
    password: Option<String>,
    salt: Option<String>,
    iterations: Option<u32>,
    /// Password hash with all its parameters, used since Mosquitto 2.1.
    encoded_password: Option<String>,
}

#[derive(Deserialize)]
struct Group {
    groupname: String,
    #[serde(default)]
    roles: Vec<ListEntry>,
    #[serde(default)]
    clients: Vec<ListEntry>,
}

/// Entry of a list of users or roles, which is ordered by priority and then by name.
#[derive(Deserialize)]
struct ListEntry {
    #[serde(alias = "rolename", alias = "roleName", alias = "username")]
    name: String,
    #[serde(default = "lowest_priority")]
    priority: i64,
}

fn lowest_priority() -> i64 {
    -1
}

#[derive(Deserialize)]
pub struct Role {
    rolename: String,
    /// If `false`, a subscription with wildcards is refused unless an earlier role allows it.
    pub allowwildcardsubs: Option<bool>,
    #[serde(default)]
    pub acls: Vec<Acl>,
}

#[derive(Deserialize)]
pub struct Acl {
    pub acltype: String,
    pub topic: String,
    #[serde(default)]
    priority: i64,
    #[serde(default)]
    pub allow: bool,
}

/// Finds the roles of clients.
pub struct RoleIndex<'a> {
    roles: HashMap<&'a str, &'a Role>,
    /// Groups of each user, with the user's priority in the group.
    groups: HashMap<&'a str, Vec<(i64, &'a Group)>>,
    anonymous: Option<&'a Group>,
}

impl Document {
    /// Returns whether the file has fields that Mosquitto writes since version 2.1.
    pub fn is_from_version_2_1(&self) -> bool {
        self.roles.iter().any(|it| it.allowwildcardsubs.is_some())
            || self.clients.iter().any(|it| it.encoded_password.is_some())
    }

    pub fn index(&self) -> RoleIndex<'_> {
        let mut groups = HashMap::<_, Vec<_>>::new();
        for group in &self.groups {
            for client in &group.clients {
                let user_groups = groups.entry(&*client.name).or_default();
                user_groups.push((client.priority, group));
            }
        }
        let is_anonymous = |group: &&Group| Some(&group.groupname) == self.anonymous_group.as_ref();
        RoleIndex {
            roles: self.roles.iter().map(|it| (&*it.rolename, it)).collect(),
            groups,
            anonymous: self.groups.iter().find(is_anonymous),
        }
    }
}

impl<'a> RoleIndex<'a> {
    /// Returns the roles of a user and then those of its groups, each ordered by priority. `None` means anonymous clients.
    pub fn roles_of(&self, client: Option<&'a Client>) -> Vec<&'a Role> {
        let mut groups = match client {
            Some(client) => self.groups.get(&*client.username).cloned(),
            None => self.anonymous.map(|group| vec![(0, group)]),
        }
        .unwrap_or_default();
        groups.sort_by_key(|(priority, group)| (Reverse(*priority), &group.groupname));
        let lists = client.map(|client| &client.roles).into_iter();
        let lists = lists.chain(groups.into_iter().map(|(_, group)| &group.roles));
        let sorted = lists.flat_map(|list| {
            let mut list = list.iter().collect::<Vec<_>>();
            list.sort_by_key(|role| (Reverse(role.priority), &role.name));
            list
        });
        sorted
            .filter_map(|role| self.roles.get(&*role.name).copied())
            .collect()
    }
}

impl Client {
    /// Returns the only client ID that the user may connect with, or `None` if it may use any.
    pub fn fixed_client_id(&self) -> Option<&str> {
        self.clientid.as_deref().filter(|id| !id.is_empty())
    }

    /// Returns the password hash in the format of password files.
    pub fn hash(&self) -> Option<String> {
        self.encoded_password.clone().or_else(|| {
            let (digest, salt) = (self.password.as_ref()?, self.salt.as_ref()?);
            Some(format!("$7${}${salt}${digest}", self.iterations?))
        })
    }
}

impl Role {
    /// Returns the rules of one type, ordered by priority.
    pub fn acls_of(&self, acltype: &str) -> Vec<&Acl> {
        let mut acls: Vec<_> = self.acls.iter().filter(|acl| acl.is(acltype)).collect();
        acls.sort_by_key(|acl| Reverse(acl.priority));
        acls
    }
}

impl Acl {
    pub fn is(&self, acltype: &str) -> bool {
        self.acltype.eq_ignore_ascii_case(acltype)
    }
}
