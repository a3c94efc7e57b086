//! Tenants.

use axum::Router;
use http::Method;
use pushonce_submit::{Denied, NewTask, routes};

use super::fixture::{Answer, World, request, send};

const BODY: &str = r#"{"task_type":"charge","input":1}"#;

/// Routes whose tenant is in the header `customer`. A missing one is 401, and an unknown one is 403.
fn app(world: &World) -> Router {
    let routes = routes(world.submitter.clone()).tenant(|request| {
        match request.headers.get("customer").map(|customer| customer.to_str().unwrap()) {
            None => Err(Denied::Unauthenticated),
            Some("stranger") => Err(Denied::Forbidden),
            Some("operator") => Ok(None),
            Some(customer) => Ok(Some(customer.to_owned())),
        }
    });
    routes.router()
}

async fn ask(app: &Router, method: Method, path: &str, customer: &str) -> Answer {
    let headers = [("customer", customer), ("idempotency-key", "k")];
    send(app, request(method, path, &headers, BODY)).await
}

#[tokio::test]
async fn two_tenants_with_one_key_have_two_tasks() {
    for path in ["/tasks/charge", "/queues/q/tasks"] {
        let world = World::new();
        let app = app(&world);
        let mut scopes = Vec::new();
        for customer in ["ada", "bob", "ada@type", "operator"] {
            let first = ask(&app, Method::POST, path, customer).await;
            assert_eq!(first.status, 202, "{customer}: {}", first.text);
            let again = ask(&app, Method::POST, path, customer).await;
            assert_eq!((again.status, again.id()), (409, first.id()), "{customer}");
            let tenant = if customer == "operator" { "" } else { customer };
            assert_eq!(first.text("tenant"), tenant);
            scopes.push(first.text("scope").to_owned());
        }
        let all = scopes.len();
        scopes.sort();
        scopes.dedup();
        assert_eq!(scopes.len(), all, "{scopes:?}");
    }
}

#[tokio::test]
async fn another_tenants_task_is_404() {
    let world = World::new();
    let app = app(&world);
    let first = ask(&app, Method::POST, "/tasks/charge", "ada").await;
    let (path, cancel) =
        (first.header("location").to_owned(), format!("{}/cancel", first.header("location")));
    for other in ["bob", "operator", "Ada", "ad"] {
        let shown = ask(&app, Method::GET, &path, other).await;
        let cancelled = ask(&app, Method::POST, &cancel, other).await;
        let unknown = ask(&app, Method::GET, "/tasks/0190f5b2-0000-7000-8000-000000000000", other).await;
        // The answer is the same as for an unknown id.
        for answer in [&shown, &cancelled] {
            assert_eq!((answer.status, &answer.text), (404, &unknown.text), "{other}");
        }
    }
    let shown = ask(&app, Method::GET, &path, "ada").await;
    assert_eq!((shown.status, shown.text("state")), (200, "processing"));
    assert_eq!(ask(&app, Method::POST, &cancel, "ada").await.status, 200);
    // Routes without tenants see every task.
    assert_eq!(world.get(&path).await.text("tenant"), "ada");
    let without_tenant = ask(&app, Method::POST, "/tasks/charge", "operator").await;
    assert_eq!(ask(&app, Method::GET, without_tenant.header("location"), "ada").await.status, 404);
    assert_eq!(ask(&app, Method::GET, without_tenant.header("location"), "operator").await.status, 200);
}

/// The caller is checked before the rest of the request.
#[tokio::test]
async fn an_unknown_caller_is_401_and_a_forbidden_one_403() {
    let world = World::new();
    let app = app(&world);
    let id = ask(&app, Method::POST, "/tasks/charge", "ada").await.id();
    let trips = world.chaos.trips();
    for (method, path) in [
        (Method::POST, "/tasks/charge".to_owned()),
        (Method::POST, "/queues/q/tasks".to_owned()),
        (Method::GET, format!("/tasks/{id}")),
        (Method::POST, format!("/tasks/{id}/cancel")),
        (Method::POST, "/tasks/%FF".to_owned()),
    ] {
        let bad = [("idempotency-key", "a,b"), ("content-encoding", "gzip")];
        let unknown = send(&app, request(method.clone(), &path, &bad, "no JSON")).await;
        assert_eq!(unknown.status_and_code(), (401, "UNAUTHENTICATED"), "{path}");
        assert_eq!(unknown.header("www-authenticate"), "Bearer");
        let forbidden = ask(&app, method, &path, "stranger").await;
        assert_eq!(forbidden.status_and_code(), (403, "FORBIDDEN"), "{path}");
        assert_eq!(forbidden.header("www-authenticate"), "");
    }
    assert_eq!(world.chaos.trips(), trips);
}

#[tokio::test]
async fn a_task_that_is_not_allowed_is_403_and_not_recorded() {
    let world = World::new();
    let allows =
        |task: NewTask<'_>| (task.tenant, task.queue, task.task_type) == (Some("ada"), Some("q"), "charge");
    let routes = routes(world.submitter.clone()).tenant(|_| Ok(Some("ada".to_owned()))).allow(allows);
    let app = routes.router();
    for (path, body) in [
        ("/tasks/charge", BODY),
        ("/tasks/%63harge/", BODY),
        ("/queues/other/tasks", BODY),
        ("/queues/q/tasks", r#"{"task_type":"refund","input":1}"#),
    ] {
        let refused = send(&app, request(Method::POST, path, &[], body)).await;
        assert_eq!(refused.status_and_code(), (403, "FORBIDDEN"), "{path}");
    }
    world.untouched();
    assert_eq!(send(&app, request(Method::POST, "/queues/%71/tasks", &[], BODY)).await.status, 202);
}

#[tokio::test]
async fn an_invalid_tenant_is_400() {
    let world = World::new();
    for customer in ["", " "] {
        let answer = ask(&app(&world), Method::POST, "/tasks/charge", customer).await;
        assert_eq!(answer.status_and_code(), (400, "INVALID_SUBMISSION"), "{}", answer.text);
    }
    world.untouched();
}

#[tokio::test]
#[should_panic(expected = "`.without_tenants()`")]
async fn the_routes_need_a_tenant_or_the_word_that_there_is_none() {
    let _ = routes(World::new().submitter).router::<()>();
}
