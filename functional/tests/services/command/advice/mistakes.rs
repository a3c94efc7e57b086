//! What an operator is told after a slip, or about an event that only looks wrong.

use std::fs::{File, OpenOptions};
use std::io::Write as _;

use pushonce::key::IntoKey as _;
use pushonce::lock;
use pushonce_testing::Push;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::json;

use super::shop::Shop;
use crate::command::fixture::{Asked, column};
use crate::command::program::{program, run_with};

#[tokio::test]
async fn a_key_that_differs_in_its_separators_is_refused_unless_forced() {
    let shop = Shop::start("timers").await;
    let (asked, long) = (&shop.asked, "k".repeat(90));
    for id in ["po-245", &long] {
        Shop::order(id, "wait").send(&shop.app).await;
    }
    lock(("orders", "acme", 97).into_key().unwrap(), &asked.store).run(async { Ok(()) }).await.unwrap();
    let cut = format!("orders:{}…", &long[..73]);
    for (typed, meant) in [
        ("orders:acme|97", "'orders:acme | 97'"),
        ("orders:acme 97", "'orders:acme | 97'"),
        ("orders:po245", "orders:po-245"),
        ("orders:po_245", "orders:po-245"),
        (&cut, &format!("orders:{long}")),
    ] {
        asked.run(&["cancel", typed]).await.assert_out(1, &format!("Did you mean {meant}?"));
        asked.run(&["signal", typed, "paid", "7"]).await.assert_err(1, &format!("Did you mean {meant}?"));
    }
    assert_eq!(asked.lines(&["list", "--status", "waiting,cancelled"]).await.len(), 2);
    asked.run(&["cancel", "orders:po245", "--force"]).await.assert_out(0, "cancelled");
    asked.run(&["cancel", "orders:po-2455"]).await.assert_out(1, "Check its spelling");
    asked.run(&["signal", "orders:po_245", "paid", "7", "--force"]).await.assert_out(0, "Sent");
    asked.run(&["signal", "orders:acme9 | 7", "paid", "7"]).await.assert_out(0, "Sent");
    // `po_245` has only its signal.
    asked.run(&["show", "orders:po_245"]).await.assert_out(0, "`pushonce erase orders:po_245` removes it");
    asked
        .run(&["reset", "orders:po_245", "--step", "paid"])
        .await
        .assert_out(1, "`pushonce erase orders:po_245`");
    asked.run(&["erase", "orders:po_245"]).await.assert_out(0, "erased, with its signals");
    shop.await_status("orders:po-245", "waiting").await;
    asked.run(&["cancel", "--all", "--consumer", "orders"]).await.assert_out(0, "add --status waiting");
    asked
        .run(&["cancel", "--all", "--consumer", "orders", "--status", "waiting"])
        .await
        .assert_out(0, "orders:po-245: cancelled");
}

#[tokio::test]
async fn after_a_reset_a_cancelled_event_no_longer_says_that_copies_are_skipped() {
    let shop = Shop::start("keep_requests").await;
    Shop::order("po-1", "fail").send(&shop.app).await;
    let id = shop.show("orders:po-1").await["id"].as_str().unwrap().to_owned();
    shop.asked.run(&["cancel", "orders:po-1"]).await.assert_out(0, "cancelled");
    assert_eq!(shop.show(&id).await["event_status"], "cancelled");
    shop.asked.run(&["reset", "orders:po-1"]).await.assert_out(0, "reset");
    let page = shop.show(&id).await;
    assert!(
        page["event_status"] == "discarded" && !page["detail"].as_str().unwrap().contains("skipped"),
        "{page}"
    );
}

#[tokio::test]
async fn in_a_terminal_a_cancel_of_an_unknown_key_asks_first() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    for (key, flags, answer, is_cancelled) in
        [("a", &[][..], "\n", false), ("b", &[], "y\n", true), ("c", &["--force"], "n\n", true)]
    {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
        let end = || OpenOptions::new().read(true).write(true).open(&name).unwrap();
        let (target, mut terminal) = (format!("orders:{key}"), File::from(terminal));
        let mut cancel = program(&[&["cancel", &target], flags].concat(), &asked.variables);
        cancel.stdin(end()).stderr(end());
        terminal.write_all(answer.as_bytes()).unwrap();
        assert_eq!(cancel.output().unwrap().status.success(), is_cancelled);
        assert_eq!(asked.run(&["show", &target]).await.out.contains("cancelled"), is_cancelled);
    }
}

