//! The units of `deploy/systemd`: each command, with its paths and its capabilities, starts on a machine where nothing was
//! prepared. What systemd forbids beyond that (`ProtectSystem`, `MemoryDenyWriteExecute` and others) is not part of the test.

use std::process::Command;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::lan::Lan;
use ferrolb_tests::need;
use ferrolb_tests::need::{Need, find_tool};
use ferrolb_tests::node::problems;
use ferrolb_tests::paths::{TempDir, ferrolb, workspace};
use ferrolb_tests::process::Process;
use ferrolb_tests::wait;

/// The values of a key of the unit, one for each line.
fn values(unit: &str, key: &str) -> Vec<String> {
    let values: Vec<String> = unit
        .lines()
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        .map(str::to_owned)
        .collect();
    assert!(!values.is_empty(), "the unit has no {key}");
    values
}

/// Runs a unit with these `FERROLB_ARGS` until `ferrolb status` for its socket is well. Returns its command and its log.
fn start(
    name: &str,
    given: &str,
    is_well: impl Fn(&serde_json::Value) -> bool,
) -> (String, String) {
    let unit = workspace().join(format!("deploy/systemd/{name}.service"));
    let unit = std::fs::read_to_string(unit).unwrap();
    // Like systemd: the folders that it makes, on a machine that has none of them.
    let folders: String = [
        ("ConfigurationDirectory", "/etc"),
        ("StateDirectory", "/var/lib"),
        ("RuntimeDirectory", "/run"),
    ]
    .iter()
    .filter(|(key, _)| unit.contains(key))
    .map(|(key, place)| format!(" {place}/{}", values(&unit, key)[0]))
    .collect();
    let script = format!(
        "mount -t tmpfs tmpfs /run && cp -a /etc /run/etc && mount --bind /run/etc /etc && \
         mount -t tmpfs tmpfs /var/lib && mkdir{folders} && (umask 077; echo the key of the members >/etc/ferrolb.key) && exec \"$@\""
    );
    let tool = |name: &str| find_tool(name).unwrap().display().to_string();
    let rights: String = values(&unit, "CapabilityBoundingSet")[0]
        .split(' ')
        .map(|right| format!(",+{}", right.trim_start_matches("CAP_").to_lowercase()))
        .collect();
    let mut arguments: Vec<String> = ["--mount", "sh", "-c", &script, "sh"]
        .map(str::to_owned)
        .into();
    arguments.extend([
        tool("setpriv"),
        "--no-new-privs".to_owned(),
        format!("--bounding-set=-all{rights}"),
    ]);
    let command = values(&unit, "ExecStart")[0].clone();
    let mut words = command.split(' ');
    assert_eq!(words.next(), Some("/usr/local/bin/ferrolb"));
    arguments.push(ferrolb().display().to_string());
    let words = words
        .flat_map(|word| if word == "$FERROLB_ARGS" { given } else { word }.split_whitespace());
    arguments.extend(words.map(str::to_owned));

    let folder = TempDir::new("unit");
    let mut lan = Lan::new();
    let host = lan.plug("unit", 11);
    let log = folder.path().join("log");
    let unshare = find_tool("unshare").unwrap();
    let node = Process::start(&host.netns, "node", &unshare, &arguments, &log);
    let socket = format!("/proc/{}/root/run/{name}/node.sock", node.pid());
    wait::expect("it serves", Duration::from_secs(20), || {
        let status = Command::new(ferrolb())
            .args(["status", "-o", "json", "--socket", &socket])
            .output()
            .map_err(|e| e.to_string())?;
        let said = String::from_utf8_lossy(&status.stdout).into_owned();
        let status: serde_json::Value = serde_json::from_str(&said).map_err(|e| e.to_string())?;
        if status["settled"] == true && is_well(&status) {
            Ok(())
        } else {
            Err(said)
        }
    });
    (command, node.log())
}

macro_rules! needs {
    ($test:expr) => {
        need!(
            $test,
            Need::RealRoot,
            Need::Ferrolb,
            Need::Tool("setpriv"),
            Need::Tool("unshare")
        )
    };
}

#[test]
fn the_unit_of_the_control_plane_starts_as_shipped() {
    needs!("the_unit_of_the_control_plane_starts_as_shipped");
    let given = "172.17.0.2 --key-file /etc/ferrolb.key --member a=172.17.0.11";
    start("ferrolb-control-plane", given, |status| {
        status["controlPlane"]["holder"] == "a"
    });
}

#[test]
fn the_unit_starts_as_shipped() {
    needs!("the_unit_starts_as_shipped");
    // Without IPVS, the unit must find the other datapath by itself.
    let is_given = Datapath::current() == Datapath::Nftables && Need::IpVs.met();
    let (command, log) = start(
        "ferrolb",
        if is_given { "--proxy nftables" } else { "" },
        |status| problems(status).is_empty(),
    );
    assert!(log.contains("addresses=[172.17.0.11]"), "{log}");
    let manual = std::fs::read_to_string(workspace().join("docs/standalone.md")).unwrap();
    for path in ["--manifests /etc/ferrolb ", "--state /var/lib/ferrolb "] {
        assert!(command.contains(path) && manual.contains(path), "{path}");
    }
}
