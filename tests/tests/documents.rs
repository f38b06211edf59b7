//! Checks that what the documents say about the project is true, if a file can show it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "documents/compat.rs"]
mod compat;

use std::path::{Path, PathBuf};

/// The crates of the product.
const CRATES: [&str; 9] = [
    "api",
    "bgp",
    "host",
    "source",
    "controller",
    "speaker",
    "proxy",
    "node",
    "cli",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_else(|e| panic!("{file}: {e}"))
}

/// The names of the packages that the workspace chose: `serde_yaml = { package = "serde-saphyr" }` is serde-saphyr.
fn direct_dependencies() -> Vec<(String, String)> {
    let manifest = read("Cargo.toml");
    let (_, section) = manifest
        .split_once("[workspace.dependencies]\n")
        .expect("the section");
    let section = section.split("\n[").next().unwrap_or_default();
    let lines = section
        .lines()
        .filter(|l| !l.starts_with('#') && l.contains('='));
    let all: Vec<(String, String)> = lines
        .filter(|l| !l.starts_with("ferrolb-"))
        .map(|line| {
            let name = line.split('=').next().unwrap_or_default().trim().to_owned();
            let package = line
                .split_once("package = \"")
                .and_then(|(_, rest)| rest.split('"').next());
            (name.clone(), package.map_or(name, str::to_owned))
        })
        .collect();
    assert!(
        all.len() > 15,
        "only {} dependencies were found: {all:?}",
        all.len()
    );
    all
}

#[test]
fn every_crate_takes_its_dependencies_from_the_workspace() {
    for member in [
        "api",
        "host",
        "source",
        "controller",
        "speaker",
        "proxy",
        "node",
        "cli",
        "tests",
        "tests/fuzz",
    ] {
        let manifest = read(&format!("{member}/Cargo.toml"));
        let sections = manifest
            .split("\n[")
            .filter(|s| s.contains("dependencies]\n"));
        let lines = sections.flat_map(|section| section.lines().skip(1));
        let lines = lines.filter(|line| line.contains('=') && !line.starts_with('#'));
        let own: Vec<&str> = lines
            .filter(|line| !line.contains("workspace = true"))
            .collect();
        assert_eq!(
            own, [""; 0],
            "{member}: name the version and the reason in one place"
        );
    }
}

#[test]
fn every_direct_dependency_has_its_reason() {
    let guide = read("CONTRIBUTING.md");
    let (_, table) = guide.split_once("## Direct dependencies").unwrap();
    let rows: Vec<&str> = table
        .lines()
        .filter(|l| l.starts_with("| "))
        .filter_map(|l| l.trim_start_matches("| ").split(" |").next())
        .collect();
    let without: Vec<_> = direct_dependencies()
        .into_iter()
        .filter(|(name, _)| {
            !rows
                .iter()
                .any(|cell| cell.split([',', ' ', '(', ')']).any(|word| word == name))
        })
        .collect();
    assert!(
        without.is_empty(),
        "no row in CONTRIBUTING.md for {without:?}"
    );
}

#[test]
fn no_direct_dependency_is_there_in_two_versions() {
    let lock = read("Cargo.lock");
    let twice: Vec<_> = direct_dependencies()
        .into_iter()
        .filter(|(_, package)| lock.matches(&format!("name = \"{package}\"\n")).count() != 1)
        .collect();
    assert!(twice.is_empty(), "not in exactly one version: {twice:?}");
}

#[test]
fn only_files_that_call_the_kernel_allow_unsafe_code() {
    let mut found = Vec::new();
    for krate in CRATES {
        walk(&root().join(krate).join("src"), &mut found);
    }
    let allowed: Vec<String> = found
        .iter()
        .filter(|file| {
            std::fs::read_to_string(file)
                .unwrap()
                .contains("allow(unsafe_code)")
        })
        .map(|file| file.display().to_string())
        .collect();
    assert!(found.len() > 50, "only {} files were found", found.len());
    let single = [
        "/bgp/src/socket.rs",
        "/host/src/bpf.rs",
        "/host/src/timer.rs",
        "/node/src/thread/priority.rs",
        "/proxy/src/datapath/direct/kernel/probe.rs",
        "/proxy/src/linux/legacy/socket.rs",
        "/host/src/netlink/subscription.rs",
    ];
    let expected =
        |f: &String| f.contains("/speaker/src/") || single.iter().any(|end| f.ends_with(end));
    assert!(
        allowed.iter().all(expected) && allowed.len() <= single.len() + 1,
        "{allowed:?}"
    );
}

