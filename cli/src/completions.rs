//! `ferrolb completions`.

use clap::{Args, Command};
use clap_complete::Shell;

use crate::error::{Error, print};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ferrolb completions bash > /etc/bash_completion.d/ferrolb")]
pub(crate) struct CompletionArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

/// Prints the shell completion script for `program`.
pub(crate) fn main(shell: Shell, mut program: Command) -> Result<(), Error> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "ferrolb", &mut script);
    print(&script)
}
