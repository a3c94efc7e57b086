//! The programs and examples of this workspace, for tests that start them.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// The folder with the programs. `make test` has built them already.
static BUILT: LazyLock<PathBuf> =
    LazyLock::new(|| build(&["--workspace", "--all-features", "--bins", "--examples"]));

/// Returns the folder of the programs.
fn build(selection: &[&str]) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet"]).args(selection);
    cargo.current_dir(crate::root());
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    assert!(cargo.status().expect("cargo runs").success(), "the programs do not build");
    // This test is target/PROFILE/build/PACKAGE/HASH/out/NAME.
    let test = std::env::current_exe().expect("a path");
    test.ancestors().nth(5).expect("target/PROFILE").to_owned()
}

/// The path of the CLI, for a benchmark that needs no other program.
pub fn cli() -> PathBuf {
    build(&["--package", "pushonce-cli"]).join("pushonce")
}

/// The path of a program or an example.
pub fn program(name: &str) -> PathBuf {
    // A benchmark would otherwise wait for an optimized build of every example.
    if name == "pushonce" && !cfg!(debug_assertions) {
        return cli();
    }
    let program = BUILT.join(name);
    if program.is_file() { program } else { BUILT.join("examples").join(name) }
}
