//! The drain, the exit status, and the end of the service's workers.

use functional::client::{self, InFlight};
use functional::wait::DEADLINE;
use rustix::process::{Pid, Signal, kill_process};

use super::super::{order_request, outcome, wait_until};
use super::{App, SERVICE, command, service_command};

/// Sends an order, and returns while the service handles it.
async fn hold_order(app: &App) -> InFlight {
    let mut order = order_request("POST", "/orders");
    order.headers_mut().insert("x-hold", 1.into());
    let response = client::send_in_background(client::local(app.port), order);
    app.process.await_log(DEADLINE, "service: working").await;
    response
}

/// Lets the held order finish during the drain. The service would exit at once on SIGTERM.
async fn assert_drains(app: &App, response: InFlight) {
    app.process.await_log(DEADLINE, "stopping").await;
    assert!(!app.process.log().contains("got SIGTERM"));
    app.control("/release").await;
    assert_eq!(outcome(&response.answer().await.unwrap()), (200, "ran"));
    app.process.await_log(DEADLINE, "service: got SIGTERM").await;
}

async fn assert_all_end(app: &App) {
    for name in ["service", "worker"] {
        let stat = format!("/proc/{}/stat", app.service[name]);
        let has_ended = async || std::fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z "));
        wait_until(&format!("the {name} has ended"), has_ended).await;
    }
}

#[tokio::test]
async fn sigterm_reaches_the_service_after_the_drain() {
    let mut app = App::start(service_command(&[], &[])).await;
    let response = hold_order(&app).await;
    app.process.term();
    assert_drains(&app, response).await;
    assert_eq!(app.exit_code().await, Some(7));
    assert_all_end(&app).await;
}

#[tokio::test]
async fn sigterm_reaches_a_service_behind_a_shell() {
    let mut app = App::start(command(&[], &["--", "sh", "-c", r#"python3 "$0"; exit"#, SERVICE])).await;
    app.process.term();
    app.process.await_log(DEADLINE, "service: got SIGTERM").await;
    assert_eq!(app.exit_code().await, Some(128 + 15));
    assert_all_end(&app).await;
}

#[tokio::test]
async fn the_exit_of_the_service_ends_the_proxy_and_workers() {
    let mut app = App::start(service_command(&[], &[])).await;
    let response = hold_order(&app).await;
    assert!(!app.control("/exit").await);
    assert_eq!(outcome(&response.answer().await.unwrap()), (502, "failed"));
    assert_eq!(app.exit_code().await, Some(3));
    assert_all_end(&app).await;
}

#[tokio::test]
async fn killing_the_service_or_its_keeper_ends_everything() {
    for victim in ["service", "keeper"] {
        let mut app = App::start(service_command(&[], &[])).await;
        let pid = Pid::from_raw(app.service[victim].as_i64().unwrap().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::KILL).unwrap();
        assert_eq!(app.exit_code().await, Some(128 + 9), "{victim}");
        assert_all_end(&app).await;
    }
}

#[tokio::test]
async fn killing_the_proxy_ends_the_service_and_workers() {
    let mut app = App::start(service_command(&[], &[])).await;
    let _response = hold_order(&app).await;
    app.process.kill_9().await;
    assert_all_end(&app).await;
}

#[tokio::test]
async fn as_pid_1_it_reaps_orphans_and_drains() {
    let launcher = ["unshare", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"];
    let mut command = service_command(&launcher, &[]);
    command.env("IN_PID_NAMESPACE", "1");
    let mut app = App::start(command).await;
    assert!(app.control("/orphan").await, "the orphan stays a zombie");
    let response = hold_order(&app).await;
    assert!(app.control("/terminate-init").await);
    assert_drains(&app, response).await;
    assert_eq!(app.exit_code().await, Some(7));
}
