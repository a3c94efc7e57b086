//! Repeats an operator's call after a transient error. A lease has retries of its own, within its deadlines.

use std::time::Duration;

const MAX_TRIES: u32 = 4;
const DELAY: Duration = Duration::from_millis(200);

/// Returns the first result that is no transient error, or else the last one.
pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    is_transient: impl Fn(&E) -> bool,
    call: impl Fn() -> F,
) -> Result<T, E> {
    for tries in 1..MAX_TRIES {
        match call().await {
            Err(error) if is_transient(&error) => {}
            result => return result,
        }
        tokio::time::sleep(DELAY * tries).await;
    }
    call().await
}
