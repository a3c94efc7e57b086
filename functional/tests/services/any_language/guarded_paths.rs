//! Path patterns, and the other methods and spellings of a guarded path.

use super::{ORDERS, PASS_THROUGH, Pair, get, header, order_request, outcome, request};

async fn start(options: &str) -> Pair {
    let routes = format!("[[route]]\nconsumer = 'orders'\n{options}");
    Pair::responding(200, &[("PUSHONCE_ROUTES", &routes), PASS_THROUGH]).await
}

#[tokio::test]
async fn a_path_parameter_keeps_tenants_apart() {
    let pair = start("path = '/hooks/{tenant}'\nkey = ['path:tenant', '/id']").await;
    for (path, expected) in [
        ("/hooks/acme", "ran"),
        ("/hooks/acme/", "duplicate"),
        ("/hooks/%61cme", "duplicate"),
        ("/hooks/globex", "ran"),
        ("/hooks/acme/settings", ""),
    ] {
        assert_eq!(outcome(&pair.send(order_request("POST", path)).await).1, expected, "{path}");
    }
    assert_eq!(pair.seen().len(), 3);
}

#[tokio::test]
async fn a_parameter_outside_the_key_is_a_warning() {
    let pair = start("path = '/files/{*rest}'\nkey = '/id'").await;
    pair.await_log("requests that differ only in {rest} are duplicates").await;
    assert_eq!(outcome(&pair.send(order_request("POST", "/files/a/b")).await), (200, "ran"));
    assert_eq!(outcome(&pair.send(order_request("POST", "/files/c")).await), (204, "duplicate"));
}

#[tokio::test]
async fn no_other_method_or_spelling_reaches_the_service() {
    let spellings =
        ["/Orders", "/%6frders", "//orders", "/orders//", "/./orders", "/x/%2e%2e/orders", "/orders;a"];
    for variables in [&[ORDERS][..], &[ORDERS, PASS_THROUGH], &[ORDERS, ("PUSHONCE_ROUTES_ONLY", "1")]] {
        let pair = Pair::responding(200, variables).await;
        for method in ["GET", "HEAD", "OPTIONS", "PUT", "PATCH", "DELETE", "TRACE", "post", "POST"] {
            let exact =
                ["/orders", "/orders/", "http://shop.test/orders"].into_iter().filter(|_| method != "POST");
            for path in exact.chain(spellings) {
                let code = pair.send(order_request(method, path)).await.status().as_u16();
                assert!(matches!(code, 404 | 405), "{method} {path}: {code}");
            }
        }
        assert_eq!(pair.send(request("GET", "/", &[("host", "shop.test/orders?")], "")).await.status(), 400);
        assert!(pair.seen().is_empty(), "{:?}", pair.seen());
    }
}

#[tokio::test]
async fn allowed_methods_pass_and_guarded_ones_run_once() {
    let pair =
        start("path = '/orders'\nkey = '/id'\nallow-methods = ['get', 'DELETE']\nguard-methods = 'PUT'")
            .await;
    for (method, has_body) in [("GET", false), ("HEAD", false), ("DELETE", true)] {
        assert_eq!(outcome(&pair.send(order_request(method, "/orders?challenge=7")).await), (200, ""));
        let got = pair.seen().pop().unwrap();
        assert_eq!((got.method().as_str(), got.uri().query()), (method, Some("challenge=7")));
        assert_eq!((!got.body().is_empty(), header(&got, "pushonce-steps")), (has_body, ""));
    }
    assert_eq!(outcome(&pair.send(order_request("PUT", "/orders")).await), (200, "ran"));
    assert_eq!(outcome(&pair.send(order_request("PUT", "/orders")).await), (204, "duplicate"));
    let rejection = pair.send(order_request("PATCH", "/orders")).await;
    assert_eq!(rejection.status(), 405);
    assert_eq!(rejection.headers()["allow"], "POST,PUT,GET,DELETE,HEAD");
}

#[tokio::test]
async fn an_allowed_method_can_not_pose_as_another() {
    let pair = start("path = '/orders'\nallow-methods = 'GET'").await;
    for sent in
        [get("/orders?_method=POST"), request("GET", "/orders", &[("x-http-method-override", "POST")], "")]
    {
        assert_eq!(pair.send(sent).await.status(), 405);
    }
    assert!(pair.seen().is_empty());
}

#[tokio::test]
async fn a_wildcard_guards_a_rest_api() {
    let pair =
        start("path = '/v1/{*rest}'\nsender = 'idempotency-key'\nallow-methods = ['GET', 'PUT', 'DELETE']")
            .await;
    for (method, path, expected) in [
        ("POST", "/v1/customers/cus_1", "ran"),
        ("POST", "/v1/customers/cus_1", "duplicate"),
        ("POST", "/v1/customers/cus_2", "ran"),
        ("PATCH", "/v1/customers/cus_3", "ran"),
        ("PUT", "/v1/customers/cus_1", ""),
        ("DELETE", "/v1/customers/cus_1", ""),
    ] {
        let response = pair.send(request(method, path, &[("idempotency-key", "k")], "{}")).await;
        assert_eq!(outcome(&response), (200, expected), "{method} {path}");
    }
}
