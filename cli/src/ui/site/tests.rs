#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::atomic::{AtomicUsize, Ordering};

use ferrolb_node::http::{Method, Reply};

use super::{REFRESH_INTERVAL, STATUS_TTL, Site};

fn get(method: &Method, path: &str) -> Reply {
    let site = Site::new().unwrap();
    site.answer(method, &path.replace("/secret/", &site.base))
}

#[tokio::test(start_paused = true)]
async fn the_status_is_read_only_while_a_browser_asks_and_an_old_one_is_not_shown() {
    let (site, looks) = (Site::new().unwrap(), AtomicUsize::new(0));
    let look = || async { Ok(looks.fetch_add(1, Ordering::Relaxed).to_string()) };
    let browser = async {
        tokio::time::sleep(STATUS_TTL * 2).await;
        for expected in ["0", "1", "2"] {
            for _ in 0..100 {
                site.answer(&Method::GET, "/guess/status.json");
            }
            site.answer(&Method::GET, &format!("{}status.json", site.base));
            tokio::time::sleep(REFRESH_INTERVAL * 2).await;
            assert_eq!(site.status().as_deref(), Some(expected));
        }
        tokio::time::sleep(STATUS_TTL * 2).await;
    };
    tokio::select! {
        () = site.follow(look) => {}
        () = browser => {}
    }
    assert_eq!((site.status().clone(), looks.into_inner()), (None, 3));
}

#[test]
fn only_who_knows_the_path_gets_an_answer_and_nobody_can_write() {
    for path in [
        "/secret/",
        "/secret/page.css",
        "/secret/page.js",
        "/secret/status.json",
    ] {
        assert_eq!(get(&Method::GET, path).status(), 200, "{path}");
        assert_eq!(get(&Method::POST, path).status(), 405, "{path}");
    }
    for path in [
        "/",
        "/status.json",
        "/secret",
        "/secret/other",
        "/guess/status.json",
    ] {
        let reply = get(&Method::GET, path);
        assert_eq!(reply.status(), 404, "{path}");
        assert!(format!("{:?}", reply.body()).contains("`ferrolb ui` printed"));
    }
}

#[test]
fn the_page_loads_nothing_from_elsewhere() {
    let page = [
        include_str!("../page.html"),
        include_str!("../page.css"),
        include_str!("../page.js"),
    ];
    for part in page {
        assert!(!part.contains("://") && !part.contains("innerHTML"));
    }
    let reply = get(&Method::GET, "/secret/");
    let policy = reply.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'self'"), "{policy}");
}

#[tokio::test(start_paused = true)]
async fn the_page_says_when_its_source_hangs() {
    let site = Site::new().unwrap();
    site.answer(&Method::GET, &format!("{}status.json", site.base));
    let _ = tokio::time::timeout(STATUS_TTL, site.follow(std::future::pending)).await;
    assert!(site.status().as_ref().unwrap().contains("out of date"));
}
