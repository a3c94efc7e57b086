//! The errors of the verbs, and errors in the work.

use std::error::Error;

use pushonce::error::{Misuse, Panicked, Shutdown};
use pushonce::guard::{RunError, Skip};
use pushonce::key::InvalidKey;
use pushonce::lock;
use pushonce::store::{BoxError, StoreError};
use pushonce_testing::chaos::{Fault, On};

use crate::execution::fixture::{begin, find};
use crate::fixture::{SECOND, World};

/// Wraps an error, as `anyhow` does with a context.
#[derive(Debug, thiserror::Error)]
#[error("while charging")]
struct Context(#[source] BoxError);

fn boxed(error: RunError) -> BoxError {
    Box::new(Context(error.into()))
}

fn assert_portable<T: Error + Send + Sync + 'static>() {}

#[test]
fn every_error_is_send_sync_and_static() {
    assert_portable::<RunError>();
    assert_portable::<Skip>();
    assert_portable::<Misuse>();
    assert_portable::<Shutdown>();
    assert_portable::<StoreError>();
    assert_portable::<InvalidKey>();
    assert_portable::<pushonce::error::InvalidSetting>();
}

#[tokio::test(start_paused = true)]
async fn every_variant_has_its_own_type_as_its_source() {
    let world = World::paused();
    world.lock("done").run(async { Ok(()) }).await.unwrap();
    let error = boxed(world.lock("done").run(async { Ok(()) }).await.unwrap_err());
    assert!(matches!(find::<Skip>(&*error), Some(Skip::Duplicate { .. })), "{error:?}");
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<Skip>());

    let work = std::future::pending::<Result<(), _>>();
    let holder = begin(world.lock("held").run(work)).await;
    let error = boxed(world.lock("held").run(async { Ok(()) }).await.unwrap_err());
    assert!(matches!(find::<Skip>(&*error), Some(Skip::InProgress { .. })), "{error:?}");
    holder.abort();

    let error = boxed(world.mutex("done").run(async { Ok(()) }).await.unwrap_err());
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<Misuse>());

    let error = boxed(world.lock(" ").run(async { Ok(()) }).await.unwrap_err());
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<InvalidKey>());

    let io = async { Ok(std::fs::read("/no/such/file")?) };
    let error = boxed(world.lock("io").run(io).await.unwrap_err());
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<std::io::Error>());

    let error = boxed(world.lock("panic").run::<(), _>(async { panic!("no") }).await.unwrap_err());
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<Panicked>());

    world.chaos.always(On::Any, Fault::Fail);
    let error = boxed(world.lock("down").run(async { Ok(()) }).await.unwrap_err());
    assert!(find::<RunError>(&*error).unwrap().source().unwrap().is::<StoreError>());
    assert!(RunError::Shutdown(Shutdown { began: true }).source().unwrap().is::<Shutdown>());
}

#[tokio::test(start_paused = true)]
async fn a_final_store_error_is_returned_at_once() {
    let (world, began) = (World::paused(), tokio::time::Instant::now());
    world.chaos.always(On::Any, Fault::Refuse);
    let refused = world.lock("k").run(async { Ok(()) }).await;
    assert!(matches!(&refused, Err(RunError::Store(StoreError::Refused { .. }))), "{refused:?}");
    assert!(began.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn the_question_mark_accepts_any_error() {
    fn text() -> Result<u8, String> {
        Err("a text".to_owned())
    }
    fn portable() -> Result<u8, BoxError> {
        Ok(1)
    }
    async fn of_its_own_type() -> Result<u8, std::num::ParseIntError> {
        "7".parse()
    }
    let world = World::paused();
    let failed = world.lock("text").run(async { Ok(text()?) }).await.unwrap_err();
    assert_eq!(failed.source().unwrap().to_string(), "a text");
    let value = world.lock("number").run(async { Ok("1".parse::<u8>()? + portable()?) }).await.unwrap();
    assert_eq!(value, 2);
    assert_eq!(world.lock("wrapped").run(async { Ok(of_its_own_type().await?) }).await.unwrap(), 7);
    // The error of an inner verb is an error of the outer work.
    let store = world.store.clone();
    let nested =
        world.lock("outer").run(async move { Ok(lock("number", &store).run(async { Ok(()) }).await?) });
    assert!(matches!(find::<Skip>(&nested.await.unwrap_err()), Some(Skip::Duplicate { .. })));
}

#[test]
fn debug_shows_key_and_settings_of_a_verb() {
    let shown = format!("{:?}", World::paused().lock(("orders", "po-1")).lease(77 * SECOND));
    assert!(shown.contains("po-1") && shown.contains("77s") && !shown.contains("Memory"), "{shown}");
}
