//! Requests without a route: which reach the service, and with which headers.

use axum::body::Body;
use axum::response::Response;

use super::{ORDERS, PASS_THROUGH, Pair, get, header, order_request, outcome, request};

const METHODS: [&str; 8] = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "PROPFIND"];

#[tokio::test]
async fn every_method_passes_with_its_body_each_time() {
    let pair = Pair::responding(202, &[ORDERS, PASS_THROUGH]).await;
    for method in METHODS.repeat(2) {
        let sent = order_request(method, "/Caf%C3%A9//x?next=%2F&a=1");
        assert_eq!(outcome(&pair.send(sent.clone()).await), (202, ""), "{method}");
        let got = pair.seen().pop().unwrap();
        assert_eq!((got.method(), got.uri(), got.body()), (sent.method(), sent.uri(), sent.body()));
    }
    assert_eq!(pair.seen().len(), 2 * METHODS.len());
}

#[tokio::test]
async fn by_default_only_reads_pass_and_with_routes_only_nothing() {
    for (routes_only, expected) in [("0", &METHODS[..3]), ("1", &[])] {
        let pair = Pair::responding(200, &[ORDERS, ("PUSHONCE_ROUTES_ONLY", routes_only)]).await;
        for method in METHODS {
            let code = if expected.contains(&method) { 200 } else { 404 };
            assert_eq!(pair.send(order_request(method, "/login")).await.status(), code, "{method}");
        }
        assert_eq!(pair.seen().iter().map(|got| got.method().as_str()).collect::<Vec<_>>(), expected);
        pair.await_log("POST /login: no route").await;
        assert_eq!(outcome(&pair.send(order_request("POST", "/orders")).await), (200, "ran"));
    }
}

#[tokio::test]
async fn a_redirect_keeps_its_cookies() {
    let login = async |_| {
        let response =
            Response::builder().status(302).header("location", "/").header("keep-alive", "timeout=5");
        response.header("set-cookie", "a=1").header("set-cookie", "b=2").body(Body::from("moved")).unwrap()
    };
    let pair = Pair::start(&[ORDERS, PASS_THROUGH], login).await;
    let response = pair.send(request("POST", "/login", &[], "user=u")).await;
    let headers = response.headers();
    assert_eq!((response.status().as_u16(), &response.body()[..]), (302, &b"moved"[..]));
    assert_eq!(headers.get_all("set-cookie").iter().collect::<Vec<_>>(), ["a=1", "b=2"]);
    assert!(headers["location"] == "/" && !headers.contains_key("keep-alive"), "{headers:?}");
    assert_eq!(pair.send(request("HEAD", "/login", &[], "")).await.headers()["content-length"], "5");
}

#[tokio::test]
async fn forwarding_headers_are_added_or_extended() {
    let pair = Pair::responding(200, &[ORDERS, PASS_THROUGH, ("PUSHONCE_PUSH_AUTH", "none")]).await;
    let names = ["x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];
    for (path, id, earlier, expected) in [
        ("/login", 1, &[][..], ["127.0.0.1", "shop.test", "http"]),
        ("/orders", 2, &[], ["127.0.0.1", "shop.test", "http"]),
        ("/login", 3, &["192.0.2.1", "www.test", "https"], ["192.0.2.1, 127.0.0.1", "www.test", "https"]),
        ("/orders", 4, &["192.0.2.1", "www.test", "https"], ["192.0.2.1, 127.0.0.1", "www.test", "https"]),
    ] {
        let headers: Vec<_> =
            names.into_iter().zip(earlier.iter().copied()).chain([("host", "shop.test")]).collect();
        let sent = request("POST", path, &headers, &format!(r#"{{"id":{id}}}"#));
        assert_eq!(pair.send(sent).await.status(), 200);
        let got = pair.seen().pop().unwrap();
        assert_eq!((names.map(|name| header(&got, name)), header(&got, "host")), (expected, "shop.test"));
    }
}

#[tokio::test]
async fn a_client_can_not_pose_as_the_guard() {
    let pair = Pair::responding(200, &[ORDERS, PASS_THROUGH]).await;
    let forged = [
        "pushonce-steps",
        "Pushonce-Effect-Id",
        "pushonce_fence",
        "pushonce-new",
        "script_name",
        "x-original-url",
    ];
    let headers: Vec<_> = forged.iter().map(|name| (*name, "forged")).chain([("cookie", "a=1")]).collect();
    for path in ["/login", "/orders"] {
        assert_eq!(pair.send(request("POST", path, &headers, r#"{"id":1}"#)).await.status(), 200);
        let got = pair.seen().pop().unwrap();
        assert!(got.headers().values().all(|value| value != "forged"), "{got:?}");
        assert_eq!(header(&got, "cookie"), "a=1");
    }
}

#[tokio::test]
async fn a_webhook_to_a_mistyped_path_is_logged() {
    let pair = Pair::responding(200, &[ORDERS, PASS_THROUGH]).await;
    let webhook = request("POST", "/ordres", &[("stripe-signature", "t=1")], "{}");
    assert_eq!(pair.send(webhook).await.status(), 200);
    pair.await_log("POST /ordres: this looks like a push or a webhook").await;
}

#[tokio::test]
async fn a_service_that_is_down_returns_502() {
    let mut pair = Pair::responding(200, &[ORDERS, PASS_THROUGH]).await;
    pair.service.close_port().await;
    assert_eq!(pair.send(get("/about")).await.status(), 502);
}
