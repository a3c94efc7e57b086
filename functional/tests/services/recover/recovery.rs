//! Measures how long a message waits after its holder was killed, and how many delivery attempts that costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use functional::wait::{self, DEADLINE};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use pushonce_testing::{Attempt, Push, PushSimulator};
use tower::Service;

use crate::recover::client::{self, BoxError};
use crate::recover::page::{self, Table};
use crate::recover::recovered::{Case, Recovered, row};
use crate::recover::schema::{Schema, Standing};
use crate::recover::subject::Subject;
use crate::recover::supplier::Supplier;
use crate::recover::{is_long, program, report};

const MESSAGE: &str = "m-1";
/// The longest that Pub/Sub allows.
const ACK_DEADLINE: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(20);

/// The pauses of Pub/Sub, the time limit, and the number of rounds, which all run at once.
#[derive(Debug, Clone, Copy)]
struct Pace {
    min_backoff: Duration,
    max_backoff: Duration,
    limit: Duration,
    rounds: u32,
}

/// The endpoint for Pub/Sub, which follows the service to its new port.
fn endpoint(
    port: Arc<AtomicU16>,
) -> impl Service<Request<Body>, Response = Response<Full<bytes::Bytes>>, Error = BoxError, Future: Send>
+ Clone
+ Send {
    tower::service_fn(move |request: Request<Body>| {
        let port = port.load(Ordering::SeqCst);
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let answer = client::send(client::local(port), Request::from_parts(parts, body)).await?;
            Ok::<_, BoxError>(answer.map(Full::new))
        }
    })
}

/// Kills a holder during its work, starts it again at once, and delivers with Pub/Sub's backoff until the message
/// is acked.
async fn recover(case: Case, round: u32, pace: Pace) -> Recovered {
    let (schema, supplier) = (Schema::new().await, Supplier::start().await);
    supplier.hold();
    let (database, outside) = (schema.url(), supplier.url(""));
    // The default wait is also a sixth of the default lease.
    let wait = case.lease().unwrap_or_default() / 6;
    let start = |lease| case.subject.start(&database, &outside, lease, wait);
    let service = start(case.lease).await;
    // In the short form, a slow start would cost attempts, and so would a slow claim under a short lease.
    let standby = if is_long() { None } else { Some(start(None).await) };
    let port = Arc::new(AtomicU16::new(service.port));
    let mut simulator = PushSimulator::new(endpoint(port.clone()))
        .retry_policy(pace.min_backoff, pace.max_backoff)
        .ack_deadline(ACK_DEADLINE);
    let began = Instant::now();
    simulator.publish(Push::json("order").id(MESSAGE));
    let killing = async {
        supplier.await_effects(DEADLINE, |asks| asks.len() == 1).await;
        if let (Subject::Pushonce, Some(lease)) = (case.subject, case.lease()) {
            await_renewal(&schema).await;
            // Renewals are a third of the lease apart. Each round kills at another moment between two of them.
            tokio::time::sleep(lease / 3 * round / pace.rounds).await;
        }
        let killed = began.elapsed();
        service.kill().await;
        let next = match standby {
            Some(standby) => standby,
            None => start(case.lease).await,
        };
        port.store(next.port, Ordering::SeqCst);
        (killed, next)
    };
    let (ended, (killed, next)) = tokio::join!(tokio::time::timeout(pace.limit, simulator.run()), killing);
    let report = ended.unwrap_or_else(|_| simulator.report());
    let attempts = report.of(MESSAGE).filter(|attempt| attempt.sent > killed).map(|attempt: &Attempt| {
        let after = |time: Duration| time.saturating_sub(killed);
        (after(attempt.sent), attempt.ending.clone(), after(attempt.ended.unwrap_or(report.elapsed)))
    });
    let attempts = attempts.collect();
    let effects = supplier.effects().iter().filter(|ask| ask.path == "/charge").count();
    let standing = schema.standing(case.subject, MESSAGE).await;
    next.kill().await;
    schema.clear().await;
    Recovered { case, round, attempts, effects, standing }
}

/// Waits until the lease is renewed once, since that moves its end.
async fn await_renewal(schema: &Schema) {
    let claimed = schema.row(Subject::Pushonce, MESSAGE).await.expect("its work has begun");
    let is_renewed = async || schema.row(Subject::Pushonce, MESSAGE).await.as_ref() != Some(&claimed);
    assert!(wait::until(DEADLINE, POLL, is_renewed).await, "the lease is not renewed");
}

async fn all(cases: &[Case], pace: Pace) -> Vec<Recovered> {
    let runs = cases.iter().flat_map(|case| (0..pace.rounds).map(|round| recover(*case, round, pace)));
    let recovered = futures_util::future::join_all(runs).await;
    let head = ["", "lease", "processed again after", "attempts used up"];
    let table = Table {
        head: head.map(str::to_owned).into(),
        rows: recovered.chunks(pace.rounds as usize).map(row).collect(),
    };
    println!("{table}");
    if is_long() {
        let lines: String = recovered.iter().map(Recovered::csv).collect();
        page::keep("recover.csv", &format!("subject,lease_s,round,delivery,sent_s,ended_s,ending\n{lines}"));
        page::write("recover", &table.to_string());
    }
    recovered
}

/// The short form has a tenth of the length: a lease of 3 s and pauses from 1 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_holder_costs_seconds_and_two_attempts_at_most() {
    if program::played().await {
        return;
    }
    let seconds = Duration::from_secs;
    let tenth = if is_long() { 10 } else { 1 };
    let pace = Pace {
        min_backoff: seconds(tenth),
        max_backoff: seconds(60 * tenth),
        limit: if is_long() { seconds(1500) } else { DEADLINE },
        rounds: if is_long() { 3 } else { 1 },
    };
    let of = |subject, lease| Case { subject, lease };
    let cases = if is_long() {
        vec![
            of(Subject::Pushonce, None),
            of(Subject::ByHand, None),
            of(Subject::Peer, None),
            of(Subject::Peer, Some(seconds(30))),
        ]
    } else {
        vec![of(Subject::Pushonce, Some(seconds(3))), of(Subject::ByHand, None)]
    };
    for one in all(&cases, pace).await {
        if one.case.subject == Subject::ByHand {
            // A killed holder leaves its row, so the next delivery is acked without any work.
            assert!(one.acked().is_some(), "{one:?}");
            assert_eq!((one.effects, one.standing), (0, Standing::Begun), "{one:?}");
            continue;
        }
        assert_eq!((one.effects, one.standing), (1, Standing::Done), "{one:?}");
        if one.case.subject == Subject::Pushonce {
            let in_time = one.acked().is_some_and(|acked| !is_long() || acked < seconds(60));
            assert!(in_time && one.burned() <= 2, "{one:?}");
        }
    }
    report::test("postgres", "a_killed_holder_costs_seconds_and_two_attempts_at_most");
}
