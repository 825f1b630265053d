//! Plugin that reads users and access rules from PostgreSQL, with the queries of mosquitto-go-auth, or EMQX's query
//! for users.
//!
//! This crate only runs the queries. `dunlin-logins` verifies passwords, caches results and chooses the server.
#![forbid(unsafe_code)]

use std::time::Duration;

use data_encoding::HEXLOWER_PERMISSIVE;
use dunlin_logins::{Account, Database, Filters, Logins, MAX_ANSWER_BYTES, is_superuser};
use dunlin_postgres_client::{error::Error, login::Login, session::Session, wire::Request};
use dunlin_sdk::{Import, Manifest, clock};
use serde::Deserialize;

mod connection;

use connection::{Connection, IDLE_TIMEOUT};

const NAME: &str = "auth-postgres";

// Values of `$2` in `acl_query`: Mosquitto's kinds of access.
const MOSQUITTO_ACCESS_READ: &str = "1";
const MOSQUITTO_ACCESS_WRITE: &str = "2";
const MOSQUITTO_ACCESS_SUBSCRIBE: &str = "4";

/// Sets the server's time limit and the format of `bytea` for the rest of the transaction, and returns no rows. Without
/// the limit, abandoned queries that wait for a lock would use up the server's connections.
const SET_OPTIONS: &str = "SELECT 1 WHERE set_config('statement_timeout', $1, true) IS NULL \
    OR set_config('bytea_output', 'hex', true) IS NULL";

/// SQLSTATEs for a user name that doesn't fit the type of its column, such as `uuid`, or the database's encoding.
const INVALID_NAME_CODES: [&str; 3] = ["22P02", "22003", "22P05"];

/// Settings that are specific to PostgreSQL. `schema.json` describes them.
#[derive(Deserialize)]
pub struct Postgres {
    user: String,
    password: Option<String>,
    database: Option<String>,
    tls: Option<bool>,
    user_query: String,
    superuser_query: Option<String>,
    acl_query: Option<String>,
    tenant_query: Option<String>,
    #[serde(default)]
    keep_connections: bool,
    /// Monotonic time at which the previous lookup of a user ended.
    #[serde(skip)]
    released_at: Option<Duration>,
}

impl Database for Postgres {
    type Connection = Connection;

    fn describe() -> Manifest {
        Manifest::new(NAME, env!("CARGO_PKG_VERSION"))
            .needs([Import::Tcp, Import::Crypto, Import::Random])
            .schema(include_str!("../schema.json"))
    }

    fn check(&self) -> Result<(), String> {
        for (key, query) in [
            ("user_query", Some(&self.user_query)),
            ("superuser_query", self.superuser_query.as_ref()),
            ("acl_query", self.acl_query.as_ref()),
            ("tenant_query", self.tenant_query.as_ref()),
        ] {
            if query.is_some_and(|sql| !sql.contains("$1") || sql.contains('\0')) {
                return Err(format!("`{key}` must be SQL with $1 for the user name"));
            }
        }
        if self
            .acl_query
            .as_ref()
            .is_some_and(|sql| !sql.contains("$2"))
        {
            return Err(
                "`acl_query` needs $2 for the access; to allow all, add AND $2 = $2".into(),
            );
        }
        self.login().check()
    }

    fn connect(&self, address: &str, deadline: Duration) -> Result<Connection, String> {
        let session = Session::connect(address, Duration::MAX, deadline);
        session
            .and_then(|mut session| self.login().perform(&mut session, NAME).map(|()| session))
            .map(Connection::new)
            .map_err(|error| error.to_string())
    }

    fn check_replica(&self, connection: &mut Connection, deadline: Duration) -> Result<(), String> {
        connection.session.set_deadline(deadline);
        connection.check_standby()
    }

    fn account(
        &self,
        connection: &mut Connection,
        username: &str,
        deadline: Duration,
    ) -> Result<Option<Account>, String> {
        let session = &mut connection.session;
        session.set_deadline(deadline);
        let mut lookup = Lookup {
            session,
            username,
            deadline,
        };
        let Some(user) = lookup.user(&self.user_query)? else {
            return Ok(None);
        };
        let filters = match (&self.acl_query, &self.superuser_query) {
            (None, _) => None,
            _ if user.is_superuser => None,
            (_, Some(sql)) if lookup.is_superuser(sql)? => None,
            (Some(sql), _) => Some(lookup.filters(sql)?),
        };
        let tenant = self.tenant_query.as_ref().map(|sql| lookup.tenant(sql));
        Ok(Some(Account {
            hash: user.hash,
            salt: user.salt,
            filters,
            tenant: tenant.transpose()?,
        }))
    }

    /// Leaves a connection open only while lookups are frequent. Idle connections count towards the server's connection
    /// limit, which all broker nodes share.
    fn keep_connection_if_reusable(&mut self, mut connection: Connection) -> Option<Connection> {
        let now = clock::monotonic();
        let previous = self.released_at.replace(now);
        let is_busy = previous.is_some_and(|previous| now < previous + IDLE_TIMEOUT);
        if self.keep_connections || (is_busy && connection.try_set_server_idle_timeout()) {
            return Some(connection);
        }
        connection.close();
        None
    }
}

