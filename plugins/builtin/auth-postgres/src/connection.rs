//! Queries about a connection: whether its server has current data, and whether it may stay open.

use std::time::Duration;

use dunlin_postgres_client::{error::Error, session::Session, wire::Request};
use dunlin_sdk::log;

/// Time after which the server ends an idle connection.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

const IS_STANDBY: &str = "SELECT pg_is_in_recovery()";

/// Query that checks whether a standby receives and replays the changes of its primary. It only tests that the WAL
/// receiver has a row, because roles without privileges can't read the columns of that row.
const STANDBY_IS_REPLICATING_QUERY: &str =
    "SELECT EXISTS (SELECT 1 FROM pg_stat_wal_receiver) AND NOT pg_is_wal_replay_paused()";

/// Query that sets `idle_session_timeout` to `$1`, if the server has that setting and its process ID is `$2`.
const LIMIT_IDLE_TIME: &str = "SELECT set_config(name, $1, false) IS NOT NULL FROM pg_settings \
    WHERE name = 'idle_session_timeout' AND pg_backend_pid() = $2";

/// Session that has logged in.
pub struct Connection {
    pub(crate) session: Session,
    has_idle_timeout: bool,
}

impl Connection {
    pub(crate) fn new(session: Session) -> Self {
        Connection {
            session,
            has_idle_timeout: false,
        }
    }

    /// Fails if the server is a standby that doesn't receive and apply the changes of its primary.
    pub(crate) fn check_standby(&mut self) -> Result<(), String> {
        let explain = |error: Error| match error {
            Error::Server(ref cause) if !cause.is_fatal => {
                format!(
                    "cannot read the state of replication: {error}; allow this, or set check_replicas = false"
                )
            }
            _ => error.to_string(),
        };
        // Only a standby gets the second query, because some hosted servers refuse any use of `pg_stat_wal_receiver`.
        let is_standby = self.is_true(IS_STANDBY, &[]).map_err(explain)?;
        if is_standby
            && !self
                .is_true(STANDBY_IS_REPLICATING_QUERY, &[])
                .map_err(explain)?
        {
            return Err("the standby doesn't follow its primary; restore streaming and replay, or promote it".into());
        }
        Ok(())
    }

    /// Asks the server to close the connection once it is idle. The plugin can't do that, because it only runs during
    /// calls.
    ///
    /// Returns `false` behind a pooler, where the setting would apply to a connection that others share.
    pub(crate) fn try_set_server_idle_timeout(&mut self) -> bool {
        if !self.has_idle_timeout {
            let timeout_ms = IDLE_TIMEOUT.as_millis().to_string();
            let process_id = self.session.process_id().to_string();
            match self.is_true(LIMIT_IDLE_TIME, &[&timeout_ms, &process_id]) {
                Ok(is_set) => self.has_idle_timeout = is_set,
                Err(error) => log::debug(format!("cannot set idle_session_timeout: {error}")),
            }
        }
        self.has_idle_timeout
    }

    /// Ends the session within the deadline of its last lookup.
    pub(crate) fn close(mut self) {
        // Ignores errors: the Terminate message only prevents the server from logging a lost connection.
        let _ = self.session.send(Request::default().terminate());
    }

    fn is_true(&mut self, sql: &str, parameters: &[&str]) -> Result<bool, Error> {
        let answer = self
            .session
            .query(Request::default().run(sql, parameters).sync())?;
        Ok(answer.row == ["t"])
    }
}
