//! The `ferrolb` binary: it parses arguments and calls the crates of the daemons, which do the work.

mod api;
mod args;
mod check;
mod cleanup;
mod command;
mod completions;
mod control_plane;
mod controller;
mod crds;
mod drain;
mod error;
mod explain;
mod headings;
mod help;
mod lease;
mod log;
mod man;
mod migrate;
mod node;
mod nodes;
mod output;
mod problem;
mod rebalance;
#[cfg(test)]
mod reference;
mod reply_path;
mod rotate_key;
mod status;
mod steps;
mod survey;
mod ui;
mod validate;
mod version;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use command::{Cli, Command};
use ferrolb_api::quote::harmless;
use migrate::Migrate;

fn main() -> ExitCode {
    let matches = help::summarised(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let done = match cli.command {
        Command::Node(args) => node::main(&args),
        Command::Controller(args) => controller::main(&args),
        Command::ControlPlane(args) => control_plane::main(&args),
        Command::Crds => crds::main(),
        Command::Check(args) => check::main(&args),
        Command::Validate(args) => validate::main(&args),
        Command::Status(args) => status::main(&args),
        Command::Explain(args) => explain::main(&args),
        Command::Ui(args) => ui::main(&args),
        Command::Drain(args) => drain::drain(&args),
        Command::Undrain(args) => drain::undrain(&args),
        Command::Rebalance(args) => rebalance::rebalance(&args),
        Command::RotateKey(args) => rotate_key::rotate(&args),
        Command::Cleanup(args) => cleanup::main(&args),
        Command::Migrate(Migrate::Check(args)) => migrate::check(&args),
        Command::Migrate(Migrate::Apply(args)) => migrate::apply::apply(&args),
        Command::Migrate(Migrate::Undo(args)) => migrate::apply::undo(&args),
        Command::Migrate(Migrate::Finish(args)) => migrate::finish::main(&args),
        Command::Migrate(Migrate::Inspect(args)) => migrate::inspect::main(&args),
        Command::Migrate(Migrate::Clean(args)) => migrate::clean(&args),
        Command::Migrate(Migrate::Config(args)) => migrate::config::config(&args),
        Command::Version(args) => version::main(&args),
        Command::Completions(args) => completions::main(args.shell, Cli::command()),
        Command::Man(args) => man::main(&args, Cli::command()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The error may quote untrusted names.
            log::print_error(format!("ferrolb: {}", harmless(&error.to_string())));
            ExitCode::from(error.code())
        }
    }
}
