//! Record of a batch in the database, which tells a retry what an earlier attempt has committed.
//!
//! Each transaction first locks the batch's row in the progress table, and updates it together with the inserted rows.
//! COMMIT is only sent after the server has confirmed the lock. An earlier attempt has therefore either ended when a
//! retry gets the lock, or can never commit.

use std::collections::BTreeMap;

use dunlin_postgres_client::{
    error::{Error, INSUFFICIENT_PRIVILEGE},
    session::Session,
    wire::Request,
};
use dunlin_sdk::{connector::Outcome, log};

use crate::config::Config;

const COLUMNS: &str = "batch bigint PRIMARY KEY, connector text NOT NULL, messages integer NOT NULL DEFAULT 0, \
                       rejected text NOT NULL DEFAULT '{}', updated timestamptz NOT NULL DEFAULT now()";

/// Age at which rows of the progress table are deleted if a stopped instance has left them behind.
const RETENTION: &str = "30 days";

/// Maximum length of all stored reasons of a batch. With escape sequences, the row stays below the limit for reading
/// it.
const MAX_STORED_CHARS: usize = 1 << 20;

/// Outcomes of the first messages of a batch.
#[derive(Default)]
pub struct Progress {
    /// Number of messages that have an outcome.
    pub messages: usize,
    /// Reasons for rejecting messages, by their index in the batch.
    pub rejected: BTreeMap<usize, String>,
}

impl Progress {
    /// Parses the result of [`lock`] for a batch of `max_messages`.
    pub fn parse(row: &[String], max_messages: usize) -> Result<Self, Error> {
        let parse = || {
            let [messages, rejected] = row else {
                return None;
            };
            Some(Progress {
                messages: messages
                    .parse()
                    .ok()
                    .filter(|&count| count <= max_messages)?,
                rejected: serde_json::from_str(rejected).ok()?,
            })
        };
        parse().ok_or_else(|| {
            Error::Other("the progress table contains an invalid row for the batch".into())
        })
    }

    pub fn outcomes(&self) -> impl Iterator<Item = Outcome> {
        let reasons = (0..self.messages).map(|index| self.rejected.get(&index).cloned());
        reasons.map(|reason| reason.map_or(Outcome::Done, Outcome::Rejected))
    }

    /// Adds the statements that store the progress and delete the row of the instance's previous batch.
    pub fn store(&self, request: &mut Request, table: &str, batch: u64, previous: Option<u64>) {
        let rejected = self.encode_rejected();
        let update = format!("UPDATE {table} SET messages = $2, rejected = $3 WHERE batch = $1");
        request.run(
            &update,
            &[&key(batch), &self.messages.to_string(), &rejected],
        );
        match previous {
            Some(previous) if previous == batch => {}
            Some(previous) => {
                request.run(
                    &format!("DELETE FROM {table} WHERE batch = $1"),
                    &[&key(previous)],
                );
            }
            None => {
                let delete = format!("DELETE FROM {table} WHERE updated < now() - $1::interval");
                request.run(&delete, &[RETENTION]);
            }
        }
    }

    /// Returns the reasons as JSON in ASCII, which every database encoding can store. Shortens them if there are many.
    fn encode_rejected(&self) -> String {
        let max_chars = MAX_STORED_CHARS / self.rejected.len().max(1);
        let mut json = String::from("{");
        for (index, reason) in &self.rejected {
            let separator = if json.len() > 1 { "," } else { "" };
            json.push_str(&format!("{separator}\"{index}\":\""));
            for c in reason.chars().take(max_chars) {
                if matches!(c, ' '..='~') && !matches!(c, '"' | '\\') {
                    json.push(c);
                } else {
                    for unit in c.encode_utf16(&mut [0; 2]) {
                        json.push_str(&format!("\\u{unit:04x}"));
                    }
                }
            }
            json.push('"');
        }
        json + "}"
    }
}

/// Creates the progress table if it is needed and missing.
pub fn create_table(session: &mut Session, config: &Config) -> Result<(), Error> {
    if !config.deduplicate {
        return Ok(());
    }
    let table = &config.progress_table;
    // CREATE TABLE IF NOT EXISTS needs the privilege even if the table exists.
    let exists = "SELECT to_regclass($1) IS NOT NULL";
    if session
        .query(Request::default().run(exists, &[table]).sync())?
        .row
        == ["t"]
    {
        return Ok(());
    }
    let create = format!("CREATE TABLE IF NOT EXISTS {table} ({COLUMNS})");
    match session.query(Request::default().run(&create, &[]).sync()) {
        Ok(_) => log::info(format!("created the progress table {table}")),
        Err(error) if error.has_code(INSUFFICIENT_PRIVILEGE) => {
            return Err(Error::Other(format!(
                "cannot create the table {table}, which prevents duplicate rows: {error}. Set deduplicate = false, \
                 or run: {create}; GRANT SELECT, INSERT, UPDATE, DELETE ON {table} TO \"{}\"",
                config.user
            )));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Adds the statement that locks and returns the batch's row in the progress table. It waits for earlier attempts to
/// write this batch that still hold the lock.
///
/// The statement writes even if the row exists. With synchronous replication, COMMIT then waits until the standbys have
/// this write, and so also everything that an earlier attempt has committed before it.
pub fn lock(request: &mut Request, table: &str, batch: u64, connector: &str) {
    let upsert = format!(
        "INSERT INTO {table} (batch, connector) VALUES ($1, $2) \
         ON CONFLICT (batch) DO UPDATE SET updated = now() RETURNING messages, rejected"
    );
    request.run(&upsert, &[&key(batch), connector]);
}

/// Adds a statement that takes an advisory lock with the batch's ID. If the batch is retried, [`end_earlier_attempts`]
/// finds this transaction by that lock, and terminates it.
pub fn mark_transaction(request: &mut Request, batch: u64) {
    request.run(
        "SELECT pg_try_advisory_xact_lock_shared($1::bigint)",
        &[&key(batch)],
    );
}

/// Ends the server processes of earlier attempts. After a network failure they could otherwise hold their locks for
/// hours, because no timeout of the server applies in the middle of a pipeline.
pub fn end_earlier_attempts(session: &mut Session, batch: u64) -> Result<(), Error> {
    let terminate = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 \
                     AND (classid::bigint << 32 | objid::bigint) = $1 AND pid <> pg_backend_pid()";
    match session.query(Request::default().run(terminate, &[&key(batch)]).sync()) {
        Err(error) if error.has_code(INSUFFICIENT_PRIVILEGE) => {
            log::warn(format!(
                "cannot end earlier attempts, waiting for them instead: {error}"
            ));
            Ok(())
        }
        result => result.map(drop),
    }
}

/// Returns the ID of a batch as a `bigint`.
fn key(batch: u64) -> String {
    batch.cast_signed().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reasons_are_bounded_and_can_be_read() {
        let reason = "\"é😀\\\n".repeat(100);
        for (count, expected_chars) in [(2, 500), (1 << 13, 128)] {
            let rejected = (0..count).map(|index| (index, reason.clone())).collect();
            let json = Progress {
                messages: count,
                rejected,
            }
            .encode_rejected();
            assert!(json.is_ascii());
            let read = Progress::parse(&[count.to_string(), json], count).unwrap();
            assert_eq!(read.rejected.len(), count);
            assert_eq!(
                read.rejected[&1],
                reason.chars().take(expected_chars).collect::<String>()
            );
        }
    }
}
