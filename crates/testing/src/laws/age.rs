//! Conformance tests of age, the time since the last write by the store's clock.

use std::time::Duration;

use super::trial::Trial;
use super::{Breach, must};
use pushonce_core::store::record::Record;

pub(super) async fn age_starts_near_zero(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let mut seen = None;
    for _ in 0..3 {
        let sent = t.stopwatch();
        seen = Some(t.write(&key, seen.as_ref(), &t.record()).await?);
        let age = t.current(&key).await?.age;
        let most = sent.elapsed() + t.subject().grain();
        must!(age <= most, "a record written at most {most:?} ago has the age {age:?}");
    }
    Ok(())
}

pub(super) async fn age_grows(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let sent = t.stopwatch();
    t.write(&key, None, &t.record()).await?;
    let mut age = Duration::ZERO;
    for _ in 0..3 {
        age = t.wait_for_age(&key, age + t.noticeable()).await?.age;
        let most = sent.elapsed() + t.subject().grain();
        must!(age <= most, "a record written at most {most:?} ago has the age {age:?}");
    }
    Ok(())
}

pub(super) async fn reading_does_not_reset_the_age(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    t.write(&key, None, &t.record()).await?;
    let mut before = Duration::ZERO;
    // The reads must come much faster than the age that the record has to reach.
    let mut poller = t.poller("a record ages while it is read");
    loop {
        let age = t.current(&key).await?.age;
        must!(
            age + t.subject().grain() >= before,
            "a read changed a record's age from {before:?} to {age:?}"
        );
        if age >= t.noticeable() * 3 {
            return Ok(());
        }
        before = before.max(age);
        poller.wait().await?;
    }
}

pub(super) async fn every_write_resets_the_age(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let created = t.stopwatch();
    let mut seen = t.write(&key, None, &t.record()).await?;
    for _ in 0..2 {
        t.wait_for_age(&key, t.noticeable()).await?;
        let sent = t.stopwatch();
        seen = t.write(&key, Some(&seen), &t.record()).await?;
        let age = t.current(&key).await?.age;
        let most = sent.elapsed() + t.subject().grain();
        must!(
            age <= most,
            "a record written at most {most:?} ago (and created {:?} ago) has the age {age:?}",
            created.elapsed()
        );
    }
    Ok(())
}

pub(super) async fn age_ignores_the_field_aged(t: &Trial) -> Result<(), Breach> {
    let key = t.key("k")?;
    let aged = Duration::from_secs(60 * 60);
    let sent = t.stopwatch();
    t.write(&key, None, &Record { aged, ..t.record() }).await?;
    let stored = t.current(&key).await?;
    must!(stored.record.aged == aged, "`aged` was written as {aged:?} and read as {:?}", stored.record.aged);
    let most = sent.elapsed() + t.subject().grain();
    must!(stored.age <= most, "a record written at most {most:?} ago has the age {:?}", stored.age);
    Ok(())
}
