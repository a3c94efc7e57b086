//! The service's port and output, the default mode, and the default store.

use functional::process::{Process, free_port};
use functional::supplier::Supplier;
use functional::wait::DEADLINE;
use serde_json::json;
use tokio::process::Command;

use super::super::{get, order_request, outcome};
use super::{App, Folder, command, service_command};

const EXPOSED: &str = "is not on loopback only";
/// Enables the loopback interface of a new network namespace (SIOCSIFFLAGS), and runs its arguments.
const LOOPBACK_UP: &str = "import fcntl, os, socket, struct, sys
fcntl.ioctl(socket.socket(), 0x8914, struct.pack('16sH22x', b'lo', 1))
os.execv(sys.argv[1], sys.argv[1:])";

async fn run_to_end(command: Command) -> (Option<i32>, String) {
    let mut process = Process::start("pushonce run", command);
    (process.ended(DEADLINE).await.code(), process.last_words().await)
}

#[tokio::test]
async fn the_service_gets_its_own_port_and_shares_the_output() {
    let mut command = service_command(&[], &[]);
    command.arg("--port=$PORT");
    let app = App::start(command).await;
    let port = &app.service["port"];
    assert_ne!(*port, app.port);
    assert_eq!(app.service["arguments"], json!([format!("--port={port}")]));
    app.process.await_log(DEADLINE, "service: on stderr").await;
    assert_eq!(outcome(&app.send(order_request("POST", "/orders")).await), (200, "ran"));
    assert_eq!(outcome(&app.send(order_request("POST", "/orders")).await), (204, "duplicate"));
}

#[tokio::test]
async fn the_service_cannot_take_the_public_port() {
    let port = free_port().to_string();
    let mut command = command(&[], &["--", "env", &format!("PORT={port}"), "python3", super::SERVICE]);
    command.env("PORT", port);
    let (code, log) = run_to_end(command).await;
    assert!(code == Some(1) && log.contains("Address already in use"), "{code:?}: {log}");
}

#[tokio::test]
async fn a_service_port_can_be_chosen() {
    let port = free_port();
    let app = App::start(service_command(&[], &["--service-port", &port.to_string()])).await;
    assert_eq!(app.service["port"], port);
}

#[tokio::test]
async fn nothing_is_forwarded_without_a_route_by_default() {
    for (options, expected) in [(&[][..], 404), (&["--pass-through"], 200)] {
        let app = App::start(service_command(&[], options)).await;
        assert_eq!(app.send(get("/")).await.status(), expected);
        assert_eq!(app.send(get("/healthz")).await.status(), 200);
    }
}

#[tokio::test]
async fn a_service_on_all_interfaces_is_a_warning() {
    // The namespace has no interface but loopback.
    let launcher = ["unshare", "--map-root-user", "--net", "python3", "-c", LOOPBACK_UP];
    for (host, is_exposed) in [("0.0.0.0", true), ("127.0.0.1", false)] {
        let mut command = service_command(&launcher, &[]);
        command.env("HOST", host);
        let log = App::start(command).await.process.log();
        assert_eq!(log.contains(EXPOSED), is_exposed, "{log}");
    }
}

#[tokio::test]
async fn the_default_store_is_a_file_that_outlives_a_restart() {
    let folder = Folder::new();
    for expected in ["ran", "duplicate"] {
        let mut command = service_command(&[], &[]);
        command.env_remove("PUSHONCE_STORE").current_dir(&folder.0);
        let mut app = App::start(command).await;
        assert!(app.process.log().contains("local SQLite file, sqlite://pushonce.db"));
        assert_eq!(outcome(&app.send(order_request("POST", "/orders")).await).1, expected);
        app.process.term();
        app.exit_code().await;
    }
    assert!(folder.0.join("pushonce.db").is_file());
}

#[tokio::test]
async fn cloud_run_demands_a_store() {
    let (folder, metadata) = (Folder::new(), Supplier::start().await);
    let mut command = service_command(&[], &[]);
    command.env_remove("PUSHONCE_STORE").current_dir(&folder.0);
    command.envs([("K_SERVICE", "orders"), ("PUSHONCE_PUSH_AUTH", "none")]);
    command.env("GCE_METADATA_HOST", metadata.url("").trim_start_matches("http://"));
    let (code, log) = run_to_end(command).await;
    assert!(code == Some(2) && log.contains("PUSHONCE_STORE") && !log.contains("service: started"), "{log}");
    assert_eq!(folder.0.read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_failed_start_has_a_status_and_a_cause() {
    for (arguments, expected, cause) in [
        (&["--", "sh", "-c", "exit 5"][..], 5, "the service has exited"),
        (&["--", "no-such-program"], 127, r#"can't start "no-such-program""#),
        (&["--", "TOKEN=hidden node app.js"], 127, "use sh -c"),
        (&["--start-timeout", "1s", "--", "sleep", "600"], 2, "make it listen on $PORT"),
        (&["--pass-through", "--routes-only", "--", "true"], 2, "contradicts"),
        (&["--health-path", "/Orders", "--", "true"], 2, "--health-path is a guarded path"),
    ] {
        let (code, log) = run_to_end(command(&[], arguments)).await;
        assert!(code == Some(expected) && log.contains(cause) && !log.contains("hidden"), "{code:?} {log}");
    }
}

#[tokio::test]
async fn a_service_on_hostname_is_found_and_its_secret_is_read_from_dotenv() {
    let folder = super::Folder::new();
    std::fs::write(
        folder.0.join(".env"),
        "\u{feff}# local\r\nnot a pair\r\nexport HOOK_SECRET=\"s3cr3t\"\r\n",
    )
    .unwrap();
    let routes = "route = [{ consumer = 'orders', sender = 'github', secret-from = 'HOOK_SECRET' }]";
    let mut command = service_command(&[], &[]);
    command.current_dir(&folder.0).envs([
        ("PUSHONCE_ROUTES", routes),
        ("HOST_FROM", "HOSTNAME"),
        ("HOSTNAME", "127.0.0.2"),
    ]);
    let push = pushonce_testing::Push::bytes("{}").webhook(pushonce::sender::GitHub::secret("s3cr3t"));
    assert_eq!(App::start(command).await.send(push.request()).await.status(), 200);
}
