//! The command lines to record. Each flag is used so that it changes the output.

use std::path::Path;

use functional::fake_pubsub::{Answer, FakePubSub};
use pushonce::inbox::Inbox;
use serde_json::{Value, json};
use sqlx::Sqlite;

use crate::inbox::request_id;
use crate::recording::{Invocation, invoke, read_lines, restore};
use crate::shop::Shop;

/// `[NAME]` is the id of the stored request of that event or dead letter. Entities come before the purge, which deletes
/// them because a restored row expires with its ttl.
const COMMANDS: &str = "\
failures --json --consumer replayable
failures --json --consumer orders
failures --json --consumer orders --scan
failures --json --consumer kept --step mail
failures --json --consumer kept-github --error server --since 2026-12-17T08:00:00Z
failures --json --until 2001-01-01T00:00:00Z
show kept:kept --json --values
show replayable:dead-letter --json
show {given-up} --json
replay --all --consumer replayable --dry-run --json --concurrency 1
replay kept:kept --json
replay kept:kept --json
replay kept:kept-with-a-large-step --json --rate 100 --header x-gateway:1 --id-token t
replay kept:kept-and-crashed --json --from-start
replay {given-up} --json
replay --all --consumer replayable --json --concurrency 1
replay --all --consumer kept-github --json
replay orders:failed --json
failures --json --consumer kept
check --json
check --json --lease 10m
check --json --time-limit 1h
check --json --ttl 1d
check --json --ttl 1d --strict
check --json --retention 2h
check --json --retention 2h --ack-deadline 10s
check --json --min-backoff 600
check --json --max-backoff 60
check --json --max-delivery-attempts 5
show orders:done --json
show orders:done --json --values
show --json --store {store} -- orders:failed
show orders:failed --json --values
show orders:missing --json
list --json --scan --consumer orders --status failing,stuck,dead-lettered,lost,incomplete,running,waiting,stale,done,cancelled,discarded
show fail --json --scan
list --json --scan --status failing,stuck,dead-lettered,lost,incomplete,running,waiting,stale,done,cancelled,discarded
show {processing} --json --scan
list --json --scan --status running,stuck
list --json --scan --status running
list --json --scan --status stuck
list --json --scan --status failing
list --json --scan --status lost
show short-ttl:a --json
list --json --scan --consumer orders --status done
reset orders:done --json
reset orders:failed --json
reset orders:failed --json --drop-steps
reset orders:missing --json
reset long-lease:held --json
reset long-lease:held --json --force
failures --json --consumer versions
show versions:current --entity --json
replay [versions:overtaken:1] --json
replay [versions:overtaken:1] --json --allow-stale
reset versions:current --entity --json
purge --json --limit 1
purge --json
tasks list --json
tasks list --json --limit 1 --store {store}
tasks list --json --state processing
tasks list --json --state completed
tasks list --json --state failed
tasks get {completed} --json
tasks show {processing} --json
tasks get 00000000-0000-4000-8000-000000000000 --json
tasks cancel {completed} --json
tasks cancel {processing} --json
list --status dead-lettered --json
list --status dead-lettered --json --limit 1 --store {store}
list --status dead-lettered --json --scan
show {rejected} --json
show {forwarded} --json
show {forwarded} --data -
redrive --all --subscription orders-push --topic projects/p/topics/t --dry-run --emulator --json
redrive {rejected} --topic projects/p/topics/t --dry-run --emulator --json
redrive {rejected} {rejected} --topic projects/p/topics/t --emulator --json
discard {rejected} --json
discard {forwarded} --json
redrive {forwarded} --topic projects/p/topics/t --emulator --json
list --json --status dead-lettered,failing
list --json --status discarded --scan
tasks list --json --state failed
failures --json --consumer inbox
failures --json --consumer inbox-checked
failures --json --consumer deferred
list --json --consumer inbox
show shared --json
show inbox:shared:2 --json
show recovered --json --scan
show missing --json
show inbox:shared --json --values
show inbox:recovered --json
show inbox:cancelled --json
show inbox:erased --json
show letters:incomplete --json
show trials:sleeping --json --values
show [inbox:shared:2] --json
show [fields:filtered:1] --json --request
show [letters:rejected:2] --data -
replay [inbox:shared:2] --json
replay [inbox:shared:1] --json
replay fields:filtered --json --set-query email=grace --set-header authorization:t --path /v1/fields
replay [letters:rejected:2] --json
failures --json --consumer letters
replay [letters:rejected:1] --json
replay --all --consumer letters --json
replay letters:incomplete --json
replay letters:discarded --json
replay [inbox-checked:failing:1] --json
replay [inbox-checked:failing:2] --json
replay [inbox-checked:taken:2] --json
discard [inbox-checked:failing:2] [inbox:to-erase:1] --json
failures --json --consumer inbox-checked
list --status waiting --json
list --status waiting --json --consumer trials --limit 1
replay trials:to-wake --json
replay trials:to-wake --json --now
replay deferred:unrun --json --now
replay deferred:backoff --json
replay retries:later --json --now
cancel trials:to-cancel --json
list --status waiting --json
cancel inbox:to-cancel --json
cancel inbox:cancelled --json
cancel inbox:missing --json --force
erase inbox:to-erase inbox:recovered --json
erase inbox:to-forget --forget --json
show inbox:to-forget --json
reset inbox:to-skip --skip-step charge --json
replay inbox:to-skip --json
reset inbox:to-repeat --step charge --json
reset inbox:to-repeat --drop-steps --json
replay inbox:to-repeat --json
failures --json --consumer inbox
list --json --consumer approvals
list --json --consumer bookings --status stale,waiting,stuck
list --json --consumer inbox --status dead-lettered --limit 1
show approvals:taken --json --values
show approvals:signalled --json
show bookings:moved --json --entity
show [inbox:two-paths:2] --json --request
show two-paths --json
show approvals:missing --json
signal approvals:to-signal paid 7 --json
signal approvals:signalled paid --json
signal approvals:expired paid --json
replay approvals:to-signal --json
replay approvals:taken --json
replay [inbox:two-paths:2] --json
discard [inbox:two-paths:2] --json --dry-run
discard [inbox:two-paths:2] --json
cancel approvals:waiting --json --dry-run
cancel approvals:waiting --json
cancel unknown:1 --json --force
reset approvals:expired --json --drop-steps
erase approvals:signalled --json
redrive {rejected} --topic projects/p/topics/t --dry-run --emulator --json
failures --json --consumer audited
list --json --findings
show audited:renamed --json
show audited:story --json
show daily:2001-01-02 --json
dismiss audited:to-dismiss --json --dry-run
dismiss audited:to-dismiss --json
dismiss --all --consumer audited --step charge --json
list --json --findings
replay audited:to-rename --json --prefer-newest
list --json --consumer reviews
signal reviews:to-signal paid 7 --json --force
signal reviews:escalated paid 8 --json
replay reviews:to-signal --json
replay reviews:escalated --json
failures --json --consumer linked
show linked:received --json
redrive --all --subscription linked-push --topic projects/p1/topics/linked --dry-run --emulator --json
failures --json --consumer distinct
list --json --consumer distinct
show distinct:done --json
show distinct:correcting --json
show [distinct:failing:2] --json
show distinct:unseen --json
replay --all --consumer distinct --dry-run --json --concurrency 1
replay [distinct:done:2] --json
replay [distinct:done:2] --json --from-start
replay [distinct:failing:2] --json
replay distinct:failing --json --prefer-newest
replay [distinct:rejected:2] --json
replay [distinct:correcting:2] --json
replay [distinct:restarting:2] --json
replay [two-routes] --json
replay [two-routes] --json --from-start
list --json --consumer distinct
failures --json --consumer unstored
show fanned:both --json
list --json --consumer fanned
replay --all --consumer fanned --json --concurrency 1
erase fanned:both --json
failures --json --consumer deployed
show deployed:held --json
replay deployed:held --json
failures --json
show [letter-done] --json
show [letter-retried] --json
show [letter-twice-1] --json
redrive --all --subscription forwarded-push --topic projects/p1/topics/linked --dry-run --emulator --json
redrive --all --subscription crowded-push --topic projects/p1/topics/linked --emulator --json
replay [letter-crashed] --json --path /forwarded
replay [letter-unseen] --json --path /forwarded
replay [letter-duplicate] --json --path /distinct
replay [letter-unchecked] --json --path /forwarded
replay [letter-done] --json --path /forwarded
replay [letter-done] --json --path /forwarded --from-start
replay [letter-twice-1] --json --path /forwarded
replay [letter-twice-2] --json --path /forwarded
replay [letter-taken-2] --json --path /forwarded
replay [letter-taken-1] --json
replay [letter-retried] --json
replay [letter-retried] --json --from-start
replay [letter-old] --json --path /forwarded
replay [letter-old] --json --path /forwarded --from-start
replay [letter-brief] --json --path /short-ttl
replay [letter-of-sibling] --json --path /pubsub
replay [letter-crowded] --json --path /forwarded
replay [letter-unmarked] --json --path /forwarded
discard [letter-unmarked] --json
list --json --status dead-lettered
purge --json --limit 1";

