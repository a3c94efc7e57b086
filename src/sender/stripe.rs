//! Stripe.

use std::time::Duration;

use aws_lc_rs::hmac::{HMAC_SHA256, Key};

use super::secrets::{Keys, check_time, has_signed, signature, unsigned};
use super::{Content, NotAccepted, Profile, Request, RetryPolicy, Secrets, Sender, Signing};
use crate::delivery::Delivery;
use crate::setting::clean;
use pushonce_core::key::hex;

/// Stripe's webhooks. The key is the event's `id`, and is kept for the 30 days in which an event can be resent.
///
/// Stripe sometimes reports one change by two events. To run only once for both, use
/// `.key(json_pointer("/data/object/id").and(json_pointer("/type")))`. Don't use that rule for types that one object
/// can have again, such as `customer.subscription.updated`, because the later events would be skipped.
#[derive(Debug, Clone)]
pub struct Stripe(Keys<Key>);

impl Stripe {
    /// Takes the endpoint's signing secret, `whsec_..`, as Stripe shows it.
    pub fn secret(secret: impl Into<Secrets>) -> Self {
        Self(Keys::new(&secret.into(), |text| {
            if ["sk_live_", "sk_test_", "rk_live_", "rk_test_", "pk_live_", "pk_test_"]
                .iter()
                .any(|api| text.starts_with(api))
            {
                return Err(
                    "the secret of `Stripe` is an API key: expected the endpoint's signing secret, `whsec_..`",
                );
            }
            let is_stray = |c: char| !c.is_ascii_graphic() || "\"',;\\".contains(c);
            if text.contains("=whsec_") || (text.contains("whsec_") && clean(text).contains(is_stray)) {
                return Err(
                    "the secret of `Stripe` has a name, a comment or a quote beside it: expected only `whsec_..`",
                );
            }
            Ok(Key::new(HMAC_SHA256, text.as_bytes()))
        }))
    }
}

impl Sender for Stripe {
    fn read(&self, request: &Request<'_>) -> Result<Content, NotAccepted> {
        let header = request.header("stripe-signature").unwrap_or_default();
        let values = |name| header.split(',').filter_map(move |pair| pair.trim().strip_prefix(name));
        let time = values("t=").next().ok_or_else(unsigned)?;
        let parts: [&[u8]; 3] = [time.as_bytes(), b".", request.body];
        check_time(request.now, time)?;
        self.0.prove(request, |key| has_signed(key, &parts, values("v1="), hex))?;
        Ok(Delivery::new(request.json("/id"), request.body.clone()).into())
    }

    fn retry_policy(&self) -> RetryPolicy {
        RetryPolicy::seconds(20, 3 * 24 * 60 * 60)
    }

    fn profile(&self) -> Profile {
        Profile { resend_window: Duration::from_secs(30 * 24 * 60 * 60), ..Profile::default() }
    }

    fn sign(&self, request: &mut Signing<'_>) -> Result<(), &'static str> {
        let time = request.since_epoch().as_secs().to_string();
        let signature =
            signature(self.0.signing_key(request.secret)?, &[time.as_bytes(), b".", request.body]);
        request.set_header("stripe-signature", &format!("t={time},v1={}", hex(signature.as_ref())))
    }

    fn check(&self) -> Result<(), &'static str> {
        self.0.check()
    }
}
