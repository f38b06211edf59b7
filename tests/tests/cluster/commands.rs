//! The commands with which an administrator looks at a cluster before and after the installation.

use std::process::Command;

use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;

use crate::controller::{Controller, SOON, installed};
use crate::needs;

/// Runs `kubectl ferrolb` with these words. Returns its exit code and what it prints.
fn plugin(plane: &Plane, words: &str) -> (Option<i32>, String) {
    let link = plane.folder().join("kubectl-ferrolb");
    if !link.exists() {
        std::os::unix::fs::symlink(ferrolb(), link).unwrap();
    }
    let output = Command::new(program("kubectl"))
        .arg("ferrolb")
        .args(words.split(' '))
        .env("PATH", plane.folder())
        .env("KUBECONFIG", plane.kubeconfig(User::Admin))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

/// Waits until it ends with this code and says all of these.
#[track_caller]
fn says(plane: &Plane, words: &str, code: i32, texts: &[&str]) {
    wait::expect(&format!("{words}: {texts:?}"), SOON, || {
        let (ended, text) = plugin(plane, words);
        let is_said = ended == Some(code) && texts.iter().all(|said| text.contains(said));
        is_said.then_some(()).ok_or(format!("{ended:?}\n{text}"))
    });
}

#[test]
fn as_a_plugin_of_kubectl_it_asks_the_cluster_for_its_versions() {
    needs!("as_a_plugin_of_kubectl_it_asks_the_cluster_for_its_versions");
    let plane = installed();
    let _controller = Controller::start(&plane, "controller");
    let controller = format!("Controller: {}", env!("CARGO_PKG_VERSION"));
    says(&plane, "version", 0, &["Client: ", &controller]);
}
