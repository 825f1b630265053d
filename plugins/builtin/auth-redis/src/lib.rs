//! Plugin that reads users and access rules from Redis, with the keys of mosquitto-go-auth or the users of EMQX.
//!
//! This file reads the keys, and `session` implements the protocol. `dunlin-logins` verifies passwords, caches results
//! and chooses the server.
#![forbid(unsafe_code)]

use std::{cell::Cell, time::Duration};

use dunlin_logins::{Account, Database, Filters, Logins, is_superuser};
use dunlin_sdk::{Import, Manifest, log};
use serde::Deserialize;

mod replication;
mod session;
#[cfg(test)]
mod tests;

use replication::Role;
use session::{Error, Session};

/// Settings that are specific to Redis. `schema.json` describes them.
#[derive(Deserialize)]
#[serde(default)]
pub struct Redis {
    user: Option<String>,
    password: Option<String>,
    database: u32,
    tls: bool,
    user_key_pattern: Option<String>,
    rules: bool,
    superusers: bool,
    /// Whether the plugin has warned that it cannot tell if a server is a primary or a replica.
    #[serde(skip)]
    has_warned: Cell<bool>,
}

impl Default for Redis {
    fn default() -> Self {
        Redis {
            user: None,
            password: None,
            database: 1,
            tls: true,
            user_key_pattern: None,
            rules: true,
            superusers: true,
            has_warned: Cell::new(false),
        }
    }
}

impl Database for Redis {
    type Connection = Session;

    fn describe() -> Manifest {
        Manifest::new("auth-redis", env!("CARGO_PKG_VERSION"))
            .needs([Import::Tcp, Import::Crypto])
            .schema(include_str!("../schema.json"))
    }

    fn check(&self) -> Result<(), String> {
        if self.user.is_some() && self.password.is_none() {
            return Err("`user` needs a `password`".into());
        }
        if self
            .user_key_pattern
            .as_ref()
            .is_some_and(|key| !key.contains("%u"))
        {
            return Err(
                "`user_key_pattern` needs %u for the user name, as in \"mqtt_user:%u\"".into(),
            );
        }
        Ok(())
    }

    fn check_plain_passwords(&self) -> Result<(), String> {
        // Otherwise the key `alice:su` would be a user with the password `true`.
        if self.user_key_pattern.is_none() {
            let problem = "the algorithm `plain` would make a login of every key with a text: set `user_key_pattern`";
            return Err(problem.into());
        }
        Ok(())
    }

    fn connect(&self, address: &str, deadline: Duration) -> Result<Session, String> {
        let mut session = Session::connect(address, self.tls, deadline)?;
        if let Some(password) = &self.password {
            let result = match &self.user {
                Some(user) => session.run(["AUTH", user, password]),
                None => session.run(["AUTH", password]),
            };
            // A server that doesn't know a command quotes its arguments, and shortens long ones.
            result.map_err(|error| match String::from(error) {
                error if error.contains("unknown command") => {
                    "the server has no command AUTH: remove `password`".into()
                }
                error => error,
            })?;
        }
        // Skips `SELECT` for database 0, because servers with a single database may not support the command.
        if self.database != 0 {
            session.run(["SELECT", &self.database.to_string()])?;
        }
        Ok(session)
    }

    fn check_replica(&self, session: &mut Session, deadline: Duration) -> Result<(), String> {
        session.set_deadline(deadline);
        match replication::role(session)? {
            Role::Current => Ok(()),
            Role::DisconnectedReplica => Err(
                "the replica has no link to its primary; restore the link, or promote it".into(),
            ),
            Role::UncheckedReplica => {
                Err("cannot check the replica's link to its primary; allow the command INFO".into())
            }
            // Accepts an unknown role, because proxies support neither `INFO` nor `HELLO`, and choose the server
            // themselves.
            Role::Unknown => {
                if !self.has_warned.replace(true) {
                    log::warn(
                        "cannot tell whether the server is a replica, treating it as a primary; \
                        allow the command INFO, or set check_replicas = false",
                    );
                }
                Ok(())
            }
        }
    }

