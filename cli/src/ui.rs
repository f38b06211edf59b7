//! `ferrolb ui`: a web UI that shows the output of `ferrolb status`, and VIP moves as they happen.
//!
//! The page can do what the user who starts the command can do: read the status.

pub(crate) mod site;

use std::net::{Ipv4Addr, SocketAddr};

use clap::Args;

use crate::error::{Error, print};
use crate::status::args::Target;
use crate::status::json;
use site::Site;

pub(crate) const EXAMPLES: &str = "\
Examples:
  Show the local agent:
    ferrolb ui
  Show a whole cluster, using kubectl's kubeconfig:
    ferrolb ui --kubeconfig

The command prints the web UI's URL and runs until Ctrl-C. The UI listens only
on localhost. To open it from another machine, forward the port:
  ssh -L 7950:127.0.0.1:7950 MACHINE

Exit codes: 1 no response or the port is in use, 2 invalid arguments.";

#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// Local port for the web UI
    #[arg(long, value_name = "PORT", default_value_t = 7950, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
}

/// Serves the web UI until the process ends.
pub(crate) fn main(args: &UiArgs) -> Result<(), Error> {
    // Fail now if the status cannot be read, because the web UI could only show an error.
    json(&args.target)?;
    let site = Site::new()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    crate::api::runtime()?.block_on(async {
        let (_port, url) = site.open(address).map_err(|e| {
            Error::Failed(format!(
                "cannot open {address}: {e}; name another port with --port"
            ))
        })?;
        print(format!("{url}\n").as_bytes())?;
        let look = || {
            let target = args.target.clone();
            let looked = tokio::task::spawn_blocking(move || json(&target));
            async { looked.await.map_err(Error::failed)? }
        };
        site.follow(look).await;
        Ok(())
    })
}
