//! Commands that manage the users and access rules of a running broker.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use dunlin_auth::{HashFunction, SaltPosition};
use dunlin_text::decode::Encoding;
use strum::VariantNames;

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Subcommands of `dunlin users`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum UsersCommand {
    /// List managed users and the users of password files
    List(ListOptions),
    /// Create a managed user
    Add(PasswordOptions),
    /// Change the password of a managed user
    Passwd(PasswordOptions),
    /// Delete a managed user with its connections, sessions and managed rules
    Delete {
        /// User name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Create the users of a CSV or JSON file: all or none up to 25,000, and more in batches
    Import(UserImportOptions),
    /// Write the managed users with their password hashes as CSV
    Export(UserExportOptions),
}

/// Subcommands of `dunlin acl`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum AclCommand {
    /// List managed rules and the rules of ACL files
    List(ListOptions),
    /// Create a managed rule
    Add {
        /// Access that the rule gives
        #[arg(value_parser = ["read", "write", "readwrite", "deny"])]
        access: String,
        /// Topic filter; with --all, %u and %c stand for the user name and client ID
        topic: String,
        #[command(flatten)]
        clients: RuleTarget,
        /// Confirm adding the first rule; without an ACL file, topics that no rule allows are then denied
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeOptions,
    },
    /// Delete a managed rule
    Delete {
        /// ID of the rule, as shown by `dunlin acl list`
        id: u32,
        /// Confirm deleting the last rule; without an ACL file, all topics are then allowed
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        change: ChangeOptions,
    },
}

/// Clients to which a new rule applies.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[group(required = true, multiple = false)]
pub struct RuleTarget {
    /// Apply the rule to clients with this user name
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Apply the rule to clients without a user name
    #[arg(long)]
    pub anonymous: bool,
    /// Apply the rule to all clients
    #[arg(long)]
    pub all: bool,
}

/// Options of the lists of users and rules.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ListOptions {
    /// Only entries with this text in their user name or topic
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 1000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Options of commands that set a password. The password is not an argument, because other users could see it.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct PasswordOptions {
    /// User name
    pub name: String,
    /// Read the password from the first line of standard input instead of prompting for it
    #[arg(long, conflicts_with = "generate")]
    pub password_stdin: bool,
    /// Read a hash instead of the password from standard input, in a format of password files
    #[arg(long, conflicts_with_all = ["password_stdin", "generate"])]
    pub hash_stdin: bool,
    #[command(flatten)]
    pub generation: GenerateOptions,
    #[command(flatten)]
    pub change: ChangeOptions,
}

/// Options for random passwords.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct GenerateOptions {
    /// Generate a random password for each user without one, and print it once; generated passwords are too strong to
    /// guess, so they are stored with a fast hash, which speeds up logins
    #[arg(long)]
    pub generate: bool,
    /// Write generated passwords to this new file, which only you can read, instead of printing them
    #[arg(long, value_name = "FILE", requires = "generate")]
    pub secrets_file: Option<PathBuf>,
}

/// Options of `dunlin users import`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct UserImportOptions {
    /// CSV or JSON file with the columns name, password or password_hash, and optionally tenant; - for standard input
    pub file: PathBuf,
    /// Encoding of a file without a byte order mark, such as windows-1252 or shift_jis
    #[arg(long, value_name = "LABEL", default_value = "utf-8", value_parser = parse_encoding)]
    pub encoding: &'static Encoding,
    /// Check the file and show what would change, without changing or generating anything
    #[arg(long)]
    pub dry_run: bool,
    /// Change the passwords of users that exist already
    #[arg(long)]
    pub replace: bool,
    /// Keep the passwords of users that exist already
    #[arg(long, conflicts_with = "replace")]
    pub skip_existing: bool,
    #[command(flatten)]
    pub hashes: EmqxHashOptions,
    /// Ask for the password of this user, and import nothing unless it matches the file
    #[arg(long, value_name = "NAME")]
    pub check_password: Option<String>,
    /// Read the password for --check-password from the first line of standard input
    #[arg(long, requires = "check_password")]
    pub password_stdin: bool,
    #[command(flatten)]
    pub generation: GenerateOptions,
    #[command(flatten)]
    pub change: ChangeOptions,
}

/// Settings of `password_hash_algorithm` in EMQX, which its files of users don't contain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct EmqxHashOptions {
    /// Algorithm of the hashes in a file from EMQX, as in its password_hash_algorithm.name
    #[arg(long, value_name = "NAME", value_parser = ["plain", "md5", "sha", "sha256", "sha512", "pbkdf2", "bcrypt"])]
    pub hash_algorithm: Option<String>,
    /// Position of the salt for plain, md5, sha, sha256 and sha512
    #[arg(long, value_name = "POSITION", value_parser = PossibleValuesParser::new(SaltPosition::VARIANTS))]
    pub salt_position: Option<String>,
    /// Hash function of pbkdf2
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(HashFunction::VARIANTS))]
    pub mac_fun: Option<String>,
    /// Number of iterations of pbkdf2
    #[arg(long, value_name = "COUNT")]
    pub iterations: Option<u32>,
    /// Key length of pbkdf2 [default: the length of a digest of --mac-fun]
    #[arg(long, value_name = "BYTES")]
    pub dk_length: Option<u16>,
}

/// Options of `dunlin users export`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct UserExportOptions {
    /// New file, which only you can read [default: standard output]
    pub file: Option<PathBuf>,
    /// Export only the user names; an admin token with the role read is then enough
    #[arg(long)]
    pub no_hashes: bool,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Options of all commands that change users or access rules.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ChangeOptions {
    /// Fail unless users and rules still have this version, as shown by the `list` commands
    #[arg(long, value_name = "VERSION")]
    pub if_version: Option<u64>,
    #[command(flatten)]
    pub api: ApiOptions,
}

fn parse_encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or(
        "unknown encoding; use a label such as windows-1252, iso-8859-2, shift_jis or utf-16le",
    )
}
