//! Lists what a node's kernel holds, without what tells of connections and without numbers that an agent may choose freely.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::netns::Netns;

const DIRECT: &str = "ferrolb_direct";
const FLUSH_GUARD: &str = "ferrolb_flush_guard";
const HAND_BACK: &str = "ferrolb_hand_back";
/// The DSR maps that name the nodes with old connections, and the set of the virtual servers that have no such nodes.
const FORMER_TARGETS: [&str; 4] = ["ask", "first_node", "next_node", "settled"];
/// The sysctls of docs/host.md are in these folders.
const SYSCTLS: [&str; 4] = ["ipv4/conf/all", "ipv4/vs", "ipv6/conf/all", "netfilter"];

pub(crate) fn list(node: &Netns, is_direct: bool) -> BTreeSet<String> {
    let (mut lines, idle_marks) = match Datapath::current() {
        Datapath::Ipvs => servers(&Datapath::Ipvs.servers(node), is_direct),
        Datapath::Nftables => Default::default(),
    };
    lines.extend(ruleset(&listing(node, is_direct), &idle_marks));
    // The first word is the interface's index.
    let addresses = node.sh("ip", &["-4", "-o", "address"]);
    lines.extend(
        addresses
            .lines()
            .map(|line| blank(line, |index, _| index == 0)),
    );
    let routes = node.sh("ip", &["-4", "route", "show", "table", "all"]);
    lines.extend(routes.lines().map(str::to_owned));
    lines.extend(node.run(sysctls));
    counted(lines)
}

/// The lines of `ipvsadm`, and the marks of the affinity servers that only keep old connections, as `nft` prints them.
fn servers(listing: &str, is_direct: bool) -> (Vec<String>, Vec<String>) {
    let mark = |line: &str| {
        line.split(" -f ")
            .nth(1)?
            .split(' ')
            .next()?
            .parse::<u32>()
            .ok()
    };
    let (idle, mut lines): (Vec<_>, Vec<_>) = listing
        .lines()
        .partition(|line| is_direct && keeps_old_connections(line, listing));
    let mut marks = Vec::from_iter(idle.into_iter().filter_map(mark));
    marks.retain(|idle| {
        lines
            .iter()
            .filter(|line| mark(line) == Some(*idle))
            .count()
            == 1
    });
    lines.retain(|line| mark(line).is_none_or(|mark| !marks.contains(&mark)));
    let without_mark = |line: &str| blank(line, |index, _| index == 2 && mark(line).is_some());
    (
        lines.into_iter().map(without_mark).collect(),
        marks.iter().map(|mark| format!("{mark:#010x}")).collect(),
    )
}

/// Whether a real server has the weight 0 although its pod is ready. A node that becomes a target keeps its connections to the pods of
/// others that way, as check 2 demands.
fn keeps_old_connections(line: &str, servers: &str) -> bool {
    let endpoint = line
        .split_whitespace()
        .skip_while(|word| *word != "-r")
        .nth(1);
    let is_idle = |line: &str| line.contains(" -w 0");
    is_idle(line)
        && endpoint.is_some_and(|endpoint| {
            servers
                .lines()
                .any(|other| other.contains(endpoint) && !is_idle(other))
        })
}

