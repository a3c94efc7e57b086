//! Tests variables that an operator left in the environment by mistake.

use std::process::Command;

use functional::temp_dir::TempDir;
use pushonce::inbox::Inbox;
use pushonce::store::{self, Page};
use pushonce_submit::dead_letter::receiver;
use pushonce_testing::Push;

use functional::programs::program;

/// The variables that Cloud Run sets in a service, a job and a worker pool.
const CLOUD_RUN: [&str; 3] = ["K_SERVICE", "CLOUD_RUN_JOB", "CLOUD_RUN_WORKER_POOL"];

/// Runs a program with only these variables. Returns its exit code and its output.
fn run(name: &str, arguments: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let output = Command::new(program(name))
        .args(arguments)
        .env_clear()
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(printed).unwrap())
}

#[test]
fn nothing_starts_on_cloud_run_with_a_variable_for_tests() {
    for cloud_run in CLOUD_RUN {
        for (name, variable, value, variables) in [
            ("orders", "PUSHONCE_DISABLED", "1", ("PUSHONCE_STORE", "memory:")),
            ("orders", "DATASTORE_EMULATOR_HOST", "localhost:8081", ("PUSHONCE_STORE", "datastore://p1")),
        ] {
            let variables = [
                (cloud_run, "orders"),
                (variable, value),
                variables,
                ("PUSHONCE_PUSH_AUTH", "none"),
                ("PORT", "0"),
            ];
            let (code, printed) = run(name, &[], &variables);
            let expected = format!(
                "`{variable}` is for tests only, and `{cloud_run}` shows that this is Cloud Run: unset `{variable}`"
            );
            assert_eq!(code, Some(1), "{variables:?}: {printed}");
            assert!(
                printed.starts_with("Error: ") && printed.contains(&expected),
                "{variables:?}: {printed}"
            );
        }
    }
}

#[tokio::test]
async fn a_redrive_uses_an_emulator_only_if_asked() {
    let folder = TempDir::new("redrive");
    let address = folder.sqlite_url();
    let store = store::connect(&address).unwrap();
    let given_up = Push::json("order").attribute("CloudPubSubDeadLetterSourceSubscription", "orders-push");
    assert_eq!(given_up.send(&receiver(store.clone()).router()).await.status, 204);
    let letters = Inbox::new(store);
    let kept = async || letters.letters(&Page::default()).await.unwrap().found.remove(0).unwrap();
    let id = kept().await.id;

    let redrive = ["redrive", &id, "--topic", "projects/production/topics/orders"];
    let left_over = [("PUSHONCE_STORE", &*address), ("PUBSUB_EMULATOR_HOST", "localhost:8085")];
    let (code, printed) = run("pushonce", &redrive, &left_over);
    let expected = "pushonce: PUBSUB_EMULATOR_HOST names an emulator at localhost:8085: unset it to use Google \
                    Cloud, or add --emulator\n";
    assert_eq!((code, &*printed), (Some(2), expected));
    assert!(kept().await.is_open());
}

#[test]
fn the_program_uses_an_emulator_only_if_asked() {
    let get = |more: &[&str], variables: &[(&str, &str)]| {
        run("pushonce", &[&["show", "orders:po-1"], more].concat(), variables)
    };
    let emulator = crate::surroundings::emulator::Emulator::datastore();
    let address = format!("datastore://p1?namespace={}", emulator.namespace);
    let left_over = [("PUSHONCE_STORE", &*address), ("DATASTORE_EMULATOR_HOST", &*emulator.host)];

    let (code, printed) = get(&[], &left_over);
    assert!(
        code == Some(2) && printed.contains("unset it to use Google Cloud, or add --emulator"),
        "{printed}"
    );
    let (code, printed) = get(&["--emulator"], &left_over);
    let named = format!("pushonce: Datastore is the emulator at {}\n", emulator.host);
    assert!(
        code == Some(1) && printed.contains(&named) && printed.contains("No record has this key"),
        "{printed}"
    );
    let (code, printed) = get(&["--emulator"], &left_over[..1]);
    assert!(code == Some(2) && printed.contains("set DATASTORE_EMULATOR_HOST to the host:port"), "{printed}");
    crate::surroundings::report::test("datastore-emulator", "the_program_uses_an_emulator_only_if_asked");
}

#[test]
fn a_bucket_uses_only_the_emulator_in_its_address() {
    for (address, variable) in [("s3://orders", "AWS_ENDPOINT_URL"), ("gs://orders", "GOOGLE_BASE_URL")] {
        let left_over =
            [("PUSHONCE_STORE", address), (variable, "http://localhost:9000"), ("AWS_ALLOW_HTTP", "true")];
        let (code, printed) = run("pushonce", &["list"], &left_over);
        let expected =
            format!("`{variable}` names an emulator: unset it, or add `endpoint=http://host:port`");
        assert!(code == Some(2) && printed.contains(&expected), "{printed}");
    }
}