#[test]
fn the_reference_has_every_reason_as_the_source_explains_it() {
    let source = read("api/src/reason.rs");
    let (_, reasons) = source.split_once("pub enum Reason {").unwrap();
    let (reasons, _) = reasons.split_once("\n}").unwrap();
    let (mut rows, mut meaning) = (Vec::new(), Vec::new());
    for line in reasons.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            meaning.push(text);
        } else if let Some(reason) = line.strip_suffix(',') {
            rows.push(format!("| {reason} | {} |\n", meaning.join(" ")));
            meaning.clear();
        }
    }
    assert!(rows.len() > 40, "only {} were found", rows.len());
    let table = rows.concat();
    assert!(
        read("docs/reference.md").contains(&table),
        "the table of reasons should be\n{table}"
    );
}

#[test]
fn the_reference_has_every_detailed_reason_as_the_source_explains_it() {
    let source = read("api/src/detailed_reason.rs");
    let (_, variants) = source.split_once("pub enum DetailedReason {").unwrap();
    let (variants, _basic) = variants
        .split_once("\n}")
        .unwrap()
        .0
        .rsplit_once("///")
        .unwrap();
    for variant in variants.trim().split(",\n") {
        let (meaning, reason) = variant.rsplit_once('\n').unwrap();
        let [reason, meaning] = [reason, meaning].map(|text| text.trim_matches([' ', '/', ',']));
        let row = format!("| {reason} | {meaning} |");
        assert!(read("docs/reference.md").contains(&row), "missing: {row}");
    }
}

#[test]
fn the_reference_has_every_kind_of_problem_as_the_source_explains_it() {
    let source = read("api/src/problem/kinds.rs");
    let (mut rows, mut meaning) = (Vec::new(), Vec::new());
    for line in source.lines() {
        if let Some(text) = line.strip_prefix("/// ") {
            meaning.push(text);
        } else if let Some(kind) = line.split('"').nth(1) {
            rows.push(format!("| {kind} | {} |\n", meaning.join(" ")));
            meaning.clear();
        }
    }
    assert!(rows.len() > 60, "only {} were found", rows.len());
    let table = rows.concat();
    assert!(
        read("docs/reference.md").contains(&table),
        "the table of kinds should be\n{table}"
    );
}

#[test]
fn no_problem_is_made_with_a_literal_for_its_kind() {
    let mut files = Vec::new();
    for krate in CRATES {
        walk(&root().join(krate).join("src"), &mut files);
    }
    for file in &files {
        let file = file.strip_prefix(root()).unwrap().to_str().unwrap();
        if file.contains("/test") {
            continue;
        }
        let text = read(file);
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let code: String = product.split_whitespace().collect();
        for call in ["reported(\"", "problem(\""] {
            assert!(
                !code.contains(call),
                "{file}: take the kind from api/src/problem/kinds.rs"
            );
        }
    }
}

#[test]
fn the_product_starts_no_other_program() {
    let mut found = Vec::new();
    for krate in CRATES {
        walk(&root().join(krate).join("src"), &mut found);
    }
    for file in found {
        let text = std::fs::read_to_string(&file).unwrap();
        for word in ["process::Command", "Command::new(", "execv", "posix_spawn"] {
            assert!(!text.contains(word), "{} has {word}", file.display());
        }
    }
}

/// The words of an item's first lines, without visibility, generics and paths: `impl<T> a::B<T> {` is `impl B`.
fn header_words(header: &str) -> Vec<String> {
    let mut depth = 0;
    let header = match header.trim_start().strip_prefix("pub(") {
        Some(rest) => rest.split_once(')').map_or(rest, |(_, rest)| rest),
        None => header,
    };
    let mut plain = header.replace("->", "");
    plain.retain(|c| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        depth == 0 && c != '>'
    });
    let words = plain.split([' ', '(', ';', '{']);
    let words = words.filter_map(|word| word.rsplit("::").next());
    let words = words.filter(|word| !["", "pub", "dyn"].contains(word));
    let words = words.take_while(|word| *word != "where");
    words.map(str::to_owned).collect()
}

