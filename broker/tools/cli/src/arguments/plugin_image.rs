//! Arguments of the commands that create and use OCI images of plugins.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Options of `dunlin plugin package`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Packaging {
    /// WebAssembly component
    pub file: PathBuf,
    /// Repository of the image, such as registry.example/plugins/auth [default: localhost/ and the name of the file]
    #[arg(long)]
    pub repository: Option<String>,
    /// Archive to write [default: NAME.image.tar next to the plugin]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Test cases [default: cases.jsonl next to the plugin]
    #[arg(long, value_name = "FILE")]
    pub cases: Option<PathBuf>,
    /// Package the plugin without test cases
    #[arg(long, conflicts_with = "cases")]
    pub no_cases: bool,
}

/// Commands of the init containers with which the Helm chart gets plugins from their images.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum PodStep {
    /// Copy this program and its shared libraries
    CopyProgram {
        /// Directory that the containers of plugins mount at /lib and /lib64
        target: PathBuf,
    },
    /// Copy a plugin and its test cases out of its image
    Unpack {
        /// Root directory of the image
        source: PathBuf,
        /// Directory to create, which is named after the plugin
        target: PathBuf,
    },
    /// Check the configuration if the last accepted one has other versions of the plugins
    Check {
        /// Parent of the directories of the plugins
        directory: PathBuf,
    },
}