/// The time to list a set grows with the square of its size, so the large ones of direct forwarding are not asked for.
fn listing(node: &Netns, is_direct: bool) -> String {
    if !is_direct {
        return node.sh("nft", &["--stateless", "list ruleset"]);
    }
    let (mut listing, mut parts) = (String::new(), Vec::new());
    for table in node.sh("nft", &["--terse", "list tables"]).lines() {
        // `nft` cannot name the flush guard, and nothing but its agent can change it.
        if table.contains(FLUSH_GUARD) {
            listing += &format!("{table} {{\n}}\n");
            continue;
        }
        if !table.ends_with(DIRECT) {
            parts.push(table.to_owned());
            continue;
        }
        let terse = node.sh("nft", &["--stateless", "--terse", &format!("list {table}")]);
        for block in terse
            .split("\n\t}")
            .filter(|block| !block.contains("flags dynamic"))
        {
            for line in block.lines() {
                if let [kind @ ("set" | "map"), name, "{"] =
                    Vec::from_iter(line.split_whitespace())[..]
                    && !FORMER_TARGETS.contains(&name)
                {
                    parts.push(format!("{kind} netdev {DIRECT} {name}"));
                }
            }
        }
        listing += &terse;
    }
    // All parts are read at once, so that an agent seldom changes the table between two.
    let read = |part: String| {
        node.thread(move || {
            let output = Netns::host().output("nft", &["--stateless", &format!("list {part}")]);
            if output.status.success() {
                String::from_utf8(output.stdout).unwrap()
            } else {
                // Its agent has just removed it. With the time in it, this listing equals no other.
                format!("{part} is missing at {:?}\n", std::time::Instant::now())
            }
        })
    };
    for reader in Vec::from_iter(parts.into_iter().map(read)) {
        listing += &reader.join().unwrap();
    }
    listing
}

fn counted(mut lines: Vec<String>) -> BTreeSet<String> {
    lines.sort();
    let line = |same: &[String]| format!("{} (x{})", same[0], same.len());
    lines.chunk_by(String::eq).map(line).collect()
}

fn sysctls() -> Vec<String> {
    let folders = SYSCTLS
        .iter()
        .flat_map(|folder| std::fs::read_dir(format!("/proc/sys/net/{folder}")));
    let files = folders.flatten().flatten().map(|entry| entry.path());
    files
        .filter(|file| !file.ends_with("nf_conntrack_count"))
        .filter_map(|file| {
            Some(format!(
                "{} {}",
                file.display(),
                std::fs::read_to_string(&file).ok()?.trim()
            ))
        })
        .collect()
}

/// Replaces the words that are chosen by their index or text.
fn blank(line: &str, is_chosen: impl Fn(usize, &str) -> bool) -> String {
    let words = line.split_whitespace().enumerate();
    Vec::from_iter(words.map(|(index, word)| if is_chosen(index, word) { "_" } else { word }))
        .join(" ")
}

struct Element<'a> {
    table: &'a str,
    set: &'a str,
    text: &'a str,
}

/// A line for each rule and each element in a listing of `nft`.
fn ruleset(listing: &str, idle_marks: &[String]) -> Vec<String> {
    let (mut lines, mut elements) = (Vec::new(), Vec::new());
    let (mut table, mut object, mut position) = ("", "", 0);
    let (mut is_dynamic, mut in_elements) = (false, false);
    for line in listing.lines().map(str::trim) {
        let line = line.split(" # ").next().unwrap();
        if let Some(header) = line.strip_suffix(" {") {
            object = header.split_whitespace().last().unwrap();
            if header.starts_with("table ") {
                table = object;
            }
            (position, is_dynamic) = (0, false);
            lines.push(format!("{table} {header}"));
        } else if in_elements || line.starts_with("elements = {") {
            in_elements = !line.ends_with('}');
            let texts = line
                .trim_start_matches("elements = {")
                .trim_end_matches([',', '}'])
                .split(',');
            if !is_dynamic {
                elements.extend(texts.map(|text| Element {
                    table,
                    set: object,
                    text: text.trim(),
                }));
            }
        } else if !line.is_empty() && line != "}" {
            is_dynamic |= line.starts_with("flags dynamic");
            position += 1;
            lines.push(format!("{table} {object} {position}: {line}"));
        }
    }
    elements.retain(|e| {
        !(e.set.starts_with("twin") && idle_marks.iter().any(|mark| e.text.ends_with(mark)))
    });
    lines.extend(comparable(&elements));
    lines
}