    fn account(
        &self,
        session: &mut Session,
        username: &str,
        deadline: Duration,
    ) -> Result<Option<Account>, String> {
        session.set_deadline(deadline);
        let user = match self.user(session, username) {
            Ok(Some(user)) => user,
            Ok(None) => return Ok(None),
            // The user name is the name of a key that holds no password hash, such as the set `common:racls`.
            Err(Error::Server(error)) if error.starts_with("WRONGTYPE") => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        send_for_keys(session, "GET", username, ["su", "tenant"])?;
        let has_superuser_key = session.value()?.is_some_and(|value| value == b"true");
        let is_superuser = has_superuser_key || user.is_superuser;
        let tenant = session.value()?.map(String::from_utf8).transpose();
        let tenant = tenant.map_err(|_| "the user's tenant is not UTF-8")?;
        let filters = if !self.rules || (is_superuser && self.superusers) {
            None
        } else {
            Some(filters(session, username)?)
        };
        Ok(Some(Account {
            hash: user.hash,
            salt: user.salt,
            filters,
            tenant,
        }))
    }
}

/// Content of the key with a user's password hash.
#[derive(Default)]
struct User {
    hash: Vec<u8>,
    salt: Vec<u8>,
    is_superuser: bool,
}

impl Redis {
    fn user(&self, session: &mut Session, username: &str) -> Result<Option<User>, Error> {
        let Some(key) = &self.user_key_pattern else {
            session.send(&[["GET", username]])?;
            return Ok(session.value()?.map(|hash| User {
                hash,
                ..User::default()
            }));
        };
        let key = key.replace("%u", username);
        // EMQX 4 has the hash in the field `password`.
        session.send(&[[
            "HMGET",
            &key,
            "password_hash",
            "password",
            "salt",
            "is_superuser",
        ]])?;
        let [hash, password, salt, superuser] = session.fields()?;
        let hash = hash.or(password).filter(|hash| !hash.is_empty());
        Ok(hash.map(|hash| User {
            hash,
            salt: salt.unwrap_or_default(),
            is_superuser: superuser.is_some_and(|value| is_superuser(&value)),
        }))
    }
}

/// Reads the user's own access rules and the rules that are common to all users.
fn filters(session: &mut Session, username: &str) -> Result<Filters, Error> {
    // mosquitto-go-auth replaces placeholders only in common rules, but the broker would replace them in all.
    let is_literal = |filter: &String| {
        let has_placeholder = filter.contains("%u") || filter.contains("%c");
        if has_placeholder {
            log::warn(format!(
                "ignoring a rule of user {username:?}: only common rules can contain %u and %c"
            ));
        }
        !has_placeholder
    };
    let mut filters = Filters::default();
    for (owner, is_common) in [(username, false), ("common", true)] {
        send_for_keys(
            session,
            "SMEMBERS",
            owner,
            ["racls", "wacls", "sacls", "rwacls"],
        )?;
        let mut next_set = || -> Result<_, Error> {
            let mut members = session.members()?;
            members.retain(|filter| is_common || is_literal(filter));
            Ok(members)
        };
        filters.read.extend(next_set()?);
        filters.write.extend(next_set()?);
        filters.subscribe.extend(next_set()?);
        let both = next_set()?;
        filters.read.extend_from_slice(&both);
        filters.write.extend(both);
    }
    Ok(filters)
}

/// Sends a command for each key `OWNER:SUFFIX`.
fn send_for_keys<const N: usize>(
    session: &mut Session,
    command: &str,
    owner: &str,
    suffixes: [&str; N],
) -> Result<(), Error> {
    let keys = suffixes.map(|suffix| format!("{owner}:{suffix}"));
    session.send(&keys.each_ref().map(|key| [command, key]))
}

dunlin_sdk::auth!(Logins<Redis>);
