//! What the compiler tells a user about common mistakes.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use functional::temp_dir::TempDir;
use serde_json::Value;

const CRATES: [&str; 6] = ["anyhow", "axum", "pushonce", "pushonce_sql", "tower", "tower_http"];

/// The arguments by which rustc finds the libraries that these tests were built with.
static LIBRARIES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(
        "test --quiet --workspace --all-features --test services --no-run --message-format=json".split(' '),
    );
    let output = cargo.current_dir(functional::root()).stderr(Stdio::inherit()).output().unwrap();
    let artifacts: Vec<Value> =
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().flatten().collect();
    let libraries = artifacts.iter().filter(|artifact| artifact["reason"] == "compiler-artifact");
    let file = |artifact: &Value| PathBuf::from(artifact["filenames"][0].as_str().unwrap());
    let externs = CRATES.iter().flat_map(|name| {
        let versions = libraries.clone().filter(|artifact| artifact["target"]["name"] == *name);
        let versions = versions.filter(|artifact| artifact["target"]["kind"][0] == "lib");
        let newest = versions.max_by_key(|artifact| artifact["package_id"].as_str()).unwrap();
        let files = newest["filenames"].as_array().unwrap().iter();
        files.map(move |file| format!("--extern={name}={}", file.as_str().unwrap()))
    });
    let folders =
        libraries.clone().map(|it| format!("-Ldependency={}", file(it).parent().unwrap().display()));
    externs.chain(folders).collect()
});

/// The compiler's errors and warnings for this code.
fn compile(code: &str) -> String {
    let mut rustc = Command::new("rustc");
    rustc.args([
        "-",
        "--edition=2024",
        "--crate-type=lib",
        "--emit=metadata",
        "-Adead_code",
        "-Aunused_imports",
    ]);
    let folder = TempDir::new("rustc");
    rustc.args(&*LIBRARIES).arg("--out-dir").arg(folder.path()).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = rustc.spawn().unwrap();
    let prelude = "use axum::{Router, routing::post}; use pushonce::{Ack, IdempotentLayer, Lease, Store};";
    write!(child.stdin.take().unwrap(), "{prelude}\n{code}").unwrap();
    String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap()
}

#[track_caller]
fn assert_says(code: &str, remedy: &str) {
    let said = compile(code);
    assert!(said.contains(remedy), "{said}");
}

fn stack(layers: &str) -> String {
    format!(
        "use tower_http::{{catch_panic::*, limit::*, trace::*}};
        fn app(once: IdempotentLayer) -> Router {{
            Router::new().route(\"/\", post(async || Ack)).layer(tower::ServiceBuilder::new(){layers})
        }}"
    )
}

#[test]
fn a_changed_body_type_names_any_body_which_fixes_it() {
    for layers in [
        ".layer(once).layer(TraceLayer::new_for_http())",
        ".layer(once).layer(CatchPanicLayer::new())",
        ".layer(RequestBodyLimitLayer::new(1024)).layer(once)",
    ] {
        assert_says(&stack(layers), "write `.layer(once.any_body())`");
        assert_eq!(compile(&stack(&layers.replace("(once)", "(once.any_body())"))), "");
    }
}

#[test]
fn an_app_error_inside_a_step_names_the_trait_which_fixes_it() {
    let code = "struct AppError(anyhow::Error);
        async fn pay() -> Result<(), AppError> { Ok(()) }
        async fn charge(lease: Lease) -> anyhow::Result<()> { Ok(lease.run_step(\"charge\", |_| pay()).await?) }";
    assert_says(code, "write `impl pushonce::error::WorkError for AppError`");
    let fix = "impl pushonce::error::WorkError for AppError {
        fn into_boxed(self) -> pushonce::error::BoxError { self.0.into() }
    }";
    assert_eq!(compile(&format!("{code}{fix}")), "");
}

#[test]
fn a_wrong_key_sender_or_topic_says_what_is_expected() {
    assert_says(
        "fn f(store: Store) { let _ = pushonce::guard::lock(7.5, store); }",
        "expected `(\"consumer\", text)`",
    );
    assert_says("fn f(once: IdempotentLayer) { let _ = once.sender(\"stripe\"); }", "`Stripe::secret(..)`");
    assert_says(
        "async fn f(lease: Lease) { let _ = lease.publish(\"a\", \"orders\", &1).await; }",
        "`Topic::new(",
    );
}

/// The API check takes these bounds for relaxed.
#[test]
fn generic_code_with_the_released_bounds_compiles() {
    let code = "use axum::{body::{Bytes, HttpBody}, http::{Request, Response}};
        use pushonce::store::BoxError;
        async fn step<E: Into<BoxError>>(lease: Lease, error: E) { let _ = lease.run_step(\"a\", async |_| Err::<(), _>(error)).await; }
        fn wrap<S, B>(once: IdempotentLayer, inner: S) -> impl tower::Service<Request<B>, Response = Response<B>>
        where
            S: tower::Service<Request<B>, Response = Response<B>, Error: Into<BoxError>, Future: Send> + Clone + Send + 'static,
            B: HttpBody<Error: Into<BoxError>, Data: Send> + From<Bytes> + Send + 'static,
        {
            tower::Layer::layer(&once, inner)
        }";
    assert_eq!(compile(code), "");
}
