//! Commands for plugins.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::api::ApiOptions;
use super::config::SettingsOptions;
use super::plugin_image::{Packaging, PodStep};

/// Commands for plugins.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum PluginCommand {
    /// List the plugins and connectors that are built into this program
    List,
    /// Create a project with a working plugin
    New {
        /// Kind of plugin
        kind: PluginKind,
        /// Directory to create; its last part becomes the name of the plugin
        directory: PathBuf,
        /// Programming language; all kinds except auth and acl need Rust
        #[arg(long, value_enum, default_value_t = PluginLanguage::Rust)]
        language: PluginLanguage,
    },
    /// Compile a project to a WebAssembly component
    Build {
        /// Directory of the plugin's project
        #[arg(default_value = ".")]
        directory: PathBuf,
    },
    /// Show the kind and required permissions of a plugin, and check that this broker can load it
    Check {
        /// WebAssembly component, or built-in plugin such as builtin:rules
        file: PathBuf,
    },
    /// Run test cases against a plugin
    Test {
        /// WebAssembly component, or built-in plugin such as builtin:rules
        file: PathBuf,
        /// Test cases, one JSON object per line
        cases: PathBuf,
        /// Plugin settings in JSON, as passed to `configure`
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Keys of the [[plugins]] or [[connectors]] table in TOML; without them, the plugin has
        /// all permissions
        #[arg(long, value_name = "FILE")]
        settings: Option<PathBuf>,
    },
    /// Copy a plugin to all nodes, and switch to it if it compiles and passes its test cases on each
    Deploy(Deployment),
    /// Show whom shadow plugins would treat differently than the active plugins
    Shadows(ApiOptions),
    /// Undo the last change of a deployed plugin
    Rollback {
        /// Name of the plugin or connector
        name: String,
        /// Accept the removal of the last auth or ACL plugin. --yes alone doesn't
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: SettingsOptions,
    },
    /// Write a plugin and its test cases as an OCI image, for the Helm chart
    Package(Packaging),
    /// Steps of the Helm chart's init containers
    #[command(subcommand, hide = true)]
    Pod(PodStep),
}

/// Kind of plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum PluginKind {
    /// Authorize publishing and subscribing
    Acl,
    /// Authenticate clients
    Auth,
    /// Transform messages on bridges
    Bridge,
    /// Exchange messages with a remote system, such as a database
    Connector,
    /// Filter or change published messages
    Filter,
}

/// Programming language of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PluginLanguage {
    Rust,
    Go,
    Typescript,
    Python,
}

/// Options of `dunlin plugin deploy`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Deployment {
    /// WebAssembly component, or built-in plugin such as builtin:rules
    pub file: PathBuf,
    /// Keys of the [[plugins]] or [[connectors]] table, such as grants.crypto=true. Other keys keep their values
    #[arg(value_name = "KEY=VALUE")]
    pub assignments: Vec<String>,
    /// Name of the plugin [default: from the name of the file]
    #[arg(long)]
    pub name: Option<String>,
    /// Plugin settings in JSON, as passed to `configure`
    #[arg(long, value_name = "FILE")]
    pub plugin_config: Option<PathBuf>,
    /// Test cases [default: cases.jsonl next to the plugin, or else those of the deployed version]
    #[arg(long, value_name = "FILE")]
    pub cases: Option<PathBuf>,
    /// Deploy without test cases
    #[arg(long, conflicts_with = "cases")]
    pub no_cases: bool,
    /// Create a connector instead of a plugin
    #[arg(long)]
    pub connector: bool,
    /// Run an auth or ACL plugin in addition to the active one, without letting it decide
    #[arg(long, conflicts_with = "connector")]
    pub shadow: bool,
    #[command(flatten)]
    pub options: SettingsOptions,
}
