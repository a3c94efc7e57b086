//! Runs the shell lines in the README that `pushonce new` writes, in an empty environment.
//!
//! cargo and terraform are real. docker and gcloud are fakes that print their arguments, and so is Google's provider.

use std::path::{Path, PathBuf};
use std::{env, fs};

use functional::process::{Process, free_port};
use functional::programs::program;
use functional::root;
use tokio::process::Command;

use super::helpers::{await_probe, stdout};

const FAKES: &str = r#"
docker() { if [[ $1 == inspect ]]; then printf '%s@sha256:%064d' "$3" 0; else echo "docker $*"; fi; }
gcloud() { echo "gcloud $*"; }
export TF_CLI_ARGS_apply=-auto-approve
"#;

/// An empty folder for one test.
fn scratch(name: &str) -> PathBuf {
    let folder = root().join("target/first-service").join(name);
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    folder
}

/// A command that knows only where the tools are.
fn command(tool: impl AsRef<Path>, service: &Path) -> Command {
    let path = format!("{}:{}", program("pushonce").parent().unwrap().display(), env::var("PATH").unwrap());
    let of_tools = env::vars().filter(|(name, _)| {
        ["HOME", "RUSTUP_", "CARGO_HOME", "CARGO_PROFILE_", "CARGO_INCREMENTAL"]
            .iter()
            .any(|start| name.starts_with(start))
    });
    let mut command = Command::new(tool.as_ref());
    command.current_dir(service).env_clear().envs(of_tools).env("PATH", path);
    command.env("CARGO_TARGET_DIR", root().join("target/first-service")).env("CARGO_NET_OFFLINE", "true");
    command
}

/// The README's blocks: test and run, push, deploy.
fn blocks(service: &Path) -> [String; 3] {
    let readme = fs::read_to_string(service.join("README.md")).unwrap();
    let blocks = readme.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap().to_owned());
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

async fn deploy(service: &Path) -> String {
    let with_provider = root().join("functional/terraform/with-provider");
    // The first call installs its tools, for which it may need this machine's settings.
    stdout(Command::new(&with_provider).arg("true")).await;
    let script = format!("{FAKES}{}terraform -chdir=terraform fmt -check -diff", blocks(service)[2]);
    stdout(command(with_provider, service).args(["bash", "-euc", &script])).await
}

#[tokio::test]
async fn the_readme_tests_and_runs_the_service() {
    let service = scratch("local").join("store");
    let mut new = Command::new(program("pushonce"));
    assert!(stdout(new.arg("new").arg(&service)).await.starts_with("Made store."));
    assert!(String::from_utf8(new.output().await.unwrap().stderr).unwrap().contains("exists already"));
    fs::copy(root().join("Cargo.lock"), service.join("Cargo.lock")).unwrap();

    let ([build, push, _], port) = (blocks(&service), free_port());
    let (test, run) = build.trim().split_once('\n').unwrap();
    assert!(stdout(command("bash", &service).args(["-euc", test])).await.contains("1 passed"));
    // Built first, so that the wait below is only for the start.
    stdout(command("cargo", &service).arg("build")).await;
    let mut server = command("bash", &service);
    server
        .env("PUSHONCE_BIND", "127.0.0.1")
        .env("PORT", port.to_string())
        .args(["-euc", &format!("exec env {run}")]);
    let _server = Process::start("the service", server);
    await_probe(port, "/healthz/startup").await;
    let pushed =
        stdout(command("bash", &service).args(["-euc", &push.replace("8080", &port.to_string())])).await;
    assert!(pushed.starts_with("200 ran") && pushed.contains("204 duplicate"), "{pushed}");
}

#[tokio::test]
async fn the_readme_deploys_on_each_store() {
    for (store, driver, planned) in [
        ("datastore", "pushonce-datastore", "datastore://my-project/shop-keys"),
        ("firestore", "pushonce-datastore", "firestore://my-project/keys"),
        ("postgres", "sqlx-postgres", "roles/cloudsql.client"),
        ("mysql", "sqlx-mysql", "my-project:europe-west1:my-instance"),
        ("redis", "pushonce-redis", "projects/my-project/secrets/store-url"),
        ("gs", "pushonce-bucket", "roles/storage.objectUser"),
    ] {
        let service = scratch(store).join("shop");
        stdout(Command::new(program("pushonce")).args(["new", "--store", store]).arg(&service)).await;
        fs::copy(root().join("Cargo.lock"), service.join("Cargo.lock")).unwrap();
        let image =
            stdout(command("cargo", &service).args(["tree", "--no-default-features", "--features=cloud"]))
                .await;
        assert!(image.contains(driver), "{image}");
        let output = deploy(&service).await;
        for expected in
            ["docker push europe-west1-docker.pkg.dev/my-project/services/shop", "Apply complete", planned]
        {
            assert!(output.contains(expected), "{expected} is not in {output}");
        }
    }
}

#[tokio::test]
async fn an_install_from_git_gives_git_dependencies() {
    let folder = scratch("git");
    let url = format!("file://{}", root().canonicalize().unwrap().display());
    let rev = stdout(Command::new("git").args(["rev-parse", "HEAD"])).await.trim().to_owned();
    // What `cargo install --git URL --branch main` leaves behind.
    let listing = format!("[v1]\n\"pushonce-cli 0.1.0 (git+{url}?branch=main#{rev})\" = [\"pushonce\"]\n");
    fs::write(folder.join(".crates.toml"), listing).unwrap();
    fs::create_dir(folder.join("bin")).unwrap();
    stdout(Command::new("cp").arg(program("pushonce")).arg(folder.join("bin"))).await;

    let service = folder.join("shop");
    stdout(Command::new(folder.join("bin/pushonce")).arg("new").arg(&service)).await;
    let manifest = stdout(command("cargo", &service).args(["metadata", "--no-deps"])).await;
    assert_eq!(manifest.matches(&format!("git+{url}?rev={rev}")).count(), 2, "{manifest}");
    assert!(!deploy(&service).await.contains("--build-context"));
    assert!(!fs::read_to_string(service.join("Dockerfile")).unwrap().contains("--from=pushonce"));
}
