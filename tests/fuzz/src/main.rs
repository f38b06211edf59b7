//! libFuzzer with the target that `FERROLB_FUZZ` names. `hack/fuzz` builds and runs it.
#![cfg_attr(feature = "libfuzzer", no_main)]
#![allow(clippy::expect_used)]

use std::sync::LazyLock;

use ferrolb_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let wanted = std::env::var("FERROLB_FUZZ").unwrap_or_default();
    let found = TARGETS.into_iter().find(|(name, _)| *name == wanted);
    found.expect("FERROLB_FUZZ names a target").1
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET(bytes));

#[cfg(not(feature = "libfuzzer"))]
fn main() -> std::process::ExitCode {
    eprintln!("fuzz: this build has no libFuzzer; run hack/fuzz");
    std::process::ExitCode::FAILURE
}
