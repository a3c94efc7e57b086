//! Under `keys_per_route`, one layer around a router keeps its routes apart.

use axum::Router;
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::IdempotentLayer;
use pushonce::key::IntoKey as _;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{ManualTimer, Push};
use tower_layer::Layer as _;

use super::Shop;
use super::topics::{TOPIC, forwarded, last_push, order, receive};
use crate::fixture::{Runs, World, http, send};

type Options = fn(IdempotentLayer) -> IdempotentLayer;

const PATHS: [&str; 2] = ["/bill", "/mail"];

#[tokio::test]
async fn each_route_runs_each_message_once() {
    let kinds: [Options; 6] = [
        |layer| layer,
        |layer| layer.key("/id"),
        |layer| layer.max_failures(5),
        |layer| layer.key("/id").keep_requests(),
        |layer| layer.key("/id").deferred(),
        |layer| layer.serialize("/id").newest("/v"),
    ];
    for (kind, options) in kinds.into_iter().enumerate() {
        let (world, runs) = (World::new(), <[Runs; 2]>::default());
        let routes = PATHS
            .iter()
            .zip(&runs)
            .fold(Router::new(), |all, (path, runs)| all.route(path, runs.answering(&[200])));
        let app = routes.route_layer(options(world.layer().keys_per_route()));
        let timer = ManualTimer::new(&app);
        // The second route gets an older version, which is stale only if the routes share their entities.
        for (path, version) in [("/bill", 2), ("/mail", 1), ("/bill", 2), ("/mail", 1)] {
            let push = Push::json(&serde_json::json!({ "id": "po-1", "v": version })).id("m").path(path);
            assert!(push.send(&app).await.acked());
            timer.skip().await;
        }
        assert_eq!((runs.each_ref().map(Runs::count), world.listed().await), ([1, 1], 0), "{kind}");
    }
}

#[tokio::test]
async fn the_path_is_the_first_part_of_the_key() {
    let world = World::new();
    let layer = world.layer().keys_per_route().key(pushonce::key::json_pointer("/id").and("/id".into()));
    let routes =
        Router::new().nest("/hooks", Router::new().route("/bill", Runs::default().answering(&[200])));
    // The key is the same inside the router and around it.
    let inside = order().path("/hooks/bill").send(&routes.clone().layer(layer.clone())).await;
    let around = order().path("/hooks/bill").send(&layer.layer(routes)).await;
    assert_eq!((inside.status.as_u16(), around.status.as_u16()), (200, 204));
    let text = pushonce_core::key::join(&["/hooks/bill", "po-1", "po-1"].map(str::to_owned));
    assert!(world.record(("orders", text).into_key().unwrap()).await.is_some());
}

#[tokio::test]
async fn a_redrive_resumes_one_route_and_repeats_no_other() {
    for has_failed in [false, true] {
        let (world, shops, topic) = (World::new(), <[Shop; 2]>::default(), FakeTopic::new());
        let routes =
            PATHS.iter().zip(&shops).fold(Router::new(), |all, (path, shop)| all.route(path, shop.route()));
        let app = routes.route_layer(world.layer().keys_per_route());
        if !has_failed {
            shops[1].fix();
        }
        order().path("/bill").attempt(5).send(&app).await;
        order().path("/mail").send(&app).await;
        let id = receive(&world, forwarded("d-1")).await;
        world.inbox().redrive(id).to(&topic.publisher(), TOPIC).await.unwrap();
        for (path, shop) in PATHS.iter().zip(&shops).rev() {
            shop.fix();
            assert!(last_push(&topic).id("copy").path(*path).send(&app).await.acked());
        }
        let runs = shops.each_ref().map(|shop| (shop.charges.count(), shop.runs()));
        assert_eq!((runs, world.listed().await), ([(1, 2), (1, 1 + usize::from(has_failed))], 0));
    }
}

#[tokio::test]
async fn a_kept_request_resumes_after_the_option_is_added() {
    let (world, shop) = (World::new(), Shop::default());
    let app = |layer| Router::new().route("/bill", shop.route()).route_layer(layer);
    order().path("/bill").send(&app(world.layer().keep_requests())).await;
    shop.fix();
    let status =
        order().path("/bill").send(&app(world.layer().keep_requests().keys_per_route())).await.status;
    assert_eq!((status.as_u16(), shop.charges.count(), world.listed().await), (200, 1, 0));
}

#[tokio::test]
async fn it_conflicts_with_a_shared_consumer() {
    let error = World::new().layer().keys_per_route().shared_consumer().check().unwrap_err();
    assert!(error.to_string().contains("remove one"), "{error}");
}

#[tokio::test]
async fn the_remedy_runs_only_the_skipped_route() {
    let kinds: [Options; 3] = [
        |layer| layer.key("/id"),
        |layer| layer.key("/id").max_failures(5),
        |layer| layer.key("/id").keep_requests(),
    ];
    for (kind, options) in kinds.into_iter().enumerate() {
        let (world, shops) = (World::new(), <[Shop; 2]>::default());
        let routes =
            PATHS.iter().zip(&shops).fold(Router::new(), |all, (path, shop)| all.route(path, shop.route()));
        shops.iter().for_each(Shop::fix);
        for path in PATHS {
            let push = order().path(path).subscription(format!("projects/p/subscriptions{path}"));
            assert!(push.send(&routes.clone().route_layer(options(world.layer()))).await.acked());
        }
        assert!(world.failure().await.detail.contains("`pushonce replay --from-start ID`"));
        let fixed = routes.route_layer(options(world.layer()).keys_per_route().allow_replay());
        let replay = http("POST /mail", &[(GRANT_HEADER, &world.grant(true).await)], "");
        assert_eq!(send(&fixed, replay).await.status, 200, "{kind}");
        assert_eq!(
            (shops.each_ref().map(|shop| shop.charges.count()), world.listed().await),
            ([1, 1], 0),
            "{kind}"
        );
    }
}