#[tokio::test]
async fn a_failure_whose_key_now_sleeps_is_not_overdue() {
    let shop = Shop::start("timers, compare").await;
    Shop::order("po-1", "fail").send(&shop.app).await;
    Shop::order("po-1", "sleep").id("second").send(&shop.app).await;
    let listed = shop.asked.stdout(&["list"]).await;
    assert!(listed.contains("1 failing, 1 waiting") && listed.contains("the mailer is down"), "{listed}");

    let [discard] = &shop.suggestions("orders:po-1").await[..] else { panic!("expected only a discard") };
    shop.follow(discard, &[]).await.assert_out(0, "discarded");
    shop.follow(&shop.suggestions("orders:po-1").await[0], &[]).await.assert_out(0, "succeeded");
    assert_eq!((shop.count("po-1", "charge"), shop.count("po-1", "mail")), (1, 1));
}

#[tokio::test]
async fn a_failed_at_most_once_step_runs_only_after_its_suggested_reset() {
    let shop = Shop::start("keep_requests").await;
    for (id, resets) in [("po-1", false), ("po-2", true)] {
        Shop::order(id, "lose a mail").send(&shop.app).await;
        shop.fix(id);
        let key = format!("orders:{id}");
        shop.asked.run(&["show", &key]).await.assert_out(0, "`mail` is at-most-once");
        let suggested = shop.suggestions(&key).await;
        if resets {
            shop.follow(&suggested[1], &[]).await.assert_out(0, "reset");
        }
        shop.follow(&suggested[0], &[]).await.assert_out(0, "succeeded");
        assert_eq!((shop.count(id, "charge"), shop.count(id, "mail")), (1, usize::from(resets)));
    }
}

#[tokio::test]
async fn a_rejected_message_resumes_by_its_redelivery_where_replays_are_denied() {
    let (shop, order) = (Shop::start("deny_replay").await, Shop::order("po-1", "reject"));
    assert!(order.send(&shop.app).await.status.is_server_error());
    shop.fix("po-1");
    shop.asked.run(&["replay", "orders:po-1"]).await.assert_out(1, "runs only if it is delivered again");
    order.send(&shop.app).await;
    assert_eq!((shop.count("po-1", "charge"), shop.count("po-1", "mail")), (1, 1));
}

#[tokio::test]
async fn the_last_of_many_events_under_a_key_can_be_preferred() {
    let shop = Shop::start("keep_requests").await;
    for (id, selection) in [("po-1", "orders:po-1"), ("po-2", "--all")] {
        for amount in 1..=12 {
            let order = json!({ "id": id, "does": "fail", "amount": amount });
            Push::json(&order).id(format!("{id} {amount}")).send(&shop.app).await;
        }
        shop.fix(id);
        let key = format!("orders:{id}");
        shop.asked.run(&["replay", selection, "--prefer-newest"]).await.assert_out(0, "succeeded");
        assert_eq!(shop.show(&key).await["event_id"], format!("{id} 12"));
        // Its success closes the event that it has corrected, and the ten between them stay listed.
        assert_eq!(shop.asked.lines(&["list"]).await.len(), 10);
        assert_eq!(shop.asked.run(&["discard", "--all", "--consumer", "orders"]).await.code, 0);
    }
}

#[tokio::test]
async fn a_replay_of_all_can_prefer_the_newest_of_each_key() {
    let shop = Shop::start("max_failures").await;
    for id in ["po-1", "po-2"] {
        for does in ["reject", "reject too", "succeed"] {
            Shop::order(id, does).id(format!("{id} {does}")).send(&shop.app).await;
        }
    }
    shop.asked.run(&["replay", "--all"]).await.assert_out(1, "--prefer-newest");
    shop.asked.run(&["replay", "--all", "--prefer-newest"]).await.assert_out(0, "2 succeeded.");
    for id in ["po-1", "po-2"] {
        assert_eq!(shop.show(&format!("orders:{id}")).await["event_id"], format!("{id} succeed"));
    }
    let left = shop.asked.lines(&["list"]).await;
    assert_eq!(column(&left, "event_id"), ["po-2 reject too", "po-1 reject too"]);
}

