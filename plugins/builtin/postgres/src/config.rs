//! Configuration of the connector. `schema.json` describes the options.

use std::time::Duration;

use dunlin_postgres_client::login::Login;
use dunlin_sdk::tcp;
use serde::Deserialize;

use crate::statement::Statement;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    pub hosts: Vec<String>,
    pub user: String,
    pub password: Option<String>,
    pub database: Option<String>,
    pub statement: Statement,
    #[serde(default = "default_true")]
    pub tls: bool,
    #[serde(default = "default_true")]
    pub deduplicate: bool,
    #[serde(default = "default_progress_table")]
    pub progress_table: String,
    #[serde(default)]
    pub reject_sqlstates: Vec<String>,
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u32,
}

impl Config {
    pub fn check(&self) -> Result<(), String> {
        if self.hosts.is_empty() {
            return Err("hosts must not be empty".into());
        }
        for address in &self.hosts {
            tcp::split_address(address)?;
        }
        self.login().check()?;
        // Restricts the name of the progress table, because it is inserted into SQL statements.
        let is_name = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if !self.progress_table.splitn(2, '.').all(is_name) {
            return Err(
                "progress_table must be TABLE or SCHEMA.TABLE, with letters, digits and _".into(),
            );
        }
        Ok(())
    }

    pub fn login(&self) -> Login<'_> {
        Login {
            user: &self.user,
            password: self.password.as_deref(),
            database: self.database.as_deref(),
            tls: self.tls,
        }
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }
}

fn default_true() -> bool {
    true
}

fn default_progress_table() -> String {
    "dunlin_progress".into()
}

fn default_timeout_ms() -> u32 {
    10_000
}
