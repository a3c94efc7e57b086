//! Bodies of submissions.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{Method, Request};
use pushonce_submit::routes;

use super::fixture::{World, request, send};

const BODY: &str = r#"{"input":1}"#;

/// Parsing would round the first number and change the spelling of the others.
#[tokio::test]
async fn the_input_is_published_unchanged() {
    let deep = format!("{}1{}", "[".repeat(100), "]".repeat(100));
    for input in [
        r#"{"id":1234567890123456789}"#,
        "1234567890123456789012345678901234567890",
        "1.10",
        "1e2",
        "null",
        "\"caf\\u00e9\"",
        "\"café\"",
        "{ \"b\" : 1,\n\t\"a\" : [ ] }",
        r#"{"task_type":"x","idempotency_key":"y"}"#,
        r#"{"a":1,"a":2}"#,
        &deep,
    ] {
        let world = World::new();
        for path in ["/tasks/charge", "/queues/q/tasks"] {
            let body = format!("{{\"task_type\":\"charge\", \"input\": {input} }}");
            let answer = world.submit(path, &[], &body).await;
            assert_eq!(answer.status, 202, "{input}: {}", answer.text);
        }
        let data: Vec<_> = world.messages().into_iter().map(|message| message.data).collect();
        assert_eq!(data, [input.to_owned(), input.to_owned()]);
    }
}

#[tokio::test]
async fn integers_of_nineteen_digits_stay_distinct() {
    let world = World::new();
    let key = [("idempotency-key", "k")];
    let body = |last: u8| format!("{{\"input\":123456789012345678{last}}}");
    assert_eq!(world.submit("/tasks/charge", &key, &body(8)).await.status, 202);
    assert_eq!(world.submit("/tasks/charge", &key, &body(8)).await.status, 409);
    assert_eq!(world.submit("/tasks/charge", &key, &body(9)).await.status, 422);
}

/// The error names line and column. The body may hold secrets.
#[tokio::test]
async fn an_invalid_body_is_400_and_not_quoted() {
    let deep = format!("{{\"input\":{}}}", "[".repeat(100_000));
    for (body, place) in [
        ("", "line 1, column 0"),
        ("{", "line 1, column 1"),
        ("sesame", "line 1, column 1"),
        ("{\"input\":sesame}", "line 1, column 10"),
        ("{\"input\":1,\n \"sesame\":2}", "line 2, column 9"),
        ("{\"input\":1}sesame", "line 1, column 12"),
        ("{\"input\":1,}", "line 1, column 12"),
        ("{\"input\":1,\"input\":2}", "line 1, column 18"),
        ("{\"idempotency_key\":\"sesame\"}", "line 1, column 28"),
        ("{\"input\":1,\"task_type\":\"charge\",\"idempotencyKey\":\"sesame\"}", "line 1, column 48"),
        ("{\"input\":1,\"task_type\":7532}", "line 1, column 27"),
        ("{\"input\":1,\"task_type\":[\"sesame\"]}", "line 1, column 23"),
        ("\"sesame\"", "line 1, column 8"),
        ("7532", "line 1, column 4"),
        ("null", "line 1, column 4"),
        ("[\"charge\",7532,\"sesame\"]", "array"),
        ("\u{feff}[\"charge\",7532,\"sesame\"]", "array"),
        ("input=sesame", "line 1, column 1"),
        (&deep, "line 1, column 100010"),
    ] {
        for path in ["/tasks/charge", "/queues/q/tasks"] {
            let world = World::new();
            let answer = world.submit(path, &[], body).await;
            let start = body.chars().take(60).collect::<String>();
            assert_eq!(answer.status_and_code(), (400, "INVALID_BODY"), "{start}: {}", answer.text);
            assert!(answer.text("detail").contains(place), "{start}: {}", answer.text);
            assert!(!answer.text.contains("sesame") && !answer.text.contains("7532"), "{}", answer.text);
            world.untouched();
        }
    }
    let world = World::new();
    let mut request = request(Method::POST, "/tasks/charge", &[], "");
    *request.body_mut() = Body::from(&b"{\"input\":\"\xff\"}"[..]);
    assert_eq!(world.send(request).await.status_and_code(), (400, "INVALID_BODY"));
}

