//! Fuzzes the key grammar and what it reads. The first line has a URI and the parts of a rule, with tabs between them.

use http::Request;
use pushonce::key::KeyRule;

use super::input::Input;
use super::route::{call, layer};

pub(crate) fn run(input: &[u8]) -> &'static str {
    let Input { line, headers, body } = Input::read(input);
    let mut words = line.split('\t');
    let Ok(mut request) = Request::post(words.next().unwrap_or_default()).body(body) else {
        return "no request";
    };
    *request.headers_mut() = headers;
    let parts: Result<Vec<KeyRule>, _> = words.map(str::parse).collect();
    let Some(rule) = parts.unwrap_or_default().into_iter().reduce(KeyRule::and) else { return "no rule" };
    let layer = layer().key(rule);
    let (first, retry) = (call(&layer, request.clone()), call(&layer, request));
    if first.0 == 200 {
        assert!(!first.1.trim().is_empty());
        assert_eq!(retry.0, 204);
        return "key";
    }
    // 403: the headers name a caller that isn't on this machine.
    assert!(matches!(first.0, 400 | 403 | 404 | 422), "{first:?}");
    assert_eq!(first, retry);
    "rejected"
}
