//! Option of all commands that ask before they act.

use clap::Args;

/// Option of all commands that can delete messages, or that act on many clients or users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub struct Confirmation {
    /// Don't ask for a confirmation. Without a terminal, only actions on many clients or users need this
    #[arg(long)]
    pub yes: bool,
}
