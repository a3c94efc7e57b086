//! Checks the tables of `docs/configuration.md` against the code.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use pushonce::sizing::Sizing;
use pushonce_core::__private::env::Env;

const PAGE: &str = include_str!("../../../docs/configuration.md");

/// The cells of the rows in a section that begin with a name.
fn rows(heading: &str) -> impl Iterator<Item = Vec<&'static str>> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    section.lines().filter(|line| line.starts_with("| `")).map(|line| line.split('|').skip(1).collect())
}

fn names(cell: &str) -> impl Iterator<Item = String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned)
}

fn documented(heading: &str) -> BTreeSet<String> {
    rows(heading).flat_map(|row| names(row[0])).collect()
}

/// The contents of a file, or of all files below a folder.
fn source(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    match fs::read_dir(&path) {
        Ok(entries) => entries.map(|entry| source(entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

#[test]
fn the_page_lists_exactly_the_variables_that_are_read() {
    let read = RefCell::new(BTreeSet::new());
    Env::from_lookup(|name| {
        read.borrow_mut().insert(name.to_owned());
        None
    });
    let mut read = read.into_inner();
    // Each run reads it, whatever its layer's options.
    read.insert("K_REVISION".to_owned());
    // The proxy's flags and the emulators' clients name their own variables.
    let others = ["crates/cli/src/proxy", "crates/datastore/src", "crates/submit/src", "src/timer"]
        .map(source)
        .concat();
    let literals = others.split('"').filter(|text| text.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
    read.extend(
        literals
            .filter(|name| name.starts_with("PUSHONCE_") || name.ends_with("_EMULATOR_HOST"))
            .map(str::to_owned),
    );
    assert_eq!(documented("Environment"), read);
}

#[test]
fn the_documented_sizing_is_the_default() {
    let default = |name: &str| rows("Environment").find(|row| names(row[0]).any(|listed| listed == name));
    assert_eq!(Sizing::from_variables(|name| Some(default(name)?[1].into())), Ok(Sizing::default()));
}

#[test]
fn the_page_lists_exactly_the_setters_of_the_layer() {
    let code = source("src/layer/options");
    let functions = code.split("pub fn ").skip(1).filter_map(|rest| rest.split(['(', '<']).next());
    let setters = functions
        .filter(|name| !["new", "without_env", "check", "timers_in", "never_give_up"].contains(name));
    assert_eq!(documented("Layer options"), setters.map(str::to_owned).collect());
}

#[test]
fn the_page_lists_exactly_the_keys_of_a_route() {
    // A field that serde skips is no key, so it becomes a part of its attribute's line.
    let code = source("crates/cli/src/proxy").replace("#[serde(skip)]\n", "#");
    let lines = code.split_once("struct Route {").unwrap().1.lines().take_while(|line| *line != "}");
    let fields = lines.map(str::trim).filter(|line| !line.starts_with(['/', '#']));
    let keys = fields.filter_map(|line| Some(line.split_once(": ")?.0.rsplit(' ').next()?.replace('_', "-")));
    assert_eq!(documented("routes.toml"), keys.collect());
}

#[test]
fn each_documented_url_parameter_occurs_in_its_store() {
    for row in rows("Connection URLs") {
        let code = source(match row[1].trim() {
            "Redis" => "crates/redis/src",
            "Datastore" | "Firestore" => "crates/datastore/src",
            store if store.contains("SQL") => "crates/sql/src",
            _ => "crates/bucket/src",
        });
        for name in names(row[0]) {
            assert!(code.contains(&format!("{name:?}")), "{name}");
        }
    }
}
