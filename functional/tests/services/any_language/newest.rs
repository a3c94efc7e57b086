//! `newest` behind the proxy, with the CLI.

use functional::site::Site;

use super::{Pair, header, outcome, request, status};
use crate::command::fixture::Asked;
use crate::leases::expire;

functional::on_servers! {
    [sqlite postgres mariadb redis datastore_emulator firestore_native] {
        a_late_cloudevent_is_stale_until_the_operator_overrides_or_resets
    }
}

async fn a_late_cloudevent_is_stale_until_the_operator_overrides_or_resets(site: &Site) {
    let asked = Asked::of(site);
    let routes = "[[route]]\nconsumer = 'users'\nserialize = 'attribute:subject'\nnewest = 'event-time'\nkeep-requests = true";
    let service = async |run| {
        let fails = header(&run, "ce-id") == "a" && header(&run, "pushonce-replay").is_empty();
        status(if fails { 500 } else { 200 })
    };
    let pair = Pair::start(&asked.env(&[("PUSHONCE_ROUTES", routes)]), service).await;
    let send = async |id, time| {
        let event = [
            ("ce-specversion", "1.0"),
            ("ce-source", "s"),
            ("ce-type", "updated"),
            ("ce-subject", "users/1"),
        ];
        let headers = [&event[..], &[("ce-id", id), ("ce-time", time), ("pushonce-tie", "true")]].concat();
        outcome(&pair.send(request("POST", "/", &headers, "{}")).await).1.to_owned()
    };
    assert_eq!(send("a", "2024-01-01T00:00:00Z").await, "failed");
    assert_eq!(send("b", "2024-01-01T00:00:01Z").await, "ran");
    assert_eq!(send("c", "2024-01-01T01:00:01.000+01:00").await, "ran");
    assert_eq!(send("d", "2024-01-01T00:00:00.9Z").await, "stale");
    let seen = pair.seen();
    assert_eq!(seen.iter().map(|run| header(run, "pushonce-tie")).collect::<Vec<_>>(), ["", "", "true"]);

    let url = pair.url();
    let refused = asked.run(&["replay", "--all", "--url", &url]).await;
    assert!(refused.out.contains("--allow-stale") && pair.seen().len() == 3, "{}", refused.out);
    assert_eq!(asked.replay(&url, &["--all", "--allow-stale"]).await[0]["outcome"], "succeeded");

    let entity = asked.run(&["show", "--entity", "users:users/1"]).await.out;
    assert!(entity.contains("2024-01-01T00:00:01Z"), "{entity}");
    assert!(asked.run(&["reset", "--entity", "users:users/1"]).await.out.contains("has no version"));
    assert_eq!(send("d", "2024-01-01T00:00:00.9Z").await, "ran");
}

#[tokio::test]
async fn a_stale_event_whose_handler_may_have_survived_the_proxy_is_listed() {
    let asked = Asked::sqlite().await;
    let routes = "[[route]]\nconsumer = 'c'\nkey = '/id'\nserialize = '/user'\nnewest = '/id'\nlease = 600";
    let variables = asked.env(&[("PUSHONCE_ROUTES", routes)]);
    let event = |id: u8| request("POST", "/", &[], &format!(r#"{{"id":{id},"user":"ada"}}"#));
    let mut crashing = Pair::start(&variables, |_| std::future::pending()).await;
    let _sent = crashing.send_in_background(event(1));
    super::wait_until("the service has the event", async || !crashing.seen().is_empty()).await;
    crashing.proxy.process.kill_9().await;
    for key in ["c:1", "pushonce-serialize:1.c|3.ada"] {
        expire(&asked.store, key).await;
    }
    let pair = Pair::responding(200, &variables).await;
    for (id, expected) in [(2, "ran"), (1, "dead-lettered"), (0, "stale")] {
        assert_eq!(outcome(&pair.send(event(id)).await).1, expected);
    }
    pair.await_log("(entity pushonce-serialize:1.c|3.ada)").await;
    let entity = asked.run(&["show", "--entity", "pushonce-serialize:1.c|3.ada"]).await.out;
    assert!(entity.contains("version"), "{entity}");
}

#[tokio::test]
async fn a_stale_event_whose_server_has_timed_out_is_listed() {
    let routes = "[[route]]\nconsumer = 'c'\nkey = ['/user', '/v']\nserialize = '/user'\nnewest = '/v'";
    let service = async |run| status(header(&run, "x-status").parse().unwrap());
    let pair = Pair::start(&[("PUSHONCE_ROUTES", routes)], service).await;
    for (failure, retry) in [("500", "stale"), ("504", "dead-lettered")] {
        for (version, returned, expected) in [(1, failure, "failed"), (2, "200", "ran"), (1, "200", retry)] {
            let body = format!(r#"{{"user":{failure},"v":{version}}}"#);
            let event = request("POST", "/", &[("x-status", returned)], &body);
            assert_eq!(outcome(&pair.send(event).await).1, expected, "{failure}");
        }
    }
}
