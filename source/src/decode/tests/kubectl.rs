//! Files that kubectl 1.34 reads give what a clean file does, and for those that it refuses the message names the cause.

use super::*;
use crate::text;

fn yaml(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata:\n  name: {name}\nspec:\n  type: LoadBalancer\n  ports:\n  - port: 80\n"
    )
}

fn json(name: &str) -> String {
    format!("{:#}", yaml::value(&yaml(name)).unwrap())
}

fn objects(text: &str) -> Vec<Object> {
    read(text).objects.into_iter().map(|o| o.object).collect()
}

fn clean(names: &[&str]) -> Vec<Object> {
    names.iter().map(|name| only(&yaml(name))).collect()
}

fn annotated(line: &str) -> String {
    yaml("a").replace("spec:", &format!("  annotations:\n    {line}\nspec:"))
}

#[test]
fn objects_follow_each_other_in_every_way_that_kubectl_takes() {
    let (a, b) = (yaml("a"), yaml("b"));
    for text in [
        format!("{}\n{}\n", json("a"), json("b")),
        format!("{}{}", json("a"), json("b")).replace('\n', ""),
        format!("# two\n{}\nnull\n{}\n# end", json("a"), json("b")),
        format!("{}\n{b}", json("a")),
        format!("{}\n---\n{b}", json("a")),
        format!("{a}---# b\n{b}"),
        format!("{a}---\u{a0}\n{b}"),
        format!("\u{feff}{a}---\n\u{feff}{b}"),
        format!("\u{feff}---\n{a}\u{feff}---\n{b}"),
        format!("%YAML 1.1\n---\n{a}...\n%YAML 1.1\n---\n{b}"),
    ] {
        assert_eq!(objects(&text), clean(&["a", "b"]), "{text}");
        assert_eq!(read(&text).problems, [], "{text}");
    }
}

#[test]
fn a_json_object_that_is_cut_off_spoils_itself_alone_and_has_its_line() {
    let first = json("a");
    let got = read(&format!("{first}\n{}\n{{\"kind\": ", json("b")));
    let lines = first.lines().count();
    let origins: Vec<_> = got.objects.iter().map(|o| o.origin.to_string()).collect();
    assert_eq!(origins, ["a.yaml:1", &format!("a.yaml:{}", lines + 1)]);
    assert!(got.unknown);
    assert_eq!(got.problems[0].origin, format!("a.yaml:{}", 2 * lines + 1));
}

#[test]
fn spellings_that_kubectl_takes_mean_what_they_mean_to_it() {
    let comments = "  # - port: 81\n".repeat(100);
    for text in [
        yaml("a").replace("80", "80.0"),
        yaml("a").replace("80", "0120"),
        yaml("a").replace("80", "080"),
        yaml("a").replace("80", "80\n    targetPort: 8e1"),
        yaml("a").replace("ports:\n", &format!("ports:\n{comments}")),
        json("a").replace("80", "80.0"),
        annotated("note: \"\u{e9}\"# why"),
        annotated("note: '{\n  \"a\": 1\n}'"),
        annotated("commit: 12e4567"),
        annotated("note: \u{201c}a\u{201d} \u{2013} b:\u{a0}c"),
    ] {
        assert_eq!(only(&text), only(&yaml("a")), "{text}");
    }
    let spelt = yaml::value("a: 'b\nc'#d\ne: 12e4567\nlabels: {f: 1.0}").unwrap();
    let meant = serde_json::json!({"a": "b c", "e": "12e4567", "labels": {"f": 1.0}});
    assert_eq!(spelt, meant);
}

#[test]
fn of_a_key_given_twice_the_last_counts_with_a_warning() {
    let text = yaml("a").replace("spec:\n", "spec:\n  ports: [{port: 1}]\n");
    assert_eq!(objects(&text), clean(&["a"]));
    assert!(!read(&text).unknown);
    let said = "duplicate mapping key: ports, so the last one counts: remove the other";
    assert_eq!(problems(&text), [format!("a.yaml:8: {said}")]);

    let other = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a, name: a}\n";
    assert_eq!(read(other), Read::default());

    let pools = "address-pools:\n- {name: p, protocol: layer2, addresses: [192.0.2.0/30]}\n";
    let twice = legacy(&format!("address-pools: []\n{pools}"));
    assert_eq!(objects(&twice), [only(&legacy(pools))]);
    assert!(problems(&twice)[0].ends_with(yaml::LAST_COUNTS));
}

