//! What any megabyte of a manifests file costs: each hostile text is read in a process of its own, whose greatest size and CPU time
//! count.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use ferrolb_source::files::once;

/// The size of every text, in bytes.
const TEXT_BYTES: usize = 1 << 20;
/// The greatest size that the process may have, in kilobytes. A node has 30 MB more, and may have 100 in total.
const MAX_PEAK_KB: u64 = 70_000;
/// The most CPU time that it may take, in hundredths of a second. Debug builds on a slow machine took up to 37 s.
const MAX_CPU_TICKS: u64 = 12_000;
/// Names the text that a child process reads.
const TEXT: &str = "FERROLB_TEXT";

const SERVICE: &str =
    "---\napiVersion: v1\nkind: Service\nmetadata: {name: a}\nspec: {ports: [{port: 80}]}\n";

/// Repeats a text until the size is reached.
fn fill(text: &str) -> String {
    text.repeat(TEXT_BYTES / text.len())
}

/// The same with a number in the place of `#`.
fn count(text: &str) -> String {
    let mut all = String::new();
    let mut number = 0;
    while all.len() < TEXT_BYTES - 100 {
        all += &text.replace('#', &number.to_string());
        number += 1;
    }
    all
}

/// An object of this kind whose field `spec` begins like this, filled with items.
fn object(kind: &str, head: &str, item: &str) -> String {
    format!(
        "apiVersion: {kind}\nmetadata: {{name: a, namespace: metallb-system}}\n{head}\n{}",
        count(item)
    )
}

/// A scalar of half the size, and as many aliases of it as fit.
fn aliases() -> String {
    let scalar = "a".repeat(TEXT_BYTES / 2);
    format!(
        "a: &a {scalar}\nb:\n{}",
        "- *a\n".repeat(TEXT_BYTES / 2 / 5)
    )
}

/// Each anchor holds ten aliases of the one before.
fn laughs() -> String {
    let mut all = "a0: &a0 [lol]\n".to_owned();
    for level in 1..60 {
        let before = vec![format!("*a{}", level - 1); 10].join(", ");
        all += &format!("a{level}: &a{level} [{before}]\n");
    }
    all
}

/// Many small Pods, each of which repeats one text in so many labels.
fn repeated(times: usize) -> String {
    let text = "a".repeat(2000);
    let labels: String = (0..times).map(|n| format!(", l{n}: *a")).collect();
    count(&format!(
        "--- {{apiVersion: v1, kind: Pod, metadata: {{name: a#, labels: {{a: &a {text}{labels}}}}}}}\n"
    ))
}

/// A long list inside of many anchors.
fn nested_anchors() -> String {
    let anchors: String = (0..44).map(|n| format!("&a{n} [")).collect();
    format!("a: {anchors}{}{}", "1,".repeat(140_000), "]".repeat(44))
}

/// A Service with as many external addresses as fit, all different.
fn external_ips() -> String {
    let ips = (0x0a00_0000_u32..).map(|n| format!("  - {}\n", Ipv4Addr::from(n)));
    let ips = ips.take(TEXT_BYTES / 16).collect::<String>();
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: a}}\nspec:\n  ports: [{{port: 80}}]\n  externalIPs:\n{ips}"
    )
}

/// Each item inherits the version.
fn typed_list(version: &str, items: usize) -> String {
    let items = "{},".repeat(items);
    format!("apiVersion: {version}\nkind: ServiceList\nitems: [{items}]\n")
}

/// Each endpoint names the node of its Pod, and the zone of that node.
fn long_names() -> String {
    let long = "a".repeat(100_000);
    let mut all = format!(
        "--- {{apiVersion: v1, kind: Node, metadata: {{name: b, labels: {{topology.kubernetes.io/zone: {long}}}}}}}\n"
    );
    for (n, node) in [(1, "b"), (2, &long)] {
        all += &format!(
            "--- {{apiVersion: v1, kind: Pod, metadata: {{name: a{n}, labels: {{a: b}}}}, spec: {{nodeName: {node}}}, status: {{podIP: 10.1.0.{n}}}}}\n"
        );
    }
    let near = "spec: {selector: {a: b}, trafficDistribution: PreferSameNode, ";
    let service = SERVICE.replace("spec: {", near);
    all.extend((0..1000).map(|n| service.replace("name: a", &format!("name: a{n}"))));
    all
}

