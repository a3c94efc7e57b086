//! The programs and examples of this workspace, for tests and benchmarks that start them.

use std::path::PathBuf;

/// The path of a program or an example, in the profile of the caller. Each target of the Makefile builds them first.
pub fn program(name: &str) -> PathBuf {
    // The caller is target/PROFILE/build/PACKAGE/HASH/out/NAME.
    let caller = std::env::current_exe().expect("a path");
    let profile = caller.ancestors().nth(5).expect("target/PROFILE");
    let places = [profile.join(name), profile.join("examples").join(name)];
    let found = places.into_iter().find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{name} is not built in {}: run `make programs`", profile.display()))
}
