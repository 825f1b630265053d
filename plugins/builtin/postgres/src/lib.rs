//! Connector that writes messages to PostgreSQL with a parameterised statement. It doesn't receive messages.
//!
//! Start reading at `writer`, which turns a batch into transactions. It builds on these modules:
//!
//! - `statement` replaces placeholders with parameters, and `rows` encodes their values.
//! - `pipeline` sends the rows and finds the invalid ones, if necessary with the help of `control`.
//! - `progress` records each batch in the database, so that a retry doesn't write rows twice.
//!
//! `dunlin-postgres-client` implements the protocol.
#![forbid(unsafe_code)]

use std::time::Duration;

use dunlin_postgres_client::{error::Error, session::Session, wire::Request};
use dunlin_sdk::{
    Connector, Import, Manifest, Plugin, clock,
    connector::{Batch, Direction, Outcome},
    log,
};
use serde::Deserialize;

mod config;
mod control;
mod lexer;
mod pipeline;
mod progress;
mod rows;
mod statement;
#[cfg(test)]
mod tests;
mod writer;

use config::Config;
use writer::{History, Writer};

/// Maximum duration of a call, as a multiple of the configured timeout.
const CALL_TIMEOUT_MULTIPLIER: u32 = 4;

/// Plugin with its configuration and its connection.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Postgres {
    config: Config,
    #[serde(skip)]
    name: String,
    #[serde(skip)]
    session: Option<Session>,
    /// Index of the host to try first.
    #[serde(skip)]
    next_host: usize,
    #[serde(skip)]
    history: History,
}

impl Plugin for Postgres {
    fn describe() -> Manifest {
        Manifest::new("postgres", env!("CARGO_PKG_VERSION"))
            .needs([Import::Tcp, Import::Random])
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        self.config.check()?;
        Ok(self)
    }
}

impl Connector for Postgres {
    fn open(&mut self, name: &str, _: Direction) -> Result<(), String> {
        self.name = name.to_owned();
        self.session = Some(self.take_session()?);
        if !self.config.deduplicate {
            log::info("deduplicate is off: rows can be written twice after a connection failure");
        }
        Ok(())
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Vec<Outcome>, String> {
        let mut session = self.take_session()?;
        let writer = Writer {
            config: &self.config,
            name: &self.name,
            batch,
            session: &mut session,
            history: &mut self.history,
        };
        let mut outcomes = Vec::with_capacity(batch.messages.len());
        // After an error the session is dropped, which rolls back its transaction.
        match writer.write(&mut outcomes) {
            Ok(()) => self.session = Some(session),
            Err(error) if outcomes.is_empty() => return Err(error.to_string()),
            Err(error) => outcomes.resize(batch.messages.len(), Outcome::Retry(error.to_string())),
        }
        Ok(outcomes)
    }

    fn close(&mut self) {
        if let Some(session) = self.session.take() {
            session.close();
        }
    }
}

impl Postgres {
    /// Returns the idle session, or connects to the first host that accepts writes. Starts the time limit of a call.
    fn take_session(&mut self) -> Result<Session, String> {
        let deadline = clock::monotonic() + self.config.timeout() * CALL_TIMEOUT_MULTIPLIER;
        if let Some(mut session) = self.session.take()
            && !session.is_closed()
        {
            session.set_deadline(deadline);
            return Ok(session);
        }
        let hosts = &self.config.hosts;
        let mut errors = Vec::new();
        while errors.len() < hosts.len() && clock::monotonic() < deadline {
            let address = &hosts[self.next_host];
            match self.connect(address, deadline) {
                Ok(session) => return Ok(session),
                Err(error) => errors.push(format!("{address}: {error}")),
            }
            self.next_host = (self.next_host + 1) % hosts.len();
        }
        Err(errors.join("; "))
    }

    /// Opens a session, if the server accepts writes.
    fn connect(&self, address: &str, deadline: Duration) -> Result<Session, Error> {
        let mut session = Session::connect(address, self.config.timeout(), deadline)?;
        self.config.login().perform(&mut session, &self.name)?;
        let answer = session.query(
            Request::default()
                .run("SHOW transaction_read_only", &[])
                .sync(),
        )?;
        if answer.row != ["off"] {
            return Err(Error::Other("the server is a standby or read-only".into()));
        }
        progress::create_table(&mut session, &self.config)?;
        Ok(session)
    }
}

dunlin_sdk::connector!(Postgres);
