//! The image of the release program, as a file. `cluster/containers.rs` runs it.

use std::process::Command;

use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::{TempDir, ferrolb, workspace};

#[test]
fn the_image_is_the_same_each_time_and_its_program_names_its_dependencies() {
    let name = "the_image_is_the_same_each_time_and_its_program_names_its_dependencies";
    need!(name, Need::Ferrolb);
    let folder = TempDir::new("image");
    let archives = ["a", "b"].map(|file| folder.path().join(file));
    for archive in &archives {
        let output = Command::new(workspace().join("hack/image"))
            .args([&ferrolb(), archive])
            .arg("registry.example:5000/ferrolb:0.2.0")
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let [first, second] = archives.map(|archive| std::fs::read(archive).unwrap());
    assert!(first == second);
    let program = std::fs::read(ferrolb()).unwrap();
    let has = |text: &str| program.windows(text.len()).any(|w| w == text.as_bytes());
    assert!(has(".dep-v0"), "it was not built with cargo-auditable");
    // The place where it was built is no part of it.
    assert!(!has(&workspace()
        .canonicalize()
        .unwrap()
        .display()
        .to_string()));
}
