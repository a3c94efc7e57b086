//! A new revision of the service meets the steps that the last one has finished.

use functional::programs::program;
use serde_json::Value;

use crate::command::fixture::{Asked, column};
use crate::compat::proxy::{Proxy, outcome, push};

async fn deploy(asked: &Asked, revision: &str) -> Proxy {
    let variables = asked.env(&[("K_REVISION", revision)]);
    Proxy::start(&program("pushonce"), &["--consumer", "orders"], &variables).await
}

/// Fails a message after its step `charge`, and deploys.
async fn deploy_after_a_charge(asked: &Asked) -> Proxy {
    let old = deploy(asked, "shop-1").await;
    let run = old.hold(push("m", "po-1")).await;
    run.finish_step("charge").await;
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));
    deploy(asked, "shop-2").await
}

#[tokio::test]
async fn a_renamed_step_runs_only_once_an_operator_names_its_event() {
    let asked = Asked::sqlite().await;
    let new = deploy_after_a_charge(&asked).await;
    let run = new.hold(push("m", "po-1")).await;
    let (status, why) = run.step("POST", "pay", "").await;
    assert!(status >= 400, "{status} {why:?}");
    assert_eq!(outcome(&run.finish(500).await).1, "dead-lettered");

    let listed: Vec<Value> = asked.lines(&["list"]).await;
    assert!(
        column(&listed, "detail")[0].contains("`pay` would run before the finished `charge`"),
        "{listed:?}"
    );
    let url = format!("http://127.0.0.1:{}", new.port);
    for (target, is_released) in [("--all", false), ("orders:m", true)] {
        let replay = ["replay", "--url", &url, target];
        let (replayed, begun) = tokio::join!(asked.run(&replay), new.begin_step_of_next_run("pay"));
        assert_eq!((begun == 201, replayed.code == 0), (is_released, is_released));
    }
}

#[tokio::test]
async fn a_step_after_the_finished_ones_runs() {
    let asked = Asked::sqlite().await;
    let new = deploy_after_a_charge(&asked).await;
    let run = new.hold(push("m", "po-1")).await;
    assert_eq!(run.step("POST", "charge", "").await.0, 200);
    run.finish_step("mail").await;
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
}

#[tokio::test]
async fn a_step_that_was_inserted_first_hides_no_later_rename() {
    let asked = Asked::sqlite().await;
    let run = deploy_after_a_charge(&asked).await;
    let inserting = run.hold(push("m", "po-1")).await;
    assert_eq!(inserting.step("POST", "", r#"{"step":"charge","may_skip":true}"#).await.0, 204);
    inserting.finish_step("fraud").await;
    assert_eq!(inserting.step("POST", "charge", "").await.0, 200);
    assert_eq!(outcome(&inserting.finish(500).await), (500, "failed"));

    let renamed = deploy(&asked, "shop-3").await;
    let run = renamed.hold(push("m", "po-1")).await;
    assert_eq!(run.step("POST", "fraud", "").await.0, 200);
    assert_ne!(run.step("POST", "pay", "").await.0, 201);
}
