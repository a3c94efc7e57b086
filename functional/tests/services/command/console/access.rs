//! Who may use the console, and what it runs.

use functional::client;

use super::server::Console;
use crate::any_language::request;
use crate::command::fixture::Asked;
use crate::command::site::Site;

#[tokio::test]
async fn a_console_obeys_only_its_own_page() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    let console = Console::start(&asked.variables, &[]).await;
    let list = ["list", "--status", "done"];
    let (status, body) = console.run(&list, &[]).await;
    assert!(status == 200 && body.contains("\"key\":\"po-1\""), "{status} {body}");
    assert!(body.ends_with("\0{\"code\":0,\"errors\":\"\"}"), "{body}");
    let through = async |host: &str| {
        console.run(&list, &[("host", host), ("origin", &format!("http://{host}"))]).await.0
    };
    assert_eq!([through("localhost:9000").await, through("example.com:9000").await], [200, 403]);
    for foreign in [
        ("origin", "http://127.0.0.1:9000"),
        ("pushonce-token", "guessed"),
        ("origin", "https://example.com"),
        // A name that its owner has pointed at this machine.
        ("host", "example.com"),
    ] {
        assert_eq!(console.run(&list, &[foreign]).await.0, 403, "{foreign:?}");
    }
    let file = std::env::temp_dir().join("pushonce-console-test");
    for refused in [
        &["reset", "orders:po-1"][..],
        &["show", "dl-1", "--data", file.to_str().unwrap()],
        &["push", "http://127.0.0.1:1"],
        &["replay", "dl-1"],
        &["replay", "--dry-run", "--url", "http://127.0.0.1:1", "dl-1"],
    ] {
        assert_eq!(console.run(refused, &[]).await.0, 403, "{refused:?}");
    }
    assert_eq!(console.run(&["lost"], &[]).await.0, 400);
}

#[tokio::test]
async fn only_the_files_of_the_page_are_served_under_a_strict_policy() {
    let site = Site::sqlite().await;
    site.store().ready().await.unwrap();
    let console = Console::start(&site.variables(), &[]).await;
    let get = async |path| {
        client::send(console.host.parse().unwrap(), request("GET", path, &[], "")).await.unwrap()
    };
    let index = get("/").await;
    let policy = index.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    let (html, store) = (String::from_utf8_lossy(index.body()), site.variables().remove(0).1);
    assert!(!html.contains(&console.token) && !html.contains(&store), "{html}");
    assert_eq!(console.post("/store", &[], &[("pushonce-token", "")]).await.0, 403);
    assert_eq!(console.post("/store", &[], &[]).await, (200, store));
    assert_eq!(get("/page/views/event.js").await.status(), 200);
    assert_eq!(get("/page/../mod.rs").await.status(), 404);
}

/// The connection stays open, as behind Cloud Run.
#[tokio::test]
async fn a_stop_ends_a_scan_without_a_disconnect_but_no_write() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    let console = Console::start(&asked.variables, &["--write"]).await;
    let id = [("pushonce-run", "7")];
    assert_eq!(console.post("/stop", &[], &[id[0], ("pushonce-token", "wrong")]).await.0, 403);
    assert!(console.run(&["show", "po-1"], &id).await.1.contains("\"code\":0"));
    assert_eq!(console.post("/stop", &[], &id).await.0, 204);
    assert_eq!(console.run(&["failures", "--scan", "--progress"], &id).await, (200, String::new()));
    assert!(console.run(&["reset", "orders:po-1"], &id).await.1.contains("\"code\":0"));
}
