//! The packages: what they install, and what is left after they are removed. Each has an empty system of its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use ferrolb_tests::lan::Lan;
use ferrolb_tests::need;
use ferrolb_tests::need::{Need, find_tool};
use ferrolb_tests::paths::{TempDir, ferrolb, workspace};

/// Every file below a folder.
fn files(folder: &Path) -> BTreeSet<PathBuf> {
    let mut all = BTreeSet::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.is_symlink() {
            all.extend(files(&path))
        } else {
            all.insert(path);
        }
    }
    all
}

/// The targets of links in the pages of a folder that are not there.
fn dead_links(folder: &Path) -> Vec<String> {
    let pages = files(folder).into_iter();
    let pages = pages.filter(|file| file.extension().is_some_and(|e| e == "md"));
    let text: String = pages.map(|p| std::fs::read_to_string(p).unwrap()).collect();
    let links = text.split("](").skip(1);
    let targets = links.filter_map(|link| link.split([')', '#']).next());
    let dead = targets.filter(|target| !target.contains("://") && !folder.join(target).exists());
    dead.map(str::to_owned).collect()
}

#[test]
fn the_packages_install_the_same_files_and_leave_only_the_users() {
    need!(
        "the_packages_install_the_same_files_and_leave_only_the_users",
        Need::Root,
        Need::Ferrolb,
        Need::Nft,
        Need::Tool("busybox"),
        Need::Tool("dpkg"),
        Need::Tool("rpmbuild")
    );
    let folder = TempDir::new("packages");
    let packed = Command::new(workspace().join("hack/package"))
        .args([&ferrolb(), folder.path()])
        .output()
        .unwrap();
    assert!(packed.status.success(), "{packed:?}");
    let find = |end: &str| {
        let mut found = files(folder.path()).into_iter();
        let found = found.find(|file| file.extension().is_some_and(|e| e == end));
        found.unwrap().display().to_string()
    };
    let mut lan = Lan::new();
    let netns = lan.plug("packages", 11).netns;
    let mut installed = BTreeSet::new();
    for (name, tool, package) in [("deb", "dpkg", find("deb")), ("rpm", "rpm", find("rpm"))] {
        let root = folder.path().join(name);
        for folder in [
            "bin",
            "etc/ferrolb",
            "var/lib/ferrolb",
            "var/lib/dpkg/info",
            "var/lib/dpkg/updates",
        ] {
            std::fs::create_dir_all(root.join(folder)).unwrap();
        }
        std::fs::write(root.join("etc/ferrolb/web.yaml"), "").unwrap();
        std::fs::write(root.join("var/lib/dpkg/status"), "").unwrap();
        std::fs::copy(find_tool("busybox").unwrap(), root.join("bin/sh")).unwrap();
        let inside = root.display().to_string();
        let run = |arguments: &[&str]| netns.sh(tool, &[&["--root", &inside], arguments].concat());
        let its = |file: &PathBuf| file.strip_prefix(&root).unwrap().starts_with("usr");
        let present = || -> BTreeSet<PathBuf> { files(&root).into_iter().filter(its).collect() };

        let install = || match tool {
            "dpkg" => run(&["--install", &package]),
            _ => run(&["--install", "--nodeps", &package]),
        };
        let remove = || match tool {
            "dpkg" => run(&["--remove", "ferrolb"]),
            _ => run(&["--erase", "ferrolb"]),
        };
        let has_table = || netns.sh("nft", &["list", "tables"]).contains("ferrolb");

        install();
        let version = netns.sh("chroot", &[&inside, "/usr/bin/ferrolb", "--version"]);
        assert!(version.starts_with("ferrolb "), "{version}");
        let unit = root.join("usr/lib/systemd/system/ferrolb.service");
        let unit = std::fs::read_to_string(unit).unwrap();
        assert!(
            unit.contains("\nExecStart=/usr/bin/ferrolb node "),
            "{unit}"
        );
        let unit = root.join("usr/lib/systemd/system/ferrolb-control-plane.service");
        assert!(
            std::fs::read_to_string(unit)
                .unwrap()
                .contains("=/usr/bin/ferrolb control-plane ")
        );
        let doc = root.join("usr/share/doc/ferrolb");
        assert!(doc.join("standalone.md").exists() && doc.join("examples/web.yaml").exists());
        assert_eq!(dead_links(&doc), [""; 0]);
        assert_eq!(files(&root.join("etc/ferrolb")).len(), 1, "{name}");
        // An upgrade keeps the user's arguments.
        let defaults = root.join("etc/default/ferrolb");
        let own = std::fs::read_to_string(&defaults).unwrap() + "FERROLB_ARGS=--no-probes\n";
        std::fs::write(&defaults, &own).unwrap();
        match tool {
            "dpkg" => install(),
            _ => run(&["--upgrade", "--replacepkgs", "--nodeps", &package]),
        };
        assert_eq!(std::fs::read_to_string(&defaults).unwrap(), own, "{name}");
        let relative = present()
            .into_iter()
            .map(|file| file.strip_prefix(&root).unwrap().to_owned());
        installed.insert(relative.collect::<Vec<_>>());

        // Where no proxy of ferrolb ran, the kernel stays as it is: another proxy may serve there.
        netns.nft("add table inet ferrolb");
        remove();
        assert_eq!(present(), BTreeSet::new(), "{name}");
        assert!(has_table(), "{name}");

        // What a proxy left in the kernel goes with the program, and what the user wrote stays.
        install();
        std::fs::write(root.join("var/lib/ferrolb/sysctls.json"), "{}").unwrap();
        remove();
        assert!(!has_table(), "{name}");
        assert!(root.join("etc/ferrolb/web.yaml").exists());
    }
    assert_eq!(installed.len(), 1, "{installed:?}");
}
