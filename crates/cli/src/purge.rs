//! `pushonce purge`.

use clap::Args;
use pushonce::inbox::Inbox;
use serde_json::json;

use crate::output::render;
use crate::progress;
use crate::rows::Limit;
use crate::store::{StoreArgs, retry};
use crate::{BoxError, Output};

/// How many records one call deletes. The progress moves after each call.
const BATCH: usize = 1000;

/// Deletes all expired records
///
/// This only saves space, because an expired key is free anyway. On Datastore and Firestore use a TTL policy instead,
/// because a purge reads every record and each read is billed. Buckets can't be purged, so use a lifecycle rule.
#[derive(Args)]
pub(crate) struct Purge {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    limit: Limit,
}

impl Purge {
    pub(crate) async fn run(&self) -> Result<Output, BoxError> {
        let Self { store: args, limit } = self;
        let store = args.open()?;
        let inbox = Inbox::new(&store);
        inbox.tidy(&inbox.failures().await?).await;
        let limit = limit.get();
        let mut purged = 0;
        let progress = progress::start(None, "deleted");
        while purged < limit {
            let left = limit - purged;
            let deleted = if args.bills_reads() {
                // One call, because each begins at the first record again. It has no time limit.
                store.purge_expired(left).await?
            } else {
                retry(async || store.purge_expired(left.min(BATCH)).await).await?
            };
            purged += deleted;
            progress.inc(deleted as u64);
            if deleted == 0 || args.bills_reads() {
                break;
            }
        }
        drop(progress);
        render(args.json, &json!({ "purged": purged }), || format!("Deleted: {purged}.\n"), false)
    }
}
