//! Public keys and endpoint verification. The Python SDK, standardwebhooks 1.4.2, made all signatures here.

use pushonce::sender::StandardWebhooks;

use super::fixture::{STANDARD_WEBHOOKS, SVIX, changed, counted, forge, sent, world};
use crate::fixture::{Runs, http, send};

fn public_key() -> StandardWebhooks {
    StandardWebhooks::secret("whpk_3cMtwToYYJH4KaM5uymBG65+NNZNpPz2u2tOulXrXYs=")
}

#[tokio::test]
async fn a_v2a_signature_is_bound_to_its_endpoint() {
    let app = |sender| counted(&Runs::default(), world(0).0.layer().sender(sender));
    let (ours, request) = (app(public_key().endpoint_id("ep_kestrel")), "standard-webhooks-v2a");
    assert_eq!(send(&ours, changed(request, forge)).await.status, 401);
    assert_eq!(sent(&ours, request).await.result(), (200, "ran"));
    assert_eq!(sent(&app(public_key().endpoint_id("ep_other")), request).await.status, 401);
    assert!(sent(&app(public_key()), request).await.text().contains("endpoint_id"));
}

#[tokio::test]
async fn a_challenge_never_reaches_the_handler() {
    for (sender, expected) in [
        (
            StandardWebhooks::secret([STANDARD_WEBHOOKS, SVIX]),
            "v1,swb3/91LhvMCG8MCIuBifpWpZHCeMe7Of964qyuaP8E=",
        ),
        (public_key().endpoint_id("ep_kestrel"), "v2a,Y015MiDBhWRH2xQdmpgXyj6dkWG4ZiTqAi2QzAd/7Fs="),
    ] {
        let (runs, challenge) = (Runs::default(), "a2VzdHJlbA==");
        let app = counted(&runs, world(0).0.layer().sender(sender));
        let signed = changed("standard-webhooks-1", |push| {
            *push = push.clone().header("webhook-challenge", challenge);
        });
        for request in [signed, http("POST /", &[("webhook-challenge", challenge)], "")] {
            let response = send(&app, request).await;
            assert_eq!(response.headers["webhook-challenge-response"], expected);
            assert_eq!((response.status, runs.count()), (200, 0));
        }
    }
}