fn comparable(elements: &[Element<'_>]) -> Vec<String> {
    // A group's number depends on its former targets, so it goes by the virtual servers that use it.
    let mut users = BTreeMap::<&str, Vec<&str>>::new();
    for element in elements
        .iter()
        .filter(|e| (e.table, e.set) == (DIRECT, "servers4"))
    {
        let (server, group) = element.text.split_once(" : ").unwrap();
        users.entry(group).or_default().push(server);
    }
    let sticky = Vec::from_iter(
        elements
            .iter()
            .filter(|e| (e.table, e.set) == (DIRECT, "sticky")),
    );
    let has_affinity = |text: &str| {
        sticky
            .iter()
            .any(|group| text.split(' ').next() == Some(group.text))
    };
    let mut lines = Vec::new();
    for &Element { table, set, text } in elements {
        let set = set.trim_end_matches(char::is_numeric);
        let mut add = |text: &str| lines.push(format!("{table} {set} has {text}"));
        match (table, set) {
            // These name the nodes that have connections, own an address or were recently out of touch.
            (HAND_BACK, "ask" | "lan" | "blocked") => {}
            (DIRECT, "ask_failed") if has_affinity(text) => {}
            (DIRECT, "servers") => add(text.split(" : ").next().unwrap()),
            (DIRECT, _) => {
                let (group, rest) = text.split_once(' ').unwrap_or((text, ""));
                match users.get(group) {
                    Some(servers) => servers
                        .iter()
                        .for_each(|server| add(&format!("[{server}] {rest}"))),
                    None => add(text),
                }
            }
            // ADDRESS . PROTOCOL . PORT . SLOT : ENDPOINT
            (_, "slots" | "slots_inside") => add(&blank(text, |index, _| index == 6)),
            ("ferrolb", _) => add(&blank(text, |_, word| is_mark(word))),
            _ => add(text),
        }
    }
    lines
}

/// `nft` prints a mark like 0x00fe0001, and one in a packet's priority like fe:1.
fn is_mark(word: &str) -> bool {
    word.starts_with("0x") || (word != ":" && word.matches(':').count() == 1)
}

#[test]
fn listings_differ_by_endpoints_targets_and_rules_but_not_by_numbers_or_records() {
    let listing = "table inet ferrolb_nft {
        map slots4 {
            elements = { 10.96.0.2 . tcp . 80 . 0 : 10.244.1.1 . 8000,
                         10.96.0.2 . tcp . 80 . 1 : 10.244.2.1 . 8000 }
        }
        set attempts4 {
            flags dynamic,timeout
            elements = { 10.96.0.9 . tcp . 80 counter }
        }
        chain input {
            ct state established accept
        }
    }
    table netdev ferrolb_direct {
        map buckets {
            elements = { bb4b:e3ad . 0x00000006 : 02:00:00:00:01:02 }
        }
        map servers4 {
            elements = { 192.0.2.100 . tcp . 80 . eth0 : bb4b:e3ad }
        }
    }";
    let matters = |old, new| {
        counted(ruleset(listing, &[])) != counted(ruleset(&listing.replace(old, new), &[]))
    };
    assert!(matters("10.244.2.1", "10.244.1.1"));
    assert!(matters("01:02", "01:03"));
    assert!(matters("accept", "drop"));
    assert!(matters(": bb4b", ": cccc"));
    assert!(!matters("bb4b", "cccc"));
    assert!(!matters("80 . 1", "80 . 2"));
    assert!(!matters("10.96.0.9", "10.96.0.8"));
}

#[test]
fn an_idle_real_server_counts_unless_direct_forwarding_keeps_it_for_a_ready_pod() {
    let ready = "-a -t 10.96.0.2:80 -r 10.244.1.1:80 -m -w 1";
    let listing =
        |pod| format!("{ready}\n-A -f 16678913 -s rr\n-a -f 16678913 -r 10.244.1.{pod}:80 -m -w 0");
    assert_eq!(
        servers(&listing(1), true),
        (vec![ready.into()], vec!["0x00fe8001".into()])
    );
    assert_eq!(servers(&listing(1), false).0.len(), 3);
    assert_eq!(servers(&listing(2), true).0.len(), 3);
}
