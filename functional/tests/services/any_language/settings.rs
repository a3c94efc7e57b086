//! Wrong settings end the start, with one line that says what to do.

use crate::command::program::run_with;

fn consumer<'a>(more: &[&'a str]) -> Vec<&'a str> {
    [&["--consumer", "orders"], more].concat()
}

#[test]
fn a_wrong_setting_is_named_at_start() {
    let folder = functional::subject::folder();
    let file = folder.join("routes.toml").display().to_string();
    std::fs::write(&file, "[[route]]\npath = '/a'\nconsumr = 'a'\n").unwrap();
    let twice = folder.join("twice.toml").display().to_string();
    std::fs::write(&twice, "[[route]]\nconsumer = 'a'\n[[route]]\npath = '/b'\nconsumer = 'a'\n").unwrap();
    for (arguments, because) in [
        (vec![], "there is no route: add a routes.toml"),
        (vec!["--key", "/id"], "the route / has no consumer"),
        (consumer(&["--key", "order/id"]), r#"the key "order/id" is invalid: expected /order/id"#),
        (consumer(&["--sender", "strip"]), r#"no sender is called "strip""#),
        (consumer(&["--sender", "stripe"]), "needs --secret-from"),
        (consumer(&["--sender", "stripe", "--secret-from", "NO_SUCH"]), "the variable NO_SUCH is not set"),
        (consumer(&["--store", "ftp://x/"]), "no store has the scheme `ftp`"),
        (consumer(&["--tasks", "projects/p/topics/t"]), "choose a port with --local"),
        (consumer(&["--path", "orders"]), r#"the path "orders" is invalid"#),
        (consumer(&["--path", "/health"]), "the path /health, or it is the proxy's own"),
        (consumer(&["--path", "/orders/:id"]), r#"the path "/orders/:id" is invalid"#),
        (
            consumer(&["--secret-from", "STRIPE"]),
            "pubsub has no secret, so --secret-from would protect nothing",
        ),
        (consumer(&["--key", "path:tenant"]), "no such parameter"),
        (consumer(&["--sender", "stripe", "--secret-from", "whsec_hidden"]), "not the secret itself"),
        (consumer(&["--sender", "stripe:whsec_hidden"]), r#"no sender is called "stripe:..""#),
        (consumer(&["--signature", "header:x-signature"]), "need --sender signed-webhook"),
        (consumer(&["--guard-methods", "put,GET"]), r#"the method "GET" can't be guarded"#),
        (consumer(&["--duplicate-status", "409"]), "must be 200"),
        (consumer(&["--dead-letters", "dead"]), r#"the topic "dead" is invalid"#),
        (vec!["--routes", &twice], "two routes have the consumer a"),
        (consumer(&["--routes", &file]), "the routes are in a file"),
        (vec!["--routes", &file], "line 3: unknown field `consumr`: did you mean `consumer`?"),
        (vec!["--routes", "no/such/file"], "no/such/file: No such file"),
    ] {
        let arguments = [&["proxy", "--to", "http://127.0.0.1:1"][..], &arguments].concat();
        let variables =
            [("RUST_LOG", "error".to_owned()), ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "12".to_owned())];
        let ran = run_with(&arguments, &variables, b"");
        assert!(ran.code == 2 && ran.err.contains(because), "{arguments:?}: {}", ran.err);
        assert!(!ran.err.contains("hidden"), "{}", ran.err);
        assert_eq!(ran.err.lines().count(), 1, "{}", ran.err);
    }
    let own = [("PORT", "3000".to_owned())];
    let itself = run_with(&["proxy", "--to", "http://127.0.0.1:3000", "--consumer", "a"], &own, b"");
    assert!(itself.err.contains("is the proxy itself: set PORT to another port"), "{}", itself.err);
    let to = run_with(&["proxy", "--to", "https://example.com"], &[], b"");
    assert!(to.err.contains("expected a URL such as http://127.0.0.1:3000"), "{}", to.err);
}