#[tokio::test]
async fn a_redrive_takes_the_key_that_a_list_prints() {
    let (shop, pubsub) = (Shop::start("plain").await, functional::pubsub::PubSub::from_env("advice").await);
    Push::json(&json!({ "id": "po-1", "does": "reject" })).send(&shop.app).await;
    let ran = shop
        .asked
        .run(&["redrive", "orders:po-1", "--dry-run", "--topic", &pubsub.resource("topics", "t")])
        .await;
    ran.assert_out(0, "would be published");
    ran.assert_out(0, "doesn't exist");
}

#[test]
fn a_hint_fits_its_mistake() {
    for (line, hint) in [
        ("concurrency = \"2\"", "a whole number, without quotes"),
        ("keep_requests = true", "did you mean `keep-requests`?"),
    ] {
        let routes = [("PUSHONCE_ROUTES", format!("[[route]]\nconsumer = \"orders\"\n{line}"))];
        run_with(&["proxy", "--to", "http://127.0.0.1:1"], &routes, b"").assert_err(2, hint);
    }
    for (value, hint) in
        [("yes", "its own quotes"), ("{\"cents\": 7", "EOF while parsing"), ("VALUE", "replace VALUE")]
    {
        run_with(&["signal", "orders:po-1", "paid", value], &[], b"").assert_err(2, hint);
    }
}

#[tokio::test]
async fn a_key_without_its_route_is_refused() {
    let asked = crate::command::fixture::Asked::sqlite().await;
    let once = pushonce::IdempotentLayer::without_env("shop", &asked.store).key("/id").keys_per_route();
    let route = || axum::routing::post(async || pushonce::Ack);
    let app = axum::Router::new().route("/charge", route()).route("/email", route()).route_layer(once);
    for path in ["/charge", "/email"] {
        pushonce_testing::Push::json(&serde_json::json!({ "id": "po-1" })).path(path).send(&app).await;
    }
    let advice = "Did you mean 'shop:/charge | po-2' or 'shop:/email | po-2'?";
    asked.run(&["cancel", "shop:po-2"]).await.assert_out(1, advice);
    asked.run(&["signal", "shop:po-2", "paid"]).await.assert_err(1, advice);
    for typed in ["shop:charge | po-2", "shop:/charge|po-2", "shop:/Charge | po-2", "shop:/charge/ | po-2"] {
        asked.run(&["cancel", typed]).await.assert_out(1, "Did you mean 'shop:/charge | po-2'?");
    }
    // An id may contain a bar, so this could also be an id of the other route.
    asked.run(&["cancel", "shop:charge|po-2"]).await.assert_out(1, "Did you mean 'shop:/charge | po-2' or");
    asked.run(&["show", "shop:po-1"]).await.assert_out(1, "Did you mean 'shop:/charge | po-1' or");
    asked.run(&["cancel", "po-2"]).await.assert_out(1, "CONSUMER:KEY");
    asked.run(&["cancel", "shop:/charge | po-2", "--force"]).await.assert_out(0, "cancelled");
}

#[tokio::test]
async fn a_cancel_names_the_unfinished_run_of_another_route() {
    let asked = crate::command::fixture::Asked::sqlite().await;
    let once = pushonce::IdempotentLayer::without_env("shop", &asked.store);
    let route = || axum::routing::post(async || http::StatusCode::INTERNAL_SERVER_ERROR);
    let app = axum::Router::new().route("/a", route()).route("/b", route()).route_layer(once);
    for name in ["a", "b"] {
        let push = pushonce_testing::Push::json(&serde_json::json!({})).id("7");
        push.subscription(format!("projects/p/subscriptions/{name}"))
            .path(format!("/{name}"))
            .send(&app)
            .await;
    }
    let other = "shop:7 | projects/p/subscriptions/b";
    asked.run(&["cancel", "shop:7"]).await.assert_out(1, &format!("`pushonce cancel '{other}'`"));
    asked.run(&["cancel", other]).await.assert_out(0, "cancelled");
    asked.run(&["cancel", "shop:7"]).await.assert_out(0, "cancelled already");
}
