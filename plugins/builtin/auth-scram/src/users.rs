//! Configured users, and fake data for unknown users.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use dunlin_sdk::{Permission, Property, Rule, topic};
use serde::Deserialize;

use crate::keys::{Keys, hmac};

/// Length of generated salts in bytes.
const SALT_BYTES: usize = 16;

/// Attributes of a user by name.
type Attributes = BTreeMap<String, String>;

/// User in the configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    name: String,
    password: Option<String>,
    iterations: Option<u32>,
    salt: Option<String>,
    stored_key: Option<String>,
    server_key: Option<String>,
    #[serde(default)]
    attributes: Attributes,
    rules: Option<Vec<UserRule>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRule {
    permission: String,
    filter: String,
}

/// All configured users.
#[derive(Default)]
pub struct Users {
    known: BTreeMap<String, Account>,
    /// Iteration count and salt length of each configured user. The fake accounts that hide whether a user name exists
    /// use the same combinations, so that they look like real accounts.
    parameters: Vec<(u32, usize)>,
    /// Secret for generated salts and fake accounts, derived from the keys of all users. All instances of the plugin
    /// have the same one.
    secret: [u8; 32],
}

/// Account of a configured user, or a fake account for an unknown user.
#[derive(Clone)]
pub struct Account {
    /// 1 if the user exists, or else 0. A number allows comparison in constant time.
    pub exists: u8,
    /// Keys derived from the password.
    pub keys: Keys,
    /// Attributes granted to the user.
    pub attributes: Vec<Property>,
    /// Rules granted to the user.
    pub rules: Option<Vec<Rule>>,
}

impl Users {
    /// Validates the configured users, and derives the keys of those with a plaintext password.
    ///
    /// # Errors
    /// If the settings of a user are incomplete, contradictory or not valid base64.
    pub fn new(users: Vec<User>, iterations: u32) -> Result<Self, String> {
        let secret = users.iter().fold([0; 32], |secret, user| {
            let parts = [&user.password, &user.stored_key, &user.server_key];
            parts
                .into_iter()
                .flatten()
                .fold(secret, |secret, part| hmac(&secret, &[part.as_bytes()]))
        });
        let mut all = Users {
            known: BTreeMap::new(),
            parameters: Vec::new(),
            secret,
        };
        for user in users {
            let name = user.name.clone();
            let known = all
                .parse(user, iterations)
                .map_err(|error| format!("user {name:?}: {error}"))?;
            all.parameters
                .push((known.keys.iterations, known.keys.salt.len()));
            if all.known.insert(name.clone(), known).is_some() {
                return Err(format!("duplicate user {name:?}"));
            }
        }
        if all.parameters.is_empty() {
            all.parameters.push((iterations, SALT_BYTES));
        }
        Ok(all)
    }

    /// Returns the account of a user. An unknown user gets a fake account, which a client can't distinguish from a real
    /// one.
    pub fn get(&self, name: &str) -> Account {
        match self.known.get(name) {
            Some(known) => known.clone(),
            None => self.fake(name),
        }
    }

    fn parse(&self, user: User, iterations: u32) -> Result<Account, String> {
        let keys = match (user.password, user.salt, user.stored_key, user.server_key) {
            (Some(password), None, None, None) => {
                let iterations = user.iterations.unwrap_or(iterations);
                let salt = self.salt(&user.name, SALT_BYTES);
                Keys::derive(password.as_bytes(), salt, iterations)
            }
            (None, Some(salt), Some(stored_key), Some(server_key)) => Keys {
                iterations: user.iterations.ok_or("iterations are missing")?,
                salt: decode(&salt, "salt")?,
                stored_key: key(&stored_key, "stored_key")?,
                server_key: key(&server_key, "server_key")?,
            },
            _ => {
                let message = "set either password, or salt, stored_key and server_key";
                return Err(message.into());
            }
        };
        if keys.iterations < 4096 || keys.salt.is_empty() {
            return Err("a salt and at least 4,096 iterations are required".into());
        }
        let rules = user
            .rules
            .map(|rules| rules.into_iter().map(UserRule::parse).collect());
        Ok(Account {
            exists: 1,
            keys,
            attributes: user.attributes.into_iter().collect(),
            rules: rules.transpose()?,
        })
    }

    /// Creates a fake account. The same name always gets the same salt and iterations.
    fn fake(&self, name: &str) -> Account {
        let [first, second, ..] = hmac(&self.secret, &[b"shape", name.as_bytes()]);
        let at = usize::from(u16::from_be_bytes([first, second])) % self.parameters.len();
        let (iterations, salt_bytes) = self.parameters[at];
        Account {
            exists: 0,
            keys: Keys {
                iterations,
                salt: self.salt(name, salt_bytes),
                stored_key: hmac(&self.secret, &[b"stored", name.as_bytes()]),
                server_key: hmac(&self.secret, &[b"server", name.as_bytes()]),
            },
            attributes: Vec::new(),
            rules: None,
        }
    }

    /// Derives a salt from the user name, so that all instances generate the same one.
    fn salt(&self, name: &str, bytes: usize) -> Vec<u8> {
        let blocks =
            (0_u32..).map(|at| hmac(&self.secret, &[b"salt", &at.to_be_bytes(), name.as_bytes()]));
        blocks.flatten().take(bytes).collect()
    }
}

impl UserRule {
    fn parse(self) -> Result<Rule, String> {
        let permission = Permission::from_name(&self.permission);
        if !topic::is_filter(&self.filter) {
            return Err(format!("{:?} is not a topic filter", self.filter));
        }
        Ok(Rule {
            permission: permission.ok_or("permission must be deny, read, write or read-write")?,
            filter: self.filter,
        })
    }
}

fn key(base64: &str, field: &str) -> Result<[u8; 32], String> {
    let bytes = decode(base64, field)?;
    bytes
        .try_into()
        .map_err(|_| format!("{field} must have 32 bytes"))
}

fn decode(base64: &str, field: &str) -> Result<Vec<u8>, String> {
    BASE64_STANDARD
        .decode(base64)
        .map_err(|error| format!("{field}: {error}"))
}
