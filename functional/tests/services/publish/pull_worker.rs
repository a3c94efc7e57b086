//! Tests the example `pull_worker` as a process with the real emulator.

use std::path::Path;

use functional::process::{Process, plain};
use functional::temp_dir::TempDir;
use functional::wait::DEADLINE;

use crate::publish::pubsub::{Message, PubSub};
use crate::publish::report;
use functional::programs::program;

/// A topic with a subscription, and a folder for the files of the workers.
struct Site {
    pubsub: PubSub,
    folder: TempDir,
}

impl Site {
    async fn new(test: &str) -> Self {
        let pubsub = PubSub::from_env(test).await;
        pubsub.topic("orders").await;
        for subscription in ["charges", "again"] {
            pubsub.pull_from(subscription, "orders").await;
        }
        Self { pubsub, folder: TempDir::new(test) }
    }

    async fn publish(&self, message: Message) -> String {
        self.pubsub.publish("orders", message).await
    }

    fn worker(&self, subscription: &str, ledger: &Path) -> Worker {
        let mut command = plain(&program("pull_worker"));
        command.env("SUBSCRIPTION", self.pubsub.resource("subscriptions", subscription));
        command.env("PUSHONCE_STORE", self.folder.sqlite_url()).env("LEDGER", ledger);
        Worker { process: Process::start("the worker", command), lines_read: 0 }
    }

    /// Sends a last order, PO-9, ends the worker, and returns its log. A nacked message would return, and be logged,
    /// before this order. It can't be checked after the end: the emulator keeps sending messages to the closed stream,
    /// where they wait for a minute.
    async fn left_nothing(&self, mut worker: Worker) -> String {
        self.publish(order("PO-9")).await;
        worker.says(" charged id=", 1).await;
        worker.process.term();
        worker.ends().await
    }
}

struct Worker {
    process: Process,
    lines_read: usize,
}

impl Worker {
    /// Waits until the worker has logged a text this many times since the last wait.
    async fn says(&mut self, what: &str, times: usize) {
        let find = |log: &str| {
            let unread = log.lines().enumerate().skip(self.lines_read);
            unread.filter(|(_, line)| line.contains(what)).nth(times - 1).map(|(index, _)| index + 1)
        };
        self.lines_read = self.process.search_log(DEADLINE, what, find).await;
    }

    /// Waits for the worker's end and returns its log.
    async fn ends(mut self) -> String {
        self.says("stopped", 1).await;
        let (status, log) = (self.process.ended(DEADLINE).await, self.process.log());
        assert!(status.success() && log.contains("acks_sent=true"), "{status}");
        log
    }
}

fn order(number: &str) -> Message {
    Message::new(number).attribute("po_id", number)
}

fn said(log: &str, what: &str) -> usize {
    log.lines().filter(|line| line.contains(what)).count()
}

/// The charged orders, sorted.
fn charged(ledger: &Path) -> Vec<String> {
    let lines = std::fs::read_to_string(ledger).unwrap();
    let mut orders: Vec<_> = lines.lines().map(|line| line.split(' ').next().unwrap().to_owned()).collect();
    orders.sort();
    orders
}

#[tokio::test]
async fn two_copies_of_an_order_are_charged_once() {
    let site = Site::new("pull-twice").await;
    let ledger = site.folder.path().join("charges.log");
    let mut worker = site.worker("charges", &ledger);
    site.publish(order("PO-1")).await;
    site.publish(order("PO-1")).await;
    // A message without an order number has its id as key.
    site.publish(Message::new("note")).await;
    site.publish(Message::new("note")).await;
    worker.says(" id=", 4).await;
    let log = site.left_nothing(worker).await;
    assert_eq!(charged(&ledger), ["PO-1", "PO-9", "note", "note"]);
    assert_eq!([said(&log, "acked without a charge"), said(&log, "delivered again")], [1, 0], "{log}");

    // A worker on another subscription gets all messages again, and knows the charges of the first worker.
    let mut worker = site.worker("again", &ledger);
    worker.says("acked without a charge", 5).await;
    worker.process.term();
    worker.ends().await;
    report::test("pubsub-emulator", "two_copies_of_an_order_are_charged_once");
}

#[tokio::test]
async fn a_failed_message_is_delivered_again_until_it_succeeds() {
    let site = Site::new("pull-failed").await;
    let folder = site.folder.path().join("not there yet");
    let ledger = folder.join("charges.log");
    let mut worker = site.worker("charges", &ledger);
    site.publish(order("PO-2")).await;
    worker.says("to be delivered again", 2).await;
    std::fs::create_dir(&folder).unwrap();
    worker.says(" charged id=", 1).await;
    let log = site.left_nothing(worker).await;
    assert_eq!(charged(&ledger), ["PO-2", "PO-9"]);
    assert_eq!([said(&log, " charged id="), said(&log, "acked without a charge")], [2, 0], "{log}");
    report::test("pubsub-emulator", "a_failed_message_is_delivered_again_until_it_succeeds");
}

/// The work hangs while it opens a pipe, until the test reads from it.
#[tokio::test]
async fn at_sigterm_running_work_ends_and_is_acked() {
    let site = Site::new("pull-term").await;
    let pipe = site.folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut worker = site.worker("charges", &pipe);
    site.publish(order("PO-3")).await;
    worker.says("charging", 1).await;
    worker.process.term();
    worker.says("stopping", 1).await;
    let opened = pipe.clone();
    let read = tokio::task::spawn_blocking(move || charged(&opened));
    worker.says(" charged id=", 1).await;
    worker.ends().await;
    assert_eq!(read.await.unwrap(), ["PO-3"]);
    report::test("pubsub-emulator", "at_sigterm_running_work_ends_and_is_acked");
}
