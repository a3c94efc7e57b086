//! Causes one fault in a real process from outside, in the same way for every subject.

use std::time::Duration;

use bytes::Bytes;
use functional::wait::DEADLINE;
use http::{Request, Response};
use pushonce_testing::Push;
use tokio::task::JoinHandle;

use crate::recover::client::{self, BoxError};
use crate::recover::faults::Fault;
use crate::recover::proxy::Proxy;
use crate::recover::schema::{Schema, Standing};
use crate::recover::subject::{Service, Subject};
use crate::recover::supplier::Supplier;
use crate::recover::verdict::Seen;

const MESSAGE: &str = "m-1";
/// How long pushonce waits for a held key before it refuses a copy.
const WAIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(200);
/// An effect that hasn't come after this time counts as missing.
const QUIET: Duration = Duration::from_secs(2);

/// A request in flight. It goes on if dropped; `abort` hangs up.
type InFlight = JoinHandle<Result<Response<Bytes>, BoxError>>;

/// Causes the fault, delivers the message again until it is acked, and returns the observations.
pub(crate) async fn run(fault: Fault, subject: Subject) -> Seen {
    let run = Run { fault, subject, schema: Schema::new().await, supplier: Supplier::start().await };
    let (proxy, url) = run.schema.proxied().await;
    let service = run.start(&url).await;
    let mut seen = match fault {
        Fault::CrashBefore | Fault::CrashAfter => run.crash(service).await,
        Fault::ZombieBefore | Fault::ZombieAfter => run.zombie(service).await,
        Fault::ClaimLost | Fault::DoneLost => run.lost_answer(&service, &proxy).await,
        Fault::HangUpBefore | Fault::HangUpAfter => run.hang_up(&service).await,
        Fault::Twin | Fault::TwinThenFailure => run.twin(&service).await,
        Fault::Failure => run.failure(&service).await,
        Fault::Outlasts => run.outlasts(&service).await,
    };
    (seen.effects, seen.ids) = run.effects().await;
    run.schema.clear().await;
    seen
}

struct Run {
    fault: Fault,
    subject: Subject,
    schema: Schema,
    supplier: Supplier,
}

impl Run {
    async fn start(&self, url: &str) -> Service {
        self.subject.start(url, &self.supplier.url(""), Some(self.fault.lease(self.subject)), WAIT).await
    }

    async fn crash(&self, service: Service) -> Seen {
        let next = self.start(&self.schema.url()).await;
        let first = self.begin(&service, matches!(self.fault, Fault::CrashAfter), 200).await;
        service.kill().await;
        assert!(!acks(first).await, "a killed subject answered");
        self.redeliver(&next).await
    }

    async fn zombie(&self, service: Service) -> Seen {
        let next = self.start(&self.schema.url()).await;
        let first = self.begin(&service, matches!(self.fault, Fault::ZombieAfter), 200).await;
        service.stop().await;
        let mut seen = self.redeliver(&next).await;
        let before = self.schema.row(self.subject, MESSAGE).await;
        self.supplier.release();
        service.cont();
        // The answer doesn't matter, because Pub/Sub no longer waits for it.
        let _ = first.await;
        let after = self.schema.row(self.subject, MESSAGE).await;
        if self.subject == Subject::ByHand {
            assert_ne!(before, after, "the hand-written handler must have overwritten the record");
        }
        seen.overwritten = seen.acked == Some(Standing::Done) && before != after;
        seen
    }

    async fn lost_answer(&self, service: &Service, proxy: &Proxy) -> Seen {
        let first = if self.fault == Fault::ClaimLost {
            proxy.cut_after(self.claim());
            deliver(service)
        } else {
            let first = self.begin(service, true, 200).await;
            proxy.cut_after(self.done());
            self.supplier.release();
            first
        };
        let first = acks(first).await;
        assert!(!proxy.is_waiting(), "the proxy did not cut off the answer");
        if first { self.acked(0).await } else { self.redeliver(service).await }
    }

    async fn hang_up(&self, service: &Service) -> Seen {
        let first = self.begin(service, matches!(self.fault, Fault::HangUpAfter), 200).await;
        first.abort();
        assert!(
            first.await.is_err_and(|error| error.is_cancelled()),
            "the subject answered before the hang-up"
        );
        let seen = if push(service).await { Some(self.acked(0).await) } else { None };
        self.supplier.release();
        match seen {
            Some(seen) => {
                tokio::time::sleep(QUIET).await;
                seen
            }
            None => self.redeliver(service).await,
        }
    }

