//! Each crate declares the Rust version that its default features need. `make crates` builds with those compilers.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

/// For `let` chains.
const OWN_CODE: [u32; 3] = [1, 88, 0];

#[test]
fn each_crate_declares_the_rust_version_that_it_needs() {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--format-version", "1"])).expect("JSON");
    let packages = metadata["packages"].as_array().expect("packages");
    let declared = |package: &Value| package["rust_version"].as_str().map(version);
    for ours in packages.iter().filter(|package| package["source"].is_null()) {
        let name = text(ours, "name");
        // `metadata` lists the versions, `tree` the dependencies of the default features.
        let tree = cargo(&[
            "tree",
            "--package",
            name,
            "--edges",
            "normal,build",
            "--target",
            "all",
            "--prefix",
            "none",
        ]);
        let built: BTreeSet<_> = tree
            .lines()
            .skip(1)
            .filter_map(|line| line.split_once(" v"))
            .map(|(name, rest)| (name, rest.split(' ').next().unwrap_or(rest)))
            .collect();
        let in_build: Vec<_> = packages
            .iter()
            .filter(|package| built.contains(&(text(package, "name"), text(package, "version"))))
            .collect();
        assert_eq!(in_build.len(), built.len(), "`cargo metadata` must list every crate of `cargo tree`");
        let needed = in_build.into_iter().filter_map(declared).chain([OWN_CODE]).max();
        assert_eq!(declared(ours), needed, "the rust-version of {name}");
    }
}

fn text<'a>(package: &'a Value, field: &str) -> &'a str {
    package[field].as_str().unwrap_or_default()
}

/// `1.88` and `1.88.0` are the same version.
fn version(text: &str) -> [u32; 3] {
    let mut parts = text.split('.').map(|part| part.parse().expect("a number"));
    [(); 3].map(|()| parts.next().unwrap_or(0))
}

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .arg("--locked")
        .current_dir(functional::root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "cargo {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}
