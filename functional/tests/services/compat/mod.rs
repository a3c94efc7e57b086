//! The data of every release, and the interfaces of the last one. Additions pass these tests; if one fails, fix the product.

mod cli;
mod environment;
mod holds;
mod proxied;
pub(crate) mod proxy;
mod recording;
mod routes;
mod shop;
mod step_protocol;
mod stored;

use std::path::PathBuf;

use functional::process::plain;
use functional::programs::program;
use serde_json::Value;

macro_rules! releases {
    ($($version:ident $commit:literal)*) => {
        /// The oldest first.
        const RELEASES: &[&str] = &[$($commit),*];

        mod commands_print_the_recorded_json {
            $(
                #[tokio::test]
                async fn $version() {
                    super::cli::check_commands($commit).await;
                }
            )*
        }
    };
}

releases! {
    v0_1_0 "0473ef0"
    v0_1_1 "bbd02d8"
    v0_1_2 "49ea012"
    v0_1_3 "20d8865"
    v0_1_4 "8dfcfdd"
    v0_1_5 "e563411"
    v0_1_6 "4531b16"
    v0_1_7 "f92d44f"
}

/// The release whose programs must keep working. Its flags, routes and clients are recorded too.
const LAST: &str = RELEASES[RELEASES.len() - 1];

/// This release and all later ones.
fn releases_since(first: &str) -> &'static [&'static str] {
    &RELEASES[RELEASES.iter().position(|release| *release == first).expect(first)..]
}

fn recordings(release: &str) -> PathBuf {
    functional::root().join("tests/records").join(release)
}

/// Lists what `current` lacks of `recorded`. Objects may have more members, and `volatile` ones only keep their type.
fn find_breaks(path: &str, recorded: &Value, current: &Value, volatile: &[&str]) -> Vec<String> {
    match (recorded, current) {
        (Value::Object(recorded), Value::Object(current)) => recorded
            .iter()
            .flat_map(|(name, old)| match current.get(name) {
                Some(new) => find_breaks(&format!("{path}.{name}"), old, new, volatile),
                None => vec![format!("{path}.{name} is missing")],
            })
            .collect(),
        (Value::Array(recorded), Value::Array(current)) if recorded.len() == current.len() => {
            let path = format!("{path}[]");
            recorded
                .iter()
                .zip(current)
                .flat_map(|(old, new)| find_breaks(&path, old, new, volatile))
                .collect()
        }
        (Value::String(_), Value::String(_)) | (Value::Number(_), Value::Number(_))
            if volatile.iter().any(|end| path.ends_with(end)) =>
        {
            Vec::new()
        }
        _ if recorded == current => Vec::new(),
        _ => vec![format!("{path} was {recorded}, and is {current}")],
    }
}

struct Output {
    code: i32,
    stdout: String,
    stderr: String,
}

/// Runs a program of this workspace to its end.
async fn run(name: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let mut command = plain(&program(name));
    command.args(arguments).envs(variables.iter().copied()).kill_on_drop(true);
    let output = tokio::time::timeout(proxy::TIMEOUT, command.output()).await.expect("it exits").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Output { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

fn split(arguments: &str) -> Vec<&str> {
    arguments.split_whitespace().collect()
}

/// A temporary folder, which is deleted on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> Self {
        let path = std::env::temp_dir().join(functional::sql::fresh("pushonce"));
        std::fs::create_dir(&path).unwrap();
        Self(path)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn only_additions_are_compatible() {
    let parse = |text| serde_json::from_str::<Value>(text).unwrap();
    let count =
        |current| find_breaks("", &parse(r#"{"a":[{"b":null}],"age":1}"#), &parse(current), &[".age"]).len();
    assert_eq!(count(r#"{"a":[{"b":null,"c":1}],"age":2,"d":1}"#), 0);
    assert_eq!(count(r#"{"a":[{}],"age":"1"}"#), 2);
    assert_eq!(count(r#"{"a":[]}"#), 2);
    assert_eq!(count(r#"{"a":[{"b":0}],"age":1}"#), 1);
}
