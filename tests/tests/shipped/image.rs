//! The image of the release program, as a file. `cluster/containers.rs` runs it.

use std::path::Path;
use std::process::Command;

use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::{TempDir, ferrolb, workspace};
use serde_json::Value;

#[test]
fn the_image_is_the_same_each_time_and_its_program_names_its_dependencies() {
    let name = "the_image_is_the_same_each_time_and_its_program_names_its_dependencies";
    need!(name, Need::Ferrolb);
    let folder = TempDir::new("image");
    let archives = ["a", "b"].map(|file| folder.path().join(file));
    for archive in &archives {
        let output = Command::new(workspace().join("hack/image"))
            .args([&ferrolb(), archive])
            .arg("registry.example:5000/ferrolb:0.3.0")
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

/// The content of a file in an archive.
fn member(archive: &Path, name: &str) -> Vec<u8> {
    let mut tar = Command::new("tar");
    let output = tar.arg("-xOf").arg(archive).arg(name).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[test]
fn an_image_for_two_processors_has_the_right_program_for_each() {
    let folder = TempDir::new("index");
    let (archive, layer) = (folder.path().join("image"), folder.path().join("layer"));
    // Only the number of the processor counts, in bytes 18 and 19 of an ELF file.
    let [amd64, arm64] = [62, 183].map(|processor| {
        let file = folder.path().join(format!("program-{processor}"));
        std::fs::write(&file, [&[0; 18][..], &[processor, 0]].concat()).unwrap();
        file
    });
    let write = |other: &Path| {
        let mut command = Command::new(workspace().join("hack/image"));
        command.arg("--also").args([other, &amd64, &archive]);
        command.arg("ferrolb:0.3.0").output().unwrap()
    };
    let twice = String::from_utf8(write(&amd64).stderr).unwrap();
    assert!(twice.contains("two programs are for amd64"), "{twice}");
    let output = write(&arm64);
    assert!(output.status.success(), "{output:?}");

    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap().replace(':', "/");
        let bytes = member(&archive, &format!("blobs/{digest}"));
        assert_eq!(descriptor["size"], bytes.len());
        bytes
    };
    let json = |bytes: Vec<u8>| serde_json::from_slice::<Value>(&bytes).unwrap();
    let names = json(member(&archive, "index.json"));
    assert_eq!(names["manifests"].as_array().unwrap().len(), 1);
    let index = json(blob(&names["manifests"][0]));
    assert_eq!(index["mediaType"], names["manifests"][0]["mediaType"]);
    for (at, (processor, program)) in [("amd64", &amd64), ("arm64", &arm64)].iter().enumerate() {
        let entry = &index["manifests"][at];
        assert_eq!(entry["platform"]["architecture"], *processor);
        let manifest = json(blob(entry));
        let config = json(blob(&manifest["config"]));
        assert_eq!(config["architecture"], *processor);
        std::fs::write(&layer, blob(&manifest["layers"][0])).unwrap();
        let start = config["config"]["Entrypoint"][0].as_str().unwrap();
        assert_eq!(member(&layer, &start[1..]), std::fs::read(program).unwrap());
    }
}
