//! `ferrolb ui` in a real browser, which the test drives over WebDriver. It leaves a screenshot in `target/lab/ui.png`.

use std::path::Path;
use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need::{Need, find_tool};
use ferrolb_tests::netns::Netns;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::paths::{ferrolb, lab_dir};
use ferrolb_tests::process::Process;
use ferrolb_tests::rows::{ADDRESSES, WEB};
use ferrolb_tests::{need, wait};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(30);

/// A headless Chromium. It ends when this is dropped.
struct Browser {
    driver: Process,
    session: String,
}

impl Browser {
    fn start(netns: &Netns, folder: &Path) -> Self {
        let (program, port) = (
            find_tool("chromedriver").unwrap(),
            ["--port=9515".to_owned()],
        );
        let driver = Process::start(
            netns,
            "chromedriver",
            &program,
            &port,
            &folder.join("chromedriver.log"),
        );
        let mut browser = Self {
            driver,
            session: String::new(),
        };
        wait::expect("the driver answers", SOON, || {
            browser.ask("GET", "/status", &json!({}))
        });
        let profile = format!("--user-data-dir={}", folder.join("profile").display());
        // The lab runs as root, and Chromium does not start its sandbox then.
        let arguments = [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--window-size=1100,1350",
            &profile,
        ];
        let wishes =
            json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": arguments}}}});
        let session = wait::expect("the browser starts", SOON, || {
            browser.ask("POST", "/session", &wishes)
        });
        browser.session = format!("/session/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let (url, body) = (
            format!("http://127.0.0.1:9515{}{path}", self.session),
            body.to_string(),
        );
        let arguments = [
            "-sS",
            "--noproxy",
            "*",
            "--fail-with-body",
            "--max-time",
            "120",
            "-X",
            method,
            "-d",
            &body,
            &url,
        ];
        let output = self.driver.netns().output("curl", &arguments);
        match serde_json::from_slice::<Value>(&output.stdout) {
            Ok(mut answer) if output.status.success() => Ok(answer["value"].take()),
            _ => {
                Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
            }
        }
    }

    fn run(&self, script: &str) -> Result<Value, String> {
        self.ask(
            "POST",
            "/execute/sync",
            &json!({"script": script, "args": []}),
        )
    }

    /// Waits until the element with this id shows a text.
    #[track_caller]
    fn shows(&self, id: &str, text: &str) -> String {
        wait::expect(text, SOON, || {
            let shown = self.run(&format!("return document.getElementById({id:?}).innerText"))?;
            let shown = shown.as_str().unwrap_or_default().to_owned();
            if shown.contains(text) {
                Ok(shown)
            } else {
                Err(shown)
            }
        })
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.ask("DELETE", "", &json!({}));
    }
}

#[test]
fn the_page_shows_who_announces_what_a_move_as_it_happens_and_what_is_wrong() {
    need!(
        "the_page_shows_who_announces_what_a_move_as_it_happens_and_what_is_wrong",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("curl"),
        Need::Tool("chromedriver")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    let netns = Netns::new("browser");
    // Its start keeps a small machine busy, so it comes before that of the nodes.
    let browser = Browser::start(&netns, cluster.folder());
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    let owner = wait::expect("an announcer", SOON, || cluster.announcer(WEB.into()));
    let witness = cluster
        .nodes
        .iter()
        .find(|node| node.name != owner)
        .unwrap();
    let arguments = [
        "ui".to_owned(),
        format!("--socket={}", witness.socket(&cluster.setup).display()),
    ];
    let mut ui = Process::start(
        &netns,
        "ui",
        &ferrolb(),
        &arguments,
        &cluster.folder().join("ui.log"),
    );
    let url = wait::expect("the address of the page", SOON, || {
        let log = ui.log();
        log.ends_with("/\n")
            .then(|| log.trim().to_owned())
            .ok_or(log)
    });
    browser.ask("POST", "/url", &json!({"url": url})).unwrap();
    browser.shows("services", &format!("default/web-svc-lb\t{WEB}\t{owner}"));

    cluster.node_mut(&owner).drop_agent();
    browser.shows("moves", &format!("{WEB}: {owner} →"));
    browser.shows("nodes", "Dead");
    browser.shows("problems", &format!("member {owner} is dead"));
    browser.shows("state", "attention");
    let counts = "return parseInt(document.getElementById('state').innerText) - document.querySelectorAll('#problems li').length";
    assert_eq!(browser.run(counts), Ok(json!(0)));
    browser.shows("pools", "assigned");
    let picture = browser.ask("GET", "/screenshot", &json!({})).unwrap();
    let ByteString(picture) = serde_json::from_value(picture).unwrap();
    std::fs::write(lab_dir().join("ui.png"), picture).unwrap();

    let filter = "const field = document.getElementById('filter'); field.value = 'coredns'; field.dispatchEvent(new Event('input'))";
    browser.run(filter).unwrap();
    assert!(!browser.shows("services", "coredns").contains("web-svc-lb"));

    // Whoever may write an object chooses its names, so they stay text.
    let hostile =
        "{apiVersion: v1, kind: Service, metadata: {name: web2}, spec: {type: '<img id=evil>'}}";
    cluster
        .manifests
        .write("hostile.yaml", &format!("---\n{hostile}"));
    browser.shows("problems", "<img id=evil>");
    assert_eq!(
        browser.run("return document.getElementById('evil')"),
        Ok(Value::Null)
    );

    ui.kill();
    browser.shows("state", "no longer runs");

    // These nodes have neither a proxy nor a router, so the page gets such a status from here.
    browser.run(r#"show({...last, notes: ["a note"],
        peers: [{name: "router", address: "192.0.2.1:179", state: "Connect", prefixes: 0}],
        health: {...last.health, services: last.services.map(() => ({state: "Losing", needsAttention: true, details: ["all are lost"]}))}})"#).unwrap();
    browser.shows("notes", "a note");
    browser.shows("peers", "Connect");
    assert!(browser.shows("services", "Losing").contains("all are lost"));
}
