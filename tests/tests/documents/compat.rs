//! Checks that product code uses nothing from a `compat` module, either directly or through re-exports.
//!
//! The check reads source text as rustfmt writes it, and resolves every path through the `use` declarations of all crates. It does not
//! infer types, so it does not see method calls.

use std::collections::{BTreeMap, BTreeSet};

use super::{CRATES, root, walk};

/// The segments of a Rust path. An absolute one starts with the crate's name.
type Path = Vec<String>;

/// Bounds the search, because glob imports may form a cycle.
const MAX_REEXPORTS: usize = 6;

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The length of the comment, literal, word or punctuation at the start of `text`.
fn token_length(text: &str) -> usize {
    let through = |from: usize, end: &str| {
        text[from..]
            .find(end)
            .map_or(text.len(), |at| from + at + end.len())
    };
    match Vec::from_iter(text.chars().take(3))[..] {
        ['/', '/', ..] => through(2, "\n"),
        ['r', '#', '"'] => through(3, "\"#"),
        ['r', '"', ..] => through(2, "\""),
        ['\'', '\\', _] => through(3, "'"),
        ['\'', c, '\''] => c.len_utf8() + 2,
        ['"', ..] => {
            let mut at = 1;
            while text.as_bytes()[at] != b'"' {
                at += 1 + usize::from(text.as_bytes()[at] == b'\\');
            }
            at + 1
        }
        [':', ':', ..] | ['.', '.', ..] => 2,
        [c, ..] if !is_word(c) => c.len_utf8(),
        _ => text.find(|c| !is_word(c)).unwrap_or(text.len()),
    }
}

fn tokens(mut text: &str) -> Vec<&str> {
    let mut all = Vec::new();
    while !text.is_empty() {
        let (token, rest) = text.split_at(token_length(text));
        if !token.trim().is_empty() && !token.starts_with("//") {
            all.push(token);
        }
        text = rest;
    }
    all
}

/// The number of tokens in the item, field or statement at the start of `tokens`.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let last = tokens.iter().position(|token| {
        depth += i32::from(["(", "[", "{"].contains(token));
        depth -= i32::from([")", "]", "}"].contains(token));
        depth <= 0 && [";", ",", "}"].contains(token)
    });
    last.map_or(tokens.len(), |last| last + 1)
}

/// Flattens the tree of a `use` declaration, up to its semicolon, into names and their paths. A glob has the name `*`.
fn imports(tree: &[&str]) -> Vec<(String, Path)> {
    let (mut all, mut path, mut groups, mut name) = (Vec::new(), Path::new(), Vec::new(), None);
    let mut tree = tree.iter().copied();
    while let Some(token) = tree.next() {
        match token {
            "::" => {}
            "as" => name = tree.next().map(str::to_owned),
            "{" => groups.push(path.len()),
            "," | "}" | ";" => {
                all.extend(name.take().map(|name| (name, path.clone())));
                groups.pop_if(|_| token == "}");
                path.truncate(groups.last().copied().unwrap_or(0));
            }
            segment => {
                path.push(segment.replace('*', "self"));
                let named = path.iter().rfind(|segment| *segment != "self").cloned();
                name = if segment == "*" {
                    Some("*".to_owned())
                } else {
                    named
                };
            }
        }
    }
    all
}

/// The names that product code declares and uses.
#[derive(Default)]
struct Index {
    modules: BTreeSet<Path>,
    /// The targets of each imported name, by module.
    imports: BTreeMap<(Path, String), Vec<Path>>,
    /// The paths that each module uses. A `pub use` does not count, because it only preserves a released path.
    used: BTreeSet<(Path, Path)>,
}

impl Index {
    /// Adds a file such as `node/src/run.rs`, unless it belongs to tests or to `compat`.
    fn add_file(&mut self, file: &str, text: &str) {
        let file = format!("ferrolb_{}", file.trim_end_matches(".rs"));
        let names = file
            .split('/')
            .filter(|name| !["src", "lib", "main", "mod"].contains(name));
        let module = Path::from_iter(names.map(str::to_owned));
        if !module
            .iter()
            .any(|name| name.ends_with("tests") || name == "testing" || name == "compat")
        {
            self.add_module(&module, &tokens(text));
        }
    }

