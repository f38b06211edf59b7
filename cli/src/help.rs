//! Makes `-h` a summary that fits a screen. `--help`, the manual pages and docs/settings.md have the whole texts.

use clap::{Arg, Command};

/// The essential options of `ferrolb node`, the only ones that `ferrolb node -h` shows.
const ESSENTIAL_NODE_OPTIONS: &str =
    "manifests kubeconfig state node-name node-ip member key-file proxy";
/// Rarely needed options, which `-h` hides.
const RARE_OPTIONS: &str = "agents-service client-port pool-namespace key-secret lease-duration log-levels timer-scale no-probes";

/// Shortens the `-h` of a command and of all its subcommands.
pub(crate) fn summarised(command: Command) -> Command {
    let is_node = command.get_name() == "node";
    let command = command.mut_subcommands(summarised).mut_args(|arg| {
        let is_in = |list: &str| list.split(' ').any(|name| arg.get_long() == Some(name));
        let is_hidden = is_in(RARE_OPTIONS) || is_node && !is_in(ESSENTIAL_NODE_OPTIONS);
        first_clause(arg).hide_short_help(is_hidden)
    });
    match command.get_after_help().cloned() {
        Some(examples) => command
            .after_help("--help shows all options in full, and examples.")
            .after_long_help(examples),
        None => command,
    }
}

fn first_clause(arg: Arg) -> Arg {
    let whole = arg.get_long_help().or(arg.get_help());
    let whole = whole.map(ToString::to_string).unwrap_or_default();
    let ends = [". ", "; ", " [default"].map(|end| whole.find(end));
    match ends.into_iter().flatten().min() {
        Some(end) => arg.help(whole[..end].to_owned()).long_help(whole),
        None => arg,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::command::Cli;

    /// The lines of a screen.
    const SCREEN: usize = 32;

    #[test]
    fn every_short_help_fits_a_screen_and_the_long_one_has_everything() {
        let mut pairs = vec![(Cli::command(), summarised(Cli::command()))];
        while let Some((whole, mut short)) = pairs.pop() {
            let below = whole.get_subcommands().cloned();
            pairs.extend(below.zip(short.get_subcommands().cloned()));
            let text = short.render_help().to_string();
            assert!(text.lines().count() <= SCREEN, "{text}");
            let words =
                |text: String| Vec::from_iter(text.split_whitespace().map(str::to_owned)).join(" ");
            let long = words(short.render_long_help().to_string());
            let shown = whole.get_arguments().filter(|arg| !arg.is_hide_set());
            for help in shown
                .filter_map(Arg::get_help)
                .chain(whole.get_after_help())
            {
                assert!(long.contains(&words(help.to_string())), "{help}");
            }
        }
    }
}