#[tokio::test]
async fn an_invalid_submission_is_400_and_leaves_its_key_free() {
    let (long, longest) = ("t".repeat(129), "t".repeat(128));
    for (path, body, code) in [
        ("/queues/q/tasks", r#"{"input":1}"#, "INVALID_BODY"),
        ("/queues/q/tasks", r#"{"task_type":null,"input":1}"#, "INVALID_BODY"),
        ("/tasks/charge", r#"{"task_type":"refund","input":1}"#, "INVALID_BODY"),
        ("/tasks/charge", r#"{"task_type":"","input":1}"#, "INVALID_BODY"),
        ("/queues/q/tasks", r#"{"task_type":"","input":1}"#, "INVALID_SUBMISSION"),
        ("/queues/q/tasks", r#"{"task_type":" ","input":1}"#, "INVALID_SUBMISSION"),
        ("/queues/q/tasks", &format!("{{\"task_type\":\"{long}\",\"input\":1}}"), "INVALID_SUBMISSION"),
        (&format!("/tasks/{long}"), BODY, "INVALID_SUBMISSION"),
        (&format!("/queues/{long}/tasks"), r#"{"task_type":"t","input":1}"#, "INVALID_SUBMISSION"),
        ("/tasks/%20", BODY, "INVALID_SUBMISSION"),
        ("/tasks//", BODY, "INVALID_SUBMISSION"),
        ("/queues//tasks", r#"{"task_type":"t","input":1}"#, "INVALID_SUBMISSION"),
        ("/tasks/a%0Ab", BODY, "INVALID_SUBMISSION"),
        ("/tasks/charge", "{\"input\":\"\\ud800\"}", "INVALID_SUBMISSION"),
        ("/tasks/%FF", BODY, "INVALID_PATH"),
        ("/queues/%FF/tasks", BODY, "INVALID_PATH"),
    ] {
        let world = World::new();
        let key = [("idempotency-key", "k")];
        let answer = world.submit(path, &key, body).await;
        assert_eq!(answer.status_and_code(), (400, code), "{path} {body}: {}", answer.text);
        world.untouched();
        // The corrected submission can use the same key.
        let body = format!("{{\"task_type\":\"{longest}\",\"input\":2}}");
        assert_eq!(world.submit("/queues/q/tasks", &key, &body).await.status, 202);
        assert_eq!(world.submit(&format!("/tasks/{longest}"), &key, &body).await.status, 202);
    }
}

/// With one call per level, this would overflow the stack.
#[tokio::test]
async fn a_deeply_nested_input_is_refused() {
    let world = World::new();
    let body = format!("{{\"input\":{}{}}}", "[".repeat(1_000_000), "]".repeat(1_000_000));
    let answer = world.submit("/tasks/charge", &[], &body).await;
    assert_eq!(answer.status_and_code(), (400, "INVALID_SUBMISSION"));
    world.untouched();
}

#[tokio::test]
async fn the_path_and_the_body_may_both_name_the_type() {
    let world = World::new();
    for (path, task_type) in [
        ("/tasks/charge", "charge"),
        ("/tasks/a%2Fb", "a/b"),
        ("/tasks/caf%C3%A9", "café"),
        ("/tasks/a+b", "a+b"),
    ] {
        let body = format!("{{\"task_type\":\"{task_type}\",\"input\":1}}");
        let answer = world.submit(path, &[], &body).await;
        assert_eq!((answer.status, answer.text("task_type")), (202, task_type), "{}", answer.text);
    }
}

/// The content types of `curl -d` and of a browser's form, and none at all.
#[tokio::test]
async fn any_content_type_is_accepted_but_no_encoding() {
    let world = World::new();
    for headers in [
        &[][..],
        &[("content-type", "application/json")],
        &[("content-type", "application/json; charset=utf-8")],
        &[("content-type", "application/x-www-form-urlencoded")],
        &[("content-type", "text/plain")],
        &[("content-type", "")],
        &[("content-type", "nonsense")],
        &[("content-encoding", "identity")],
        &[("content-encoding", "")],
        &[("accept", "text/html")],
    ] {
        let answer = world.submit("/tasks/charge", headers, BODY).await;
        assert_eq!(answer.status, 202, "{headers:?}: {}", answer.text);
    }
    for encoding in ["gzip", "br", "identity, gzip", "x"] {
        let world = World::new();
        let answer = world.submit("/tasks/charge", &[("content-encoding", encoding)], BODY).await;
        assert_eq!(answer.status_and_code(), (415, "BODY_ENCODED"), "{encoding}");
        assert_eq!(answer.header("accept-encoding"), "identity");
        world.untouched();
    }
}

/// A body without a known length.
fn in_pieces(path: &str, body: &str) -> Request<Body> {
    let pieces: Vec<_> = body.as_bytes().chunks(7).map(Bytes::copy_from_slice).collect();
    let pieces = pieces.into_iter().map(Ok::<_, std::io::Error>);
    Request::post(path).body(Body::from_stream(stream::iter(pieces))).unwrap()
}

#[tokio::test]
async fn a_body_over_the_limit_is_413() {
    let world = World::new();
    let app = routes(world.submitter.clone()).body_limit(BODY.len()).without_tenants().router();
    for (body, status) in [(BODY.to_owned(), 202), (format!("{BODY} "), 413), (" ".repeat(50_000), 413)] {
        for request in [request(Method::POST, "/tasks/t", &[], &body), in_pieces("/tasks/t", &body)] {
            let answer = send(&app, request).await;
            assert_eq!(answer.status, status, "{}", answer.text);
            assert!(status == 202 || answer.text("code") == "BODY_TOO_LARGE");
        }
    }
    assert_eq!(world.messages().len(), 2);
}

/// axum's own limit is 2 MB.
#[tokio::test]
async fn an_input_may_have_nearly_ten_megabytes() {
    let world = World::new();
    let key = [("idempotency-key", "k")];
    let body = |length: usize| format!("{{\"input\":\"{}\"}}", "x".repeat(length - 12));
    assert_eq!(
        world.submit("/tasks/t", &key, &body(10_000_001)).await.status_and_code(),
        (413, "BODY_TOO_LARGE")
    );
    // The message also has attributes.
    let answer = world.submit("/tasks/t", &key, &body(10_000_000)).await;
    assert_eq!(answer.status_and_code(), (400, "INVALID_SUBMISSION"));
    assert!(answer.text("detail").contains("Pub/Sub takes 10000000"), "{}", answer.text);
    world.untouched();
    let answer = world.submit("/tasks/t", &key, &body(9_999_000)).await;
    assert_eq!(answer.status, 202, "{}", answer.text);
    assert_eq!(world.messages()[0].data.len(), 9_999_000 - 10);
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_is_408_and_a_broken_one_400() {
    let world = World::new();
    let app = routes(world.submitter.clone()).body_timeout(Duration::from_secs(3)).without_tenants().router();
    for app in [&app, &world.app] {
        let never = Request::post("/tasks/t")
            .body(Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>()));
        assert_eq!(send(app, never.unwrap()).await.status_and_code(), (408, "BODY_TIMEOUT"));
    }
    let broken = stream::iter([Ok(Bytes::from_static(b"{\"input\":1}")), Err(std::io::Error::other("gone"))]);
    let broken = Request::post("/tasks/t").body(Body::from_stream(broken)).unwrap();
    assert_eq!(send(&app, broken).await.status_and_code(), (400, "INVALID_BODY"));
    world.untouched();
}