/// Each text with its name. Only the one that is asked for is made.
fn text(name: &str) -> Option<String> {
    let pool = "metallb.io/v1beta1\nkind: IPAddressPool";
    let service = "v1\nkind: Service";
    let slice = "discovery.k8s.io/v1\nkind: EndpointSlice";
    let endpoints = "addressType: IPv4\nendpoints:";
    let config = "kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration";
    let old = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: metallb-system}\ndata:\n  config: |\n    address-pools:\n";
    Some(match name {
        "nothing but brackets" => fill("["),
        "nothing but braces" => fill("{a: "),
        "empty maps" => fill("- {}\n"),
        "small lists" => fill("- [1, 2, 3]\n"),
        "documents with wrong kinds" => fill("---\nkind: a\n"),
        "Services" => count(&SERVICE.replace("name: a", "name: a#")),
        "keys" => count("k#: v\n"),
        "nested keys" => count("k#: {a: {b: {c: d}}}\n"),
        "anchors" => count("- &a# b\n- *a#\n"),
        "one long scalar" => format!("a: {}", fill("b")),
        "one long quoted scalar" => format!("a: \"{}\"", fill("\\u0041")),
        "a long scalar with aliases" => aliases(),
        "aliases of aliases" => laughs(),
        "documents with many aliases" => repeated(95),
        "documents with as many aliases as they may have" => repeated(17),
        "nested anchors" => nested_anchors(),
        "comments" => fill("#a\n"),
        "tags" => fill("- !a b\n"),
        "zero bytes" => fill("\0"),
        "ranges" => object(pool, "spec:\n  addresses:", "  - 10.#.0.1-10.0.0.2\n"),
        "addresses" => object(pool, "spec:\n  addresses:", "  - fd00::#/128\n"),
        "unknown fields" => object(service, "spec: {ports: [{port: 80}]}\nx:", "  l#: a\n"),
        "labels" => object(service, "spec: {selector: {a: b}}\nlabels:", "  l#: a\n"),
        "ports" => object(service, "spec:\n  ports:", "  - {name: p#, port: 80}\n"),
        "endpoints" => object(
            slice,
            endpoints,
            "- {addresses: [10.0.0.1], nodeName: n#}\n",
        ),
        "wrong endpoints" => object(slice, endpoints, "- {adresses: [#]}\n"),
        "a List" => {
            let item = "- {apiVersion: v1, kind: Service, metadata: {name: a#}}\n";
            format!("apiVersion: v1\nkind: List\nitems:\n{}", count(item))
        }
        "a List after comments" => {
            let items = (0..TEXT_BYTES / 64).map(|n| format!("- {{metadata: {{name: a{n}}}}}\n"));
            let comments = "#\n".repeat(TEXT_BYTES / 4);
            let list = "apiVersion: v1\nkind: NamespaceList\nitems:\n";
            comments + list + &items.collect::<String>()
        }
        "unknown fields of Pods" => count(
            "---\n{apiVersion: v1, kind: Pod, metadata: {name: a#}, spec: {a, b, c, d, e, f, g, h, i, j}}\n",
        ),
        "broken documents" | "broken documents in many files" => fill("---\n[\n"),
        "misspelt kinds" => count("---\n{apiVersion: v1, kind: Servce, metadata: {name: a#}}\n"),
        "misspelt limits" => count(&SERVICE.replace("a}\nspec: {", "a#}\nspec: {typ: a, ")),
        "kinds with long names" => fill(&format!(
            "---\n{{apiVersion: v1, kind: {}}}\n",
            "k".repeat(999)
        )),
        "fields with long names" => fill(&SERVICE.replace("ports", &"k".repeat(999))),
        "deep documents" => fill(&format!("---\n{}{}\n", "[".repeat(47), "]".repeat(47))),
        "pod ranges" => format!("apiVersion: {config}\nclusterCIDR: {}", fill("x,")),
        "excluded ranges" => object(config, "ipvs:\n  excludeCIDRs:", "  - x\n"),
        "old pools" => old.to_owned() + &count("    - {name: p#}\n"),
        "old pools that are none" => old.to_owned() + &count("    - #\n"),
        "external addresses" => external_ips(),
        "wrong external addresses" => object(
            service,
            "spec:\n  ports: [{port: 80}]\n  externalIPs:",
            "  - x\n",
        ),
        "Services that select the same Pods" => {
            let pods = count(
                "--- {apiVersion: v1, kind: Pod, metadata: {name: a#, labels: {a: b}}, status: {podIP: 10.1.0.1}}\n",
            );
            let service = SERVICE.replace("name: a", "name: a#");
            let services = count(&service.replace("spec: {", "spec: {selector: {a: b}, "));
            let half = |text: &str| text[..text[..TEXT_BYTES / 2].rfind("---").unwrap()].to_owned();
            half(&pods) + &half(&services)
        }
        "a List with a long version" => typed_list(&"x".repeat(10_000), 30_000),
        "a List of empty items" => typed_list("v1", 149_000),
        "long names in many endpoints" => long_names(),
        "wrong ports" => object(service, "spec:\n  ports:", "  - {port: 0}\n"),
        _ => return None,
    })
}

