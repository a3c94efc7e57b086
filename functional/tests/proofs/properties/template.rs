//! A declared webhook accepts the signature of the string that its template describes, and of no other.

use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use http::Request;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use pushonce::sender::{Encoding, SignedWebhook};
use pushonce::store::Clock as _;
use pushonce_core::key::hex;
use pushonce_testing::ManualClock;
use pushonce_testing::support::hmac::signature;
use serde_json::json;

use crate::fuzzed::targets::route::{call, layer};

proptest! {
    #![proptest_config(super::seeded())]

    #[test]
    fn only_the_described_string_verifies(
        pieces in vec(("[a:/{}é ]{0,4}", 0..5_usize), 0..5),
        token in "([ -~é]|\\{body\\}){0,6}",
        spelling in 0..3,
        cut: Index,
    ) {
        let body = json!({ "token": token }).to_string();
        let now = ManualClock::new().wall().duration_since(UNIX_EPOCH).unwrap().as_secs().to_string();
        let placeholders =
            [("{body}", &*body), ("{time}", &now), ("{method}", "POST"), ("{/token}", &token), ("{query:q}", "1")];
        let (mut template, mut text) = ("{time}".to_owned(), now.clone());
        for (literal, at) in &pieces {
            template.extend([&*literal.replace('{', "{{").replace('}', "}}"), placeholders[*at].0]);
            text.extend([&**literal, placeholders[*at].1]);
        }
        let status = |text: &str| {
            let tag = signature(b"secret", text);
            let (encoding, tag) = match spelling {
                0 => (Encoding::Hex, hex(&tag)),
                1 => (Encoding::Base64, BASE64_STANDARD.encode(tag)),
                _ => (Encoding::Base64, BASE64_URL_SAFE_NO_PAD.encode(tag)),
            };
            let sender = SignedWebhook::secret("secret").signature("header:s:v").time("header:s:t").id("body-hash");
            let request = Request::post("/a?q=1").header("s", format!("t={now},v={tag}")).body(body.clone().into());
            call(&layer().sender(sender.signed(&template).encoding(encoding)), request.unwrap()).0
        };
        prop_assert_eq!(status(&text), 200);
        let starts: Vec<_> = text.char_indices().map(|(at, _)| at).collect();
        text.remove(*cut.get(&starts));
        prop_assert_eq!(status(&text), 401);
    }
}
