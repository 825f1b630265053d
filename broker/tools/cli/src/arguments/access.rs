//! Commands that manage the users and access rules of a running broker.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use dunlin_auth::{HashFunction, SaltPosition};
use dunlin_text::decode::Encoding;
use dunlin_text::durations;
use strum::VariantNames;

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Subcommands of `dunlin users`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum UsersCommand {
    /// List managed users and the users of password files
    List {
        #[command(flatten)]
        filter: UserFilter,
        #[command(flatten)]
        list: ListOptions,
    },
    /// Show the attributes and dates of a user, and the state of its passwords
    Show {
        /// User name
        name: String,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Create a managed user
    Add {
        #[command(flatten)]
        password: PasswordOptions,
        #[command(flatten)]
        profile: ProfileOptions,
    },
    /// Change the password of a managed user
    Passwd {
        #[command(flatten)]
        password: PasswordOptions,
        /// Accept the old password for this time too, such as 12h or 7d, and disconnect its clients only then
        #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
        keep_old: Option<u32>,
    },
    /// Change the attributes or the expiry of a managed user, or end its old password
    Set(UserSetOptions),
    /// Delete managed users with their connections, sessions and managed rules
    Delete(UserDeleteOptions),
    /// Create the users of a CSV or JSON file: all or none up to 25,000, and more in batches
    Import(UserImportOptions),
    /// Write the managed users with their password hashes, attributes and dates as CSV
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
    /// Maximum number of entries to list [default: 1000, or all with --json]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    #[command(flatten)]
    pub api: ApiOptions,
}

impl ListOptions {
    /// Returns the maximum number of entries. Programs get all, because only a table has a footer about the rest.
    pub fn max_entries(&self) -> usize {
        match self.limit {
            Some(limit) => limit as usize,
            None if self.api.json => usize::MAX,
            None => 1_000,
        }
    }
}

/// Conditions of `dunlin users list`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct UserFilter {
    /// Only users with this attribute, whose value may have * and ?; can be repeated
    #[arg(long, value_name = "NAME[=PATTERN]")]
    pub attribute: Vec<String>,
    /// Only users that have not logged in with their new password since a change with --keep-old
    #[arg(long)]
    pub uses_old_password: bool,
}

/// Attributes and expiry of a user.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ProfileOptions {
    /// Set an attribute, which only describes the user; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_attribute)]
    pub attribute: Vec<(String, String)>,
    /// Time from which the user can't log in: a duration such as 90d, 2030-01-01, 2030-01-01T12:00:00Z, or never
    #[arg(long, value_name = "TIME")]
    pub expires: Option<String>,
}

/// Options of `dunlin users set`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct UserSetOptions {
    /// User name
    pub name: String,
    #[command(flatten)]
    pub profile: ProfileOptions,
    /// Remove an attribute; can be repeated
    #[arg(long, value_name = "NAME")]
    pub remove_attribute: Vec<String>,
    /// Stop accepting the old password now, and disconnect its clients
    #[arg(long)]
    pub end_old_password: bool,
    #[command(flatten)]
    pub change: ChangeOptions,
}

/// Options of `dunlin users delete`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct UserDeleteOptions {
    /// User names. Without a terminal, more than one need --yes
    #[arg(value_name = "NAME", required_unless_present = "file")]
    pub names: Vec<String>,
    /// File with a name on each line, or a CSV or JSON file as for `import`; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "names")]
    pub file: Option<PathBuf>,
    /// Encoding of a file without a byte order mark, such as windows-1252 or shift_jis
    #[arg(long, value_name = "LABEL", default_value = "utf-8", value_parser = parse_encoding)]
    pub encoding: &'static Encoding,
    /// Only show how many users would be deleted
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub change: ChangeOptions,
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
    /// CSV or JSON file with the columns name, password or password_hash, and optionally tenant, attributes and
    /// expires_at; - for standard input
    pub file: PathBuf,
    /// Encoding of a file without a byte order mark, such as windows-1252 or shift_jis
    #[arg(long, value_name = "LABEL", default_value = "utf-8", value_parser = parse_encoding)]
    pub encoding: &'static Encoding,
    /// Check the file and show what would change, without changing or generating anything
    #[arg(long)]
    pub dry_run: bool,
    /// Change the passwords, attributes and expiries of users that exist already
    #[arg(long)]
    pub replace: bool,
    /// Accept the replaced passwords for this time too, such as 12h or 7d
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, requires = "replace")]
    pub keep_old: Option<u32>,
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

fn parse_seconds(text: &str) -> Result<u32, &'static str> {
    let time = durations::parse(text).ok_or("expected a number with a unit, such as 12h or 7d")?;
    let seconds = u32::try_from(time.as_secs()).ok();
    seconds
        .filter(|seconds| *seconds > 0)
        .ok_or("must be from 1s to 49710d")
}

fn parse_attribute(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

fn parse_encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or(
        "unknown encoding; use a label such as windows-1252, iso-8859-2, shift_jis or utf-16le",
    )
}
