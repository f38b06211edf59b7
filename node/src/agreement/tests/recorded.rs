//! This version reads and writes what the members of earlier versions store and send about assignments (`tests/recorded`).

use std::path::PathBuf;
use std::sync::Arc;

use ferrolb_controller::testing::{ip, key};

use crate::agreement::message::{Message, Status};
use crate::agreement::table::{Ballot, Saved, Table, Version};
use crate::store::{DirStore, FILE};

fn recorded(file: &str) -> String {
    let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "../tests/recorded", file]
        .iter()
        .collect();
    std::fs::read_to_string(path).unwrap()
}

/// What a state folder of that version holds, and what this version saves in its place.
fn reopened(version: &str) -> (Saved, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    std::fs::write(&file, recorded(&format!("{version}/{FILE}"))).unwrap();
    let store = DirStore::open(folder.path()).unwrap();
    let saved = store.load().unwrap().unwrap();
    store.save(&saved).unwrap();
    (saved, std::fs::read_to_string(file).unwrap())
}

#[test]
fn earlier_state_folders_open_and_that_of_b544e62_is_written_as_it_was() {
    for version in ["f9de898", "b544e62"] {
        let (saved, _) = reopened(version);
        let web = &saved.agreed.assignments[&key("default/web")];
        assert_eq!(
            web.addresses,
            [ip("192.0.2.10"), ip("fd00::10")],
            "{version}"
        );
        assert_eq!(saved.agreed.assignments.len(), 2, "{version}");
    }
    assert_eq!(reopened("b544e62").1, recorded("b544e62/assignments.json"));
}

#[test]
fn messages_and_tables_are_those_of_b544e62() {
    let ballot = |round| Ballot {
        round,
        proposer: "a".into(),
        boot: round + 10,
    };
    let version = |round| Version {
        ballot: ballot(round),
        number: round + 20,
    };
    let messages = [
        Message::Status(Status {
            promised: ballot(3),
            held: version(2),
            agreed: version(1),
            yields: true,
        }),
        Message::Fetch {
            version: version(2),
            have: version(1),
            transfer: 4,
            first: 5,
            count: 6,
        },
        Message::Part {
            version: version(2),
            transfer: 4,
            difference: true,
            total: 2,
            index: 0,
            bytes: b"[]".to_vec(),
        },
        Message::Found("192.0.2.11".to_owned()),
    ];
    let mut lines = Vec::new();
    for message in messages {
        let bytes = message.encode();
        assert_eq!(Message::decode(&bytes), Ok(message));
        let octets: Vec<String> = bytes.iter().map(|octet| format!("{octet:02x}")).collect();
        lines.push(octets.concat());
    }
    let table = Arc::unwrap_or_clone(reopened("b544e62").0.agreed);
    let mut base = table.clone();
    let moved = base.assignments.remove(&key("default/web")).unwrap();
    base.assignments.insert(key("default/gone"), moved);
    let (whole, difference) = (table.encode(), table.difference(&base));
    assert_eq!(
        Table::decode(table.version.clone(), &whole).as_ref(),
        Ok(&table)
    );
    assert_eq!(base.changed(table.version.clone(), &difference), Ok(table));
    lines.extend([whole, difference].map(|bytes| String::from_utf8(bytes).unwrap()));
    let recorded = recorded("b544e62/agreement.txt");
    assert!(
        recorded.lines().eq(&lines),
        "agreement.txt differs from:\n{}\n",
        lines.join("\n")
    );
}