const NAMES: [&str; 47] = [
    "a List with a long version",
    "a List of empty items",
    "long names in many endpoints",
    "nothing but brackets",
    "nothing but braces",
    "empty maps",
    "small lists",
    "documents with wrong kinds",
    "Services",
    "keys",
    "nested keys",
    "anchors",
    "one long scalar",
    "one long quoted scalar",
    "a long scalar with aliases",
    "aliases of aliases",
    "documents with many aliases",
    "documents with as many aliases as they may have",
    "nested anchors",
    "comments",
    "tags",
    "zero bytes",
    "ranges",
    "addresses",
    "unknown fields",
    "labels",
    "ports",
    "endpoints",
    "wrong endpoints",
    "a List",
    "a List after comments",
    "unknown fields of Pods",
    "broken documents",
    "broken documents in many files",
    "misspelt kinds",
    "misspelt limits",
    "kinds with long names",
    "fields with long names",
    "deep documents",
    "pod ranges",
    "excluded ranges",
    "old pools",
    "old pools that are none",
    "external addresses",
    "wrong external addresses",
    "wrong ports",
    "Services that select the same Pods",
];

/// A line of `/proc/self/status` in kilobytes.
fn own(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .unwrap();
    line.trim_start_matches(':')
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .unwrap()
}

/// The CPU time of this process in hundredths of a second (proc(5), stat: `utime` and `stime`).
fn busy() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    let times = fields.split(' ').skip(11).take(2);
    times.map(|time| time.parse::<u64>().unwrap()).sum()
}

/// The child's part: reads the text that the parent names.
#[test]
fn child() {
    let Ok(name) = std::env::var(TEXT) else {
        return;
    };
    let text = text(&name).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let files = if name.ends_with("many files") {
        1000
    } else {
        1
    };
    let documents = text.len().div_ceil(files).next_multiple_of(6);
    for (i, part) in text.as_bytes().chunks(documents).enumerate() {
        std::fs::write(folder.path().join(format!("{i}.yaml")), part).unwrap();
    }
    drop(text);
    drop(once::read(folder.path()).unwrap());
    println!("peak {} {}", own("VmHWM"), busy());
}

/// The greatest size of a process that reads a text, in kilobytes, and its CPU time.
fn measure(name: &str) -> [u64; 2] {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "child", "--nocapture"])
        .env(TEXT, name)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{name}: {said}");
    let (_, numbers) = said.split_once("peak ").expect(name);
    let mut numbers = numbers.split_whitespace();
    [(); 2].map(|()| numbers.next().unwrap().parse().unwrap())
}

#[test]
fn no_megabyte_of_input_makes_a_node_larger_than_a_hundred_or_takes_it_long() {
    let workers = std::thread::available_parallelism().unwrap().get();
    let taken = AtomicUsize::new(0);
    let work = || {
        let names = std::iter::from_fn(|| NAMES.get(taken.fetch_add(1, Ordering::Relaxed)));
        names.map(|n| (measure(n), *n)).collect::<Vec<_>>()
    };
    let mut costs: Vec<([u64; 2], &str)> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        let workers = workers.into_iter();
        workers.flat_map(|worker| worker.join().unwrap()).collect()
    });
    costs.sort();
    costs.reverse();
    for ([peak, time], name) in &costs {
        println!("{:>4} MB at most, {:>5} ms: {name}", peak / 1000, time * 10);
    }
    for (number, (most, what)) in [(MAX_PEAK_KB, "too large"), (MAX_CPU_TICKS, "too slow")]
        .into_iter()
        .enumerate()
    {
        let over = costs.iter().filter(|(cost, _)| cost[number] > most);
        let over: Vec<_> = over.collect();
        assert!(over.is_empty(), "{what}: {over:?}");
    }
}
