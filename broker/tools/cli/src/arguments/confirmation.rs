//! Option of all commands that can delete messages.

use clap::Args;

/// Option of all commands that can delete messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub struct Confirmation {
    /// Don't ask before messages are deleted. Without a terminal, the command never asks
    #[arg(long)]
    pub yes: bool,
}