#[test]
fn a_missing_separator_is_named_and_removes_nothing() {
    let text = yaml("a") + &yaml("b");
    assert_eq!(objects(&text), clean(&["b"]));
    assert!(read(&text).unknown);
    assert_eq!(
        problems(&text),
        [
            "a.yaml:9: this is not valid YAML: another object begins here, and only the last one counts: put a line --- between them"
        ]
    );
}

#[test]
fn every_encoding_that_kubectl_takes_gives_the_same_text() {
    let text = format!("# \u{1f980}\n{}", yaml("a"));
    let decoded = |bytes: Vec<u8>| text::decode(bytes, 1000).map_err(|e| e.to_string());
    for marked in [format!("\u{feff}{text}"), text.clone()] {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes = marked.encode_utf16().flat_map(unit).collect();
            assert_eq!(decoded(bytes).as_ref(), Ok(&text));
        }
        assert_eq!(decoded(marked.into()).as_ref(), Ok(&text));
    }
    assert_eq!(decoded(text.replace('\n', "\r").into()), Ok(text));
    assert_eq!(decoded(b"# caf\xe9\n".into()).unwrap(), "# caf\u{fffd}\n");
    // PowerShell leaves this of a command that printed nothing. It must count as empty.
    assert_eq!(decoded(vec![0xff, 0xfe]).unwrap(), "");
    let wide = decoded(vec![0xff, 0xfe, 0, 0, b'a', 0, 0, 0]);
    assert_eq!(wide.unwrap_err(), "it is UTF-32, save it as UTF-8");
}

#[test]
fn a_lookalike_is_named_with_its_line_and_counts_as_what_it_looks_like() {
    for (plain, pasted, line, name) in [
        (": v1", ":\u{a0}v1", 2, "a no-break space (U+00A0)"),
        ("  ", "\u{a0}\u{a0}", 5, "a no-break space (U+00A0)"),
        ("Balancer", "Balancer\u{a0}", 7, "a no-break space (U+00A0)"),
        ("kind", "\u{200b}kind", 3, "an invisible character (U+200B)"),
        (
            "v1",
            "\u{201c}v1\u{201d}",
            2,
            "a typographic quote (U+201C)",
        ),
        ("- ", "\u{2013} ", 9, "a typographic dash (U+2013)"),
    ] {
        let text = format!("# a\u{a0}b\n{}", yaml("a").replace(plain, pasted));
        assert_eq!(objects(&text), clean(&["a"]), "{text}");
        let (said, begin) = (
            problems(&text),
            format!("a.yaml:{line}: this line has {name}"),
        );
        assert!(said.len() == 1 && said[0].starts_with(&begin), "{said:?}");
    }
}

#[test]
fn what_tools_leave_in_a_file_is_named_with_its_line() {
    let a = yaml("a");
    for (text, line, cause) in [
        (a.replace("80", "{{ .Values.port }}"), 8, "a template"),
        (format!("{{{{- if .Values.on }}}}\n{a}"), 1, "a template"),
        (format!("{a}<<<<<<< HEAD\n=======\n"), 9, "a merge conflict"),
        (format!("```yaml\n{a}```\n"), 1, "Markdown"),
        (format!("kubectl apply -f - <<EOF\n{a}"), 1, "shell command"),
        (format!("\u{1b}[0m{a}"), 1, "colour codes"),
        ("null,\n{}".to_owned(), 1, "without a comma"),
        (format!("{a}\0\0"), 9, "NUL bytes"),
        (a.replace("  name", "\tname"), 4, "use spaces"),
    ] {
        let said = problems(&text);
        assert!(read(&text).unknown && said.len() == 1, "{said:?}");
        let begin = format!("a.yaml:{line}: this is not valid YAML: ");
        assert!(
            said[0].starts_with(&begin) && said[0].contains(cause),
            "{said:?}"
        );
    }
}