    fn add_module(&mut self, module: &[String], mut rest: &[&str]) {
        self.modules.insert(module.to_vec());
        let mut previous = "";
        while !rest.is_empty() {
            let length = match rest {
                ["#", "[", "cfg", "(", "test", ")", ..] => item_length(rest),
                ["mod", name, "{", ..] => {
                    let length = item_length(rest);
                    self.add_module(&[module, &[name.to_string()]].concat(), &rest[3..length]);
                    length
                }
                ["use", first, ..] if *first != "<" => {
                    let length = rest.iter().position(|token| *token == ";").unwrap() + 1;
                    for (name, path) in imports(&rest[1..length]) {
                        // A glob from `compat` would hide its names from this check.
                        if previous != "pub" || name == "*" {
                            self.used.insert((module.to_vec(), path.clone()));
                        }
                        self.imports
                            .entry((module.to_vec(), name))
                            .or_default()
                            .push(path);
                    }
                    length
                }
                [word, more @ ..]
                    if word.starts_with(is_word)
                        && ![".", "::", "fn", "mod"].contains(&previous) =>
                {
                    let more = more
                        .chunks(2)
                        .take_while(|pair| pair[0] == "::" && pair[1] != "<");
                    let length = 1 + 2 * more.count();
                    // A single lowercase word that is not called is a variable or a field.
                    if length > 1
                        || word.starts_with(char::is_uppercase)
                        || rest.get(1) == Some(&"(")
                    {
                        let path = rest[..length].iter().step_by(2).map(ToString::to_string);
                        self.used.insert((module.to_vec(), path.collect()));
                    }
                    length
                }
                _ => 1,
            };
            (previous, rest) = (rest[length - 1], &rest[length..]);
        }
    }

    /// Whether `path`, written in `module`, leads through a `compat` module within `hops` imports.
    fn reaches_compat(&self, module: &[String], path: &[String], hops: usize) -> bool {
        let Some((name, rest)) = path.split_first() else {
            return false;
        };
        let child = [module, &path[..1]].concat();
        let next = match name.as_str() {
            "compat" => return true,
            "crate" => &module[..1],
            "self" => module,
            "super" => &module[..module.len() - 1],
            _ if self.modules.contains(&path[..1]) => &path[..1],
            // A final segment may also name a function, as `run` does.
            _ if self.modules.contains(&child) && !rest.is_empty() => &child,
            _ => {
                let targets = |name: &str| self.imports.get(&(module.to_vec(), name.to_owned()));
                let (targets, rest) = match targets(name) {
                    None => (targets("*"), path),
                    named => (named, rest),
                };
                let reaches =
                    |target: &Path| self.reaches_compat(module, &[target, rest].concat(), hops - 1);
                return hops > 0 && targets.into_iter().flatten().any(reaches);
            }
        };
        self.reaches_compat(next, rest, hops)
    }

    fn violations(&self) -> Vec<String> {
        let used = self.used.iter();
        used.filter(|(module, path)| self.reaches_compat(module, path, MAX_REEXPORTS))
            .map(|(module, path)| format!("{} uses {}", module.join("::"), path.join("::")))
            .collect()
    }
}

#[test]
fn product_code_uses_nothing_from_compat() {
    let (mut files, mut index) = (Vec::new(), Index::default());
    for krate in CRATES {
        walk(&root().join(krate).join("src"), &mut files);
    }
    for file in &files {
        let file = file.strip_prefix(root()).unwrap().to_str().unwrap();
        index.add_file(file, &super::read(file));
    }
    // The planted import shows that the check follows the real re-exports.
    index.add_file("cli/src/planted.rs", "use ferrolb_node::Config;");
    let mut violations = index.violations();
    // The public alias `datapath::Error` keeps its released spelling. The type that it names is not in `compat`.
    violations.retain(|line| line != "ferrolb_proxy::datapath uses crate::kernel::KernelError");
    assert_eq!(
        violations,
        ["ferrolb_cli::planted uses ferrolb_node::Config"],
        "use the internal items instead of the released ones"
    );
}

#[test]
fn compat_items_are_found_by_every_kind_of_path() {
    let library = "mod compat; pub use crate::compat::{Old, old_module, run}; pub mod run { pub use crate::Old as Alias; }";
    let (same_module, same_crate, other_crate) = ("a/src/lib.rs", "a/src/x.rs", "b/src/lib.rs");
    for (file, code, is_violation) in [
        (same_module, "fn f(_: Old) {}", true),
        (same_module, "fn f() { run() }", true),
        (same_crate, "use crate::compat::Old;", true),
        (same_crate, "pub(crate) use super::Old;", true),
        (same_crate, "pub use crate::compat::*;", true),
        (
            same_crate,
            "use super::*; fn f() { S { ..Old::new() } }",
            true,
        ),
        (
            other_crate,
            "use ferrolb_a::{run::{New}, Old as New};",
            true,
        ),
        (
            other_crate,
            "use ferrolb_a::run::{self as r}; type T = r::Alias;",
            true,
        ),
        (
            other_crate,
            "fn f() { g('\"', ferrolb_a::old_module::X) }",
            true,
        ),
        (
            other_crate,
            "#[cfg(test)] mod tests; use ferrolb_a::Old;",
            true,
        ),
        (
            other_crate,
            "#[cfg(test)] mod tests { use ferrolb_a::Old; }",
            false,
        ),
        (other_crate, "use ferrolb_a::run::New; struct Old;", false),
        (same_module, "fn f() { x.run(\"Old\") } // Old", false),
        ("b/src/compat/x.rs", "use ferrolb_a::Old;", false),
    ] {
        let mut index = Index::default();
        index.add_file(same_module, library);
        index.add_file(file, code);
        assert_eq!(!index.violations().is_empty(), is_violation, "{code}");
    }
}
