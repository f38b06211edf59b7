//! `lab`: runs tests and the demo on a kernel that supports them, and reports what this machine lacks.
#![allow(missing_docs)]

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use ferrolb_tests::built;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need::Need;
use ferrolb_tests::plane::Shared;
use ferrolb_tests::vm::{self, Tier, VmError};

/// The lab of ferrolb: namespaces, pods, traffic, and a VM where the kernel has no IPVS.
#[derive(Parser)]
#[command(name = "lab", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a command here if this machine can, else in a VM; its exit code is the lab's.
    Run {
        /// What the command needs.
        #[arg(long, value_enum, default_value = "kernel")]
        tier: Tier,
        /// Seconds until it is given up.
        #[arg(long, default_value_t = 3600)]
        timeout: u64,
        /// Run a control plane beside it, here, and tell it where.
        #[arg(long)]
        plane: bool,
        /// Run it in a VM with the oldest supported kernel.
        #[arg(long, conflicts_with_all = ["plane", "tier"])]
        oldest_kernel: bool,
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Run test programs in the same way, all in one boot. Pipe the messages of `cargo test --no-run
    /// --message-format=json-render-diagnostics` into it; a control plane runs beside them, here.
    Tests {
        /// What the tests need.
        #[arg(long, value_enum, default_value = "kernel")]
        tier: Tier,
        /// Start no control plane.
        #[arg(long)]
        no_plane: bool,
        /// Run them in a VM with the oldest supported kernel, in the order of their names and without a control plane.
        #[arg(long)]
        oldest_kernel: bool,
        /// Run only the tests whose names contain one of these.
        filters: Vec<String>,
        /// Skip tests whose names contain this string.
        #[arg(long)]
        skip: Vec<String>,
        /// Seconds until they are given up.
        #[arg(long, default_value_t = 3600)]
        timeout: u64,
    },
    /// Show the users' manifests on three nodes; exit code 1 if any check fails.
    Demo {
        /// Seconds until it is given up.
        #[arg(long, default_value_t = 1200)]
        timeout: u64,
    },
    /// Say what of the needed things is here.
    Needs,
}

fn main() -> ExitCode {
    match Arguments::parse().command {
        Command::Run {
            oldest_kernel: true,
            timeout,
            command,
            ..
        } => exit_code(vm::run_on_oldest_kernel(
            &command,
            Duration::from_secs(timeout),
        )),
        Command::Run {
            tier,
            timeout,
            plane,
            command,
            ..
        } => run(tier, &command, Duration::from_secs(timeout), plane),
        Command::Tests {
            tier,
            timeout,
            no_plane,
            oldest_kernel,
            filters,
            skip,
        } => tests(
            tier,
            Duration::from_secs(timeout),
            !no_plane,
            oldest_kernel,
            &filters,
            &skip,
        ),
        Command::Demo { timeout } => demo(Duration::from_secs(timeout)),
        Command::Needs => needs(),
    }
}

fn run(tier: Tier, command: &[String], timeout: Duration, plane: bool) -> ExitCode {
    if plane && !Need::Plane.met() {
        eprintln!("lab: no {}", Need::Plane);
        return ExitCode::from(125);
    }
    let plane = plane.then(Shared::start);
    exit_code(vm::run(tier, command, timeout, plane.as_ref()))
}

fn exit_code(result: Result<i32, VmError>) -> ExitCode {
    match result {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(1)),
        Err(error) => {
            eprintln!("lab: {error}");
            ExitCode::from(125)
        }
    }
}

fn tests(
    tier: Tier,
    timeout: Duration,
    plane: bool,
    oldest_kernel: bool,
    filters: &[String],
    skip: &[String],
) -> ExitCode {
    let programs = built::programs(std::io::stdin().lock());
    let Some(mut programs) = programs.filter(|programs| !programs.is_empty()) else {
        eprintln!("lab: cargo did not build all test programs; its errors stand above");
        return ExitCode::from(125);
    };
    if let Some(filter) = built::idle_filter(&programs, &[filters, skip].concat()) {
        eprintln!("lab: no test has {filter} in its name");
        return ExitCode::from(125);
    }
    if !skip.is_empty() {
        println!(
            "left out: the tests with {} in their names",
            skip.join(" or ")
        );
    }
    let skip = skip.iter().map(|name| format!("--skip={name}"));
    let filters: Vec<String> = filters.iter().cloned().chain(skip).collect();
    if oldest_kernel {
        // cold_kernel must run before any other program has loaded modules.
        programs.sort();
        let command = built::one_after_another(programs, &filters);
        return exit_code(vm::run_on_oldest_kernel(&command, timeout));
    }
    let command = built::one_after_another(programs, &filters);
    run(tier, &command, timeout, plane)
}

/// Runs the demo here, with nftables if the kernel has no IPVS and no datapath was asked for. Otherwise runs this same command in a VM.
fn demo(timeout: Duration) -> ExitCode {
    if vm::native(Tier::Kernel) {
        return if ferrolb_tests::demo::run() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    let program = std::env::current_exe()
        .map(|path| path.display().to_string())
        .unwrap_or_else(|_| "lab".to_owned());
    if std::env::var_os("FERROLB_PROXY").is_none() && vm::native(Tier::Lab) && Need::Nft.met() {
        println!(
            "  … this kernel has no IPVS, so the nodes use nftables. `make demo PROXY=ipvs` shows IPVS, in a VM"
        );
        let command = ["env", "FERROLB_PROXY=nftables", &program, "demo"].map(str::to_owned);
        return run(Tier::Lab, &command, timeout, false);
    }
    println!(
        "  … this needs root and a kernel with {}: booting a VM. Usually 10 s, and then less than a minute for all that follows",
        Datapath::current().name()
    );
    run(Tier::Kernel, &[program, "demo".to_owned()], timeout, false)
}

fn needs() -> ExitCode {
    let tools = [
        "ip", "nft", "ipvsadm", "nginx", "arping", "ping", "curl", "openssl", "strace",
    ]
    .map(Need::Tool);
    let all = [
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::CoreDns,
        Need::Plane,
        Need::Ferrolb,
    ];
    for need in all.into_iter().chain(tools) {
        println!("{} {need}", if need.met() { "✓" } else { "✗" });
    }
    println!(
        "kernel tier: {}",
        if vm::native(Tier::Kernel) {
            "natively"
        } else {
            "in a VM"
        }
    );
    println!(
        "lab tier: {}",
        if vm::native(Tier::Lab) {
            "natively"
        } else {
            "in a VM"
        }
    );
    ExitCode::SUCCESS
}
