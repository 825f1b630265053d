//! Commands for the configuration and the managed settings.

use std::num::ParseIntError;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum};

use super::api::ApiOptions;

/// Subcommands of `dunlin config`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ConfigCommand {
    /// Print the managed settings, queues, streams and access rules as TOML, and objects of the node's file as comments. Secrets are masked
    Get {
        /// Only this key, such as tenants or tenants.acme.max_connections
        key: Option<String>,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Set values on all nodes, and create the objects around them
    Set {
        /// Such as tenants.acme.max_connections=100. The value - is read from standard input, and the path upload:FILE copies a file to all nodes
        #[arg(required = true, value_name = "KEY=VALUE")]
        assignments: Vec<String>,
        #[command(flatten)]
        options: SettingsOptions,
    },
    /// Remove managed values or objects
    Unset {
        /// Such as limits.connections or webhooks.orders
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        options: SettingsOptions,
    },
    /// Create or replace the objects of a file on all nodes
    Apply {
        #[command(flatten)]
        source: SettingsFile,
        #[command(flatten)]
        options: SettingsOptions,
    },
    /// Check a file on all nodes, and show what applying it would change
    Diff {
        #[command(flatten)]
        source: SettingsFile,
        /// Exit with 3 if there are differences. Errors exit with 1, and invalid arguments with 2
        #[arg(long)]
        exit_code: bool,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List recent changes of the managed settings, with their times and authors
    History(ApiOptions),
    /// Show whether each node has applied the managed settings, and pending restarts
    Status(ApiOptions),
    /// Undo the last change of the managed settings, or return to a version
    Rollback {
        /// Version from `dunlin config history`
        #[arg(value_name = "VERSION")]
        to: Option<u32>,
        /// Only this key, such as tenants.acme
        #[arg(long)]
        key: Option<String>,
        /// Accept that access is widened, or that messages are deleted or no longer collected. --yes alone doesn't
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: SettingsOptions,
    },
    /// Print configuration keys with their values, defaults and descriptions
    Reference {
        /// Show only keys that have all these words in their name, or at the start of a word in their description
        #[arg(value_name = "WORD")]
        words: Vec<String>,
        /// Output format [default: text, or markdown if there is no WORD and the output is not a terminal]
        #[arg(long)]
        format: Option<ReferenceFormat>,
    },
}

/// Output format of the configuration reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReferenceFormat {
    /// One paragraph per key, wrapped to the width of the terminal
    Text,
    /// One table with a row per key
    Markdown,
}

/// Options of all commands that change managed settings.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct SettingsOptions {
    /// Only check the change on all nodes, and show the differences
    #[arg(long)]
    pub dry_run: bool,
    /// Don't ask. Except in a rollback, accept limits that can delete stored messages, the first access rule, and the removal of queues, streams, their topics, deny rules, the last rule, the last auth or ACL plugin, or a property or attribute that a ban needs
    #[arg(long)]
    pub yes: bool,
    /// Fail unless the managed settings have this version. A version from `dunlin config diff`, such as 3-1f0c52a9be47, also covers queues, streams and rules
    #[arg(long, value_name = "VERSION")]
    pub if_version: Option<ExpectedVersion>,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// State on which a change of the managed settings is based, written as `NUMBER` or `NUMBER-DIGEST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedVersion {
    /// Version of the managed settings.
    pub number: u64,
    /// Digest of the queues, streams and rules.
    pub catalog_digest: Option<String>,
}

impl FromStr for ExpectedVersion {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (number, digest) = match text.split_once('-') {
            Some((number, digest)) => (number, Some(digest)),
            None => (text, None),
        };
        Ok(ExpectedVersion {
            number: number.parse()?,
            catalog_digest: digest.map(String::from),
        })
    }
}

/// File with managed settings.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct SettingsFile {
    /// TOML file with the keys of the configuration and access rules in `acl`, or - for standard input
    pub file: PathBuf,
    /// Remove the managed objects that the file lacks. Queues, streams and rules only if it has their list. Messages stay
    #[arg(long)]
    pub prune: bool,
}