pub(crate) async fn record(folder: &Path) -> Vec<Invocation> {
    let (db, pubsub) = (restore::<Sqlite>(folder).await, FakePubSub::start([Answer::Id("1")]).await);
    let (shop, mut commands) = (Shop::start(db.store()).await, COMMANDS.to_owned());
    let tasks = invoke("tasks list --json", &db.url, &pubsub, &shop).await.stdout;
    for state in ["processing", "completed"] {
        let task = tasks.iter().find(|task| task["state"] == state).unwrap();
        commands = commands.replace(&format!("{{{state}}}"), task["task_id"].as_str().unwrap());
    }
    let failures = Inbox::new(&shop.store).failures().await.unwrap().found;
    let letters: Vec<_> = failures.into_iter().filter_map(|failure| Some(json!(failure.request?))).collect();
    for (placeholder, field, value) in [
        ("{rejected}", "consumer", "worker"),
        ("{given-up}", "source", "failures"),
        ("{forwarded}", "subscription", "projects/kestrel-orders-demo/subscriptions/orders-push"),
    ] {
        let is_wanted = |letter: &&Value| letter[field] == value;
        commands =
            commands.replace(placeholder, letters.iter().find(is_wanted).unwrap()["id"].as_str().unwrap());
    }
    for name in COMMANDS.split(['[', ']']).skip(1).step_by(2) {
        commands = commands.replace(&format!("[{name}]"), &request_id(&shop, name).await);
    }
    run_all(folder, commands.lines()).await
}

/// Runs the commands that were recorded for the rows of an earlier release.
pub(crate) async fn record_again(folder: &Path) -> Vec<Invocation> {
    let recorded = read_lines::<Invocation>(&folder.join("commands.jsonl"));
    run_all(folder, recorded.iter().map(|invocation| &*invocation.arguments)).await
}

async fn run_all(folder: &Path, commands: impl Iterator<Item = &str>) -> Vec<Invocation> {
    let (db, pubsub) = (restore::<Sqlite>(folder).await, FakePubSub::start([Answer::Id("1")]).await);
    let (shop, mut recorded) = (Shop::start(db.store()).await, Vec::new());
    for arguments in commands {
        let invocation = invoke(arguments, &db.url, &pubsub, &shop).await;
        assert_ne!(invocation.code, 2, "{arguments}");
        recorded.push(invocation);
    }
    recorded
}
