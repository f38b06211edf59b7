//! `ferrolb man`.

use std::path::PathBuf;

use clap::{Args, Command};

use crate::error::Error;

pub(crate) const EXAMPLES: &str = "\
Example:
  sudo ferrolb man /usr/local/share/man/man1 && man ferrolb-status";

#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Output directory for the man pages
    #[arg(value_name = "DIR")]
    pub(crate) folder: PathBuf,
}

/// Writes the man pages for `program`.
pub(crate) fn main(args: &ManArgs, program: Command) -> Result<(), Error> {
    let failed = |e| Error::Failed(format!("{}: {e}", args.folder.display()));
    std::fs::create_dir_all(&args.folder).map_err(failed)?;
    clap_mangen::generate_to(program, &args.folder).map_err(failed)
}