impl Postgres {
    fn login(&self) -> Login<'_> {
        Login {
            user: &self.user,
            password: self.password.as_deref(),
            database: self.database.as_deref(),
            tls: self.tls.unwrap_or(true),
        }
    }
}

/// Result of `user_query`.
struct User {
    hash: Vec<u8>,
    salt: Vec<u8>,
    is_superuser: bool,
}

/// Queries about one user.
struct Lookup<'a> {
    session: &'a mut Session,
    username: &'a str,
    deadline: Duration,
}

impl Lookup<'_> {
    fn user(&mut self, sql: &str) -> Result<Option<User>, String> {
        let mut request = self.request(sql, &[self.username]);
        let table = match self
            .session
            .query_table(request.describe().sync(), MAX_ANSWER_BYTES)
        {
            Ok(table) => table,
            Err(error) if INVALID_NAME_CODES.iter().any(|code| error.has_code(code)) => {
                return Ok(None);
            }
            Err(error) => return Err(format!("`user_query` failed: {error}")),
        };
        let Some(row) = table.rows.first() else {
            return Ok(None);
        };
        let column = |name: &str| row.get(table.names.iter().position(|known| known == name)?);
        let only_column = row.first().filter(|_| row.len() == 1);
        // EMQX 4 has the hash in the column `password`.
        let hash = only_column
            .or(column("password_hash"))
            .or(column("password"));
        let hash = hash
            .ok_or("`user_query` must return one column, or one with the name `password_hash`")?;
        let bytes = |text: &String| decode_bytea(text).unwrap_or_else(|| text.clone().into_bytes());
        let user = User {
            hash: bytes(hash),
            salt: column("salt").map(bytes).unwrap_or_default(),
            is_superuser: column("is_superuser")
                .is_some_and(|value| is_superuser(value.as_bytes())),
        };
        Ok((!user.hash.is_empty()).then_some(user))
    }

    fn is_superuser(&mut self, sql: &str) -> Result<bool, String> {
        let rows = self.run(sql, &[self.username]);
        let rows = rows.map_err(|error| format!("`superuser_query` failed: {error}"))?;
        let count = rows.first().filter(|count| !count.is_empty());
        match count.map_or(Ok(0), |count| count.parse::<i64>()) {
            Ok(count) => Ok(count > 0),
            Err(_) => Err("`superuser_query` must return an integer, such as count(*)".into()),
        }
    }

    fn filters(&mut self, sql: &str) -> Result<Filters, String> {
        let mut allowed = |access| {
            let rows = self.run(sql, &[self.username, access]);
            rows.map_err(|error| format!("`acl_query` failed: {error}"))
        };
        Ok(Filters {
            read: allowed(MOSQUITTO_ACCESS_READ)?,
            write: allowed(MOSQUITTO_ACCESS_WRITE)?,
            subscribe: allowed(MOSQUITTO_ACCESS_SUBSCRIBE)?,
        })
    }

    fn tenant(&mut self, sql: &str) -> Result<String, String> {
        let rows = self.run(sql, &[self.username]);
        let rows = rows.map_err(|error| format!("`tenant_query` failed: {error}"))?;
        // A missing row must not give a user access to the topics outside of its tenant.
        match <[String; 1]>::try_from(rows) {
            Ok([tenant]) => Ok(tenant),
            Err(_) => Err("`tenant_query` must return one row, with NULL for no tenant".into()),
        }
    }

    /// Returns the only column of a query's result. NULL becomes an empty string.
    fn run(&mut self, sql: &str, parameters: &[&str]) -> Result<Vec<String>, Error> {
        let mut request = self.request(sql, parameters);
        self.session
            .query_single_column(request.sync(), MAX_ANSWER_BYTES)
    }

    /// Returns a request that runs a query within the remaining time. It lacks its Sync.
    fn request(&self, sql: &str, parameters: &[&str]) -> Request {
        let remaining = self.deadline.saturating_sub(clock::monotonic());
        let limit_ms = remaining.as_millis().max(1).to_string();
        let mut request = Request::default();
        request.run(SET_OPTIONS, &[&limit_ms]).run(sql, parameters);
        request
    }
}

/// Decodes a `bytea` value in hex format. Its prefix `\x` identifies it, because no textual password hash starts with
/// that.
fn decode_bytea(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?;
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

dunlin_sdk::auth!(Logins<Postgres>);

#[cfg(test)]
mod tests {
    use dunlin_sdk::{cases, mock};

    use super::*;

    #[test]
    fn recorded_cases_pass() {
        let hash = "PBKDF2$sha512$10$c2FsdA==$8e8nbMl8TkPmlA3KlrndPb8DwxTpKp4NmFv5nmErH6o=";
        mock::password(hash, "secret");
        let config = include_str!("../config.json");
        cases::auth::<Logins<Postgres>>(config, include_str!("../cases.jsonl"));
        let log = format!("{:?}", mock::lines());
        for cause in ["one column", "an integer", "one row"] {
            assert!(log.contains(cause), "{cause}: {log}");
        }
    }

    #[test]
    fn queries_need_their_parameters() {
        for (parameter, key) in [("$1", "`user_query`"), ("$2", "`acl_query`")] {
            let config = include_str!("../config.json").replace(parameter, "?");
            let error = cases::configure::<Logins<Postgres>>(&config).err().unwrap();
            assert!(error.contains(key) && error.contains(parameter), "{error}");
        }
    }
}
