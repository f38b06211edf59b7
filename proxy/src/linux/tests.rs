#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

/// The items of `ferrolb_api` that describe the network and not Kubernetes.
const NEUTRAL: [&str; 6] = [
    "Family",
    "hash::",
    "proxy_config::InterfaceName",
    "scheduler::NAMES",
    "state_file",
    "view::Protocol",
];

/// Whether a line names a feature or a Kubernetes type. `depth` counts the modules between its own and the crate root.
fn reaches_out(line: &str, depth: usize) -> bool {
    let names_other = |root, allowed: &[&str]| {
        let mut paths = line.split(root).skip(1);
        paths.any(|path| !allowed.iter().any(|item| path.starts_with(item)))
    };
    names_other("crate::", &["linux::"])
        || names_other("ferrolb_api::", &NEUTRAL)
        || line.contains(&"super::".repeat(depth + 1))
}

/// Checks the product code in a directory, and returns the number of files.
fn check(directory: &Path, depth: usize) -> usize {
    let mut files = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files += check(&path, depth + 1);
        } else if !path.ends_with("tests.rs") {
            let depth = depth + usize::from(!path.ends_with("mod.rs"));
            for line in fs::read_to_string(&path).unwrap().lines() {
                assert!(!reaches_out(line, depth), "{}: {line}", path.display());
            }
            files += 1;
        }
    }
    files
}

#[test]
fn the_kernel_clients_import_no_feature_and_no_kubernetes_type() {
    for import in [
        "crate::plan",
        "crate::{linux, plan}",
        "super::super::plan",
        "ferrolb_api::view::Service",
    ] {
        assert!(reaches_out(import, 1), "{import}");
    }
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/linux");
    assert!(check(&directory, 0) > 30);
}
