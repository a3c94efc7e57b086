//! Makes the service of `docs/first-service.md`. It compiles, passes its tests and responds as the page says.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use functional::process::{Process, free_port, plain};
use functional::programs::program;
use functional::root;

/// For the build, because the machine may be busy with other tests.
const PATIENCE: Duration = Duration::from_secs(1800);

/// What the `cargo add` lines of the page add.
const MANIFEST: &str = r#"
[package]
name = "shop"
edition = "2024"

[dependencies]
axum = "0.8"
pushonce = { path = "ROOT", features = ["sqlite"] }
serde_json = "1"
tokio = { version = "1", features = ["full"] }

[dev-dependencies]
pushonce-testing.path = "ROOT/crates/testing"

[workspace]
"#;

/// The code blocks of the page in this language.
fn blocks(page: &str, language: &str) -> String {
    let fence = format!("```{language}");
    let fences = page.split(&fence).skip(1);
    fences
        .map(|rest| rest.split_once('\n').unwrap().1.split("```").next().unwrap())
        .collect::<Vec<_>>()
        .join("\n")
}

/// All services share one folder for what cargo builds. It is kept between two runs, because the build takes a minute.
fn built() -> PathBuf {
    root().join("target/first-service")
}

async fn cargo(task: &str, project: &Path) {
    fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
    let mut command = plain(Path::new(env!("CARGO")));
    command.args([task, "--quiet", "--offline", "--target-dir"]).arg(built()).current_dir(project);
    let mut cargo = Process::start("cargo", command);
    let ended = cargo.ended(PATIENCE).await;
    assert!(ended.success(), "{}", cargo.last_words().await);
}

/// Runs the program with these arguments of a shell, and returns its output.
async fn pushonce(arguments: &str) -> String {
    let mut shell = plain(Path::new("bash"));
    shell.args(["-c", &format!("\"$0\" {arguments}")]).arg(program("pushonce"));
    let mut process = Process::start("pushonce", shell);
    process.ended(PATIENCE).await;
    process.last_words().await
}

/// Each command of the page, with the output that it promises.
fn promised(console: &str) -> Vec<(&str, &str)> {
    let commands = console.split("$ pushonce ").skip(1);
    commands.map(|command| command.split_once('\n').unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_gets_what_the_page_promises() {
    let page = fs::read_to_string(root().join("docs/first-service.md")).unwrap();
    let project = built().join("page");
    fs::create_dir_all(project.join("src")).unwrap();
    fs::write(project.join("Cargo.toml"), MANIFEST.replace("ROOT", root().to_str().unwrap())).unwrap();
    fs::write(project.join("src/main.rs"), blocks(&page, "rust")).unwrap();
    cargo("test", &project).await;
    cargo("build", &project).await;

    let port = free_port().to_string();
    let keys = std::env::temp_dir().join(format!("pushonce-shop-{port}"));
    let _ = fs::remove_dir_all(&keys);
    fs::create_dir_all(&keys).unwrap();
    let mut shop = plain(&built().join("debug/shop"));
    shop.env("PORT", &port).env("PUSHONCE_STORE", format!("sqlite://{}/keys.db", keys.display()));
    let shop = Process::start("shop", shop);
    shop.await_log(PATIENCE, "listening on").await;
    let console = blocks(&page, "console").replace("8080", &port);
    let promised = promised(&console);
    assert_eq!(promised.len(), 2);
    // On a busy disk, the first message may come too early for the new table.
    let first = format!("push http://localhost:{port} '{{\"id\":\"first\"}}'");
    let served = async { while !pushonce(&first).await.starts_with("200") {} };
    tokio::time::timeout(PATIENCE, served).await.expect("the shop answers");
    for (arguments, output) in promised {
        assert_eq!(pushonce(arguments).await, output);
    }
    fs::remove_dir_all(keys).unwrap();
}