/// The types and `impl` blocks of a file as rustfmt writes it: the words of each header, and the lines inside.
fn items(text: &str) -> Vec<(Vec<String>, Vec<&str>)> {
    let lines: Vec<&str> = text.lines().collect();
    let item = |at: usize| {
        let keyword = header_words(lines[at]).into_iter().next()?;
        if !["struct", "enum", "trait", "impl"].contains(&keyword.as_str()) {
            return None;
        }
        let is_last = |line: &&str| line.ends_with(['{', '}', ';']);
        let last = at + lines[at..].iter().position(is_last)?;
        let end = format!("{}}}", lines[at].strip_suffix(lines[at].trim_start())?);
        let is_inside = |line: &&str| lines[last].ends_with('{') && *line != end;
        let body = lines[last + 1..].iter().copied().take_while(is_inside);
        Some((header_words(&lines[at..=last].join(" ")), body.collect()))
    };
    (0..lines.len()).filter_map(item).collect()
}

#[test]
fn a_type_with_behaviour_keeps_its_methods_and_fields_in_its_file() {
    let mut files = Vec::new();
    for krate in CRATES {
        walk(&root().join(krate).join("src"), &mut files);
    }
    let (mut structs, mut faults) = (0, Vec::new());
    for file in &files {
        let file = file.strip_prefix(root()).unwrap().to_str().unwrap();
        let of_tests = ["/tests", "/testing.rs", "/fake.rs"];
        if of_tests.iter().any(|part| file.contains(part)) {
            continue;
        }
        let text = read(file);
        let items = items(text.split("#[cfg(test)]\nmod tests {").next().unwrap());
        let defines = |name| items.iter().any(|(w, _)| w[0] != "impl" && w[1] == name);
        let changes_itself = |name| {
            let mut impls = items.iter().filter(|(words, _)| words[0] == "impl");
            impls.any(|(w, body)| w.last() == Some(name) && body.concat().contains("&mut self"))
        };
        for (words, body) in &items {
            match words.as_slice() {
                [keyword, name] if keyword == "impl" && !defines(name.as_str()) => {
                    faults.push(format!("{file}: move `impl {name}` to the type's file"));
                }
                [keyword, name, ..] if keyword == "struct" => {
                    structs += 1;
                    let fields = body.iter().filter_map(|line| line.split_once(": "));
                    let fields: Vec<&str> = fields.map(|(field, _)| field.trim()).collect();
                    let is_private = |f: &&str| f.chars().all(|c| c.is_alphanumeric() || c == '_');
                    if fields.iter().any(|field| field.starts_with("pub("))
                        && (fields.iter().any(is_private) || changes_itself(name))
                    {
                        faults.push(format!("{file}: make the fields of {name} private"));
                    }
                }
                _ => {}
            }
        }
    }
    assert!(structs > 300, "only {structs} structs were found");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            walk(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

/// The anchor that a heading gets on GitHub and in mdBook.
fn anchor(heading: &str) -> String {
    let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    let text: String = heading.trim().chars().filter(kept).collect();
    text.to_lowercase().replace(' ', "-")
}

#[test]
fn links_between_documents_lead_somewhere_and_the_site_has_every_page() {
    let mut files = vec![
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "tests/README.md",
    ];
    let mut pages = Vec::new();
    for folder in ["docs", "docs/design"] {
        for entry in std::fs::read_dir(root().join(folder)).unwrap() {
            pages.push(format!("{folder}/{}", entry.unwrap().file_name().display()));
        }
    }
    pages.retain(|name| name.ends_with(".md"));
    files.extend(pages.iter().map(String::as_str));
    assert!(files.len() > 10, "{files:?}");
    let mut links = 0;
    for file in &files {
        let text = read(file);
        let targets = text.split("](").skip(1);
        let targets = targets.filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|t| !t.contains("://")) {
            links += 1;
            let (path, heading) = target.split_once('#').unwrap_or((target, ""));
            let to = match path {
                "" => root().join(file),
                path => root().join(file).parent().unwrap().join(path),
            };
            assert!(to.exists(), "{file}: {target}");
            if !heading.is_empty() {
                let text = std::fs::read_to_string(&to).unwrap();
                let mut headings = text.lines().filter(|l| l.starts_with('#'));
                let found = headings.any(|l| anchor(l.trim_start_matches('#')) == heading);
                assert!(found, "{file}: {target}");
            }
        }
    }
    assert!(links > 20, "only {links} links were found");
    let summary = read("docs/SUMMARY.md");
    for page in pages.iter().filter(|p| !p.ends_with("SUMMARY.md")) {
        let name = page.trim_start_matches("docs/");
        assert!(
            summary.contains(&format!("]({name})")),
            "{page} is missing in SUMMARY.md"
        );
    }
}