    async fn twin(&self, service: &Service) -> Seen {
        let answer = if self.fault == Fault::Twin { 200 } else { 500 };
        let first = self.begin(service, true, answer).await;
        let seen = if push(service).await { Some(self.acked(0).await) } else { None };
        self.supplier.release();
        let first = acks(first).await;
        match seen {
            // One ack is enough for the message.
            Some(seen) => seen,
            None if first => self.acked(0).await,
            None => self.redeliver(service).await,
        }
    }

    async fn failure(&self, service: &Service) -> Seen {
        self.supplier.answer(200, 1);
        self.supplier.answer(500, 1);
        assert!(!push(service).await, "a failure was acked");
        self.redeliver(service).await
    }

    async fn outlasts(&self, service: &Service) -> Seen {
        let next = self.start(&self.schema.url()).await;
        let first = self.begin(service, false, 200).await;
        let meanwhile = self.redeliver_for(2 * self.fault.lease(self.subject), &next).await;
        self.supplier.release();
        let first = acks(first).await;
        match meanwhile.acked {
            Some(_) => meanwhile,
            None if first => self.acked(0).await,
            None => self.redeliver(&next).await,
        }
    }

    /// Delivers the message until its work waits, either before its effect or after it.
    async fn begin(&self, service: &Service, after: bool, answer: u16) -> InFlight {
        self.supplier.answer(200, usize::from(after));
        self.supplier.hold_then(answer);
        let asked = if after { 2 } else { 1 };
        let mut first = deliver(service);
        tokio::select! {
            _ = self.supplier.await_effects(DEADLINE, |asks| asks.len() == asked) => first,
            early = &mut first => panic!("{} responded before its work: {early:?}", self.subject.name()),
        }
    }

    /// Delivers again, as Pub/Sub does, until the message is acked.
    async fn redeliver(&self, to: &Service) -> Seen {
        self.redeliver_for(DEADLINE, to).await
    }

    async fn redeliver_for(&self, watched: Duration, to: &Service) -> Seen {
        let mut refused = 0;
        let acked = tokio::time::timeout(watched, async {
            while !push(to).await {
                refused += 1;
                if refused == 1 && self.fault.leaves_a_claim() {
                    self.schema.expire_lease(self.subject, MESSAGE).await;
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        if acked.await.is_ok() {
            self.acked(refused).await
        } else {
            Seen { acked: None, ..self.acked(refused).await }
        }
    }

    async fn acked(&self, refused: usize) -> Seen {
        Seen {
            acked: Some(self.schema.standing(self.subject, MESSAGE).await),
            refused,
            effects: 0,
            ids: Vec::new(),
            overwritten: false,
            leaves_a_claim: self.fault.leaves_a_claim(),
        }
    }

    /// The number of effects and their idempotency keys.
    async fn effects(&self) -> (usize, Vec<Option<String>>) {
        if self.subject == Subject::OneTransaction {
            let charges = self.schema.charges().await;
            return (charges, vec![None; charges]);
        }
        let charges = self.supplier.effects().into_iter().filter(|effect| effect.path == "/charge");
        // The supplier refused the first request, so it made no charge.
        let failed = usize::from(matches!(self.fault, Fault::Failure | Fault::TwinThenFailure));
        let ids: Vec<_> =
            charges.skip(failed).map(|charge| charge.header("idempotency-key").map(str::to_owned)).collect();
        (ids.len(), ids)
    }

    /// A text that first appears on the wire in the write of the claim.
    fn claim(&self) -> &'static str {
        if self.subject == Subject::Peer { "COMMIT" } else { MESSAGE }
    }

    /// The same for the write of the success.
    fn done(&self) -> &'static str {
        if matches!(self.subject, Subject::Peer | Subject::OneTransaction) { "COMMIT" } else { MESSAGE }
    }
}

fn deliver(to: &Service) -> InFlight {
    let message: Request<Bytes> = Push::json("order").id(MESSAGE).request();
    tokio::spawn(client::send(client::local(to.port), message))
}

async fn push(to: &Service) -> bool {
    acks(deliver(to)).await
}

async fn acks(answer: InFlight) -> bool {
    let answer = answer.await.expect("the request was not aborted");
    answer.is_ok_and(|answer| matches!(answer.status().as_u16(), 200 | 204))
}
