//! Polls for a state that sends no notification.

use std::time::Duration;

/// Ends a wait that hangs. It is far above the slowest machine's need, and below the test runner's timeout, so that the
/// test can still say what it was waiting for.
pub const DEADLINE: Duration = Duration::from_mins(3);

/// Calls `probe`, with a pause between calls, until it returns a value. Returns `None` after the limit.
pub async fn poll<T>(
    limit: Duration,
    pause: Duration,
    mut probe: impl AsyncFnMut() -> Option<T>,
) -> Option<T> {
    let found = async {
        loop {
            match probe().await {
                Some(found) => return found,
                None => tokio::time::sleep(pause).await,
            }
        }
    };
    tokio::time::timeout(limit, found).await.ok()
}

/// Polls a condition. Returns `false` if it is still not met after the limit.
#[must_use]
pub async fn until(limit: Duration, pause: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    poll(limit, pause, async || condition().await.then_some(())).await.is_some()
}
