//! Prints the table, and compares it with `faults.md`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use super::STORES;
use super::faults::Fault;
use super::rows::Row;
use super::runner::Cells;

const PAGE: &str = include_str!("faults.md");
/// If this is set, the table in the docs is replaced.
const WRITE: &str = "PUSHONCE_FAULTS_WRITE";

fn writes() -> bool {
    std::env::var_os(WRITE).is_some_and(|wish| !wish.is_empty())
}

/// Whether this run makes the cell. The short form gives each row one of the faults of a connection, which differs from
/// store to store, so that each cell is still made on two stores.
pub(crate) fn is_made(name: &str, row: Row, fault: Fault) -> bool {
    let store = STORES.iter().position(|store| *store == name).unwrap_or_default();
    let in_turn = Fault::OF_THE_WIRE[(store + row as usize) % Fault::OF_THE_WIRE.len()];
    is_whole() || fault == in_turn || !Fault::OF_THE_WIRE.contains(&fault)
}

pub(crate) fn is_whole() -> bool {
    functional::by_suite(writes(), true)
}

/// The finished columns. The last one prints the table.
static COLUMNS: Mutex<BTreeMap<&'static str, Cells>> = Mutex::new(BTreeMap::new());

/// Fails if a cell is empty, has failed, or differs from the docs.
pub(crate) fn check(name: &'static str, cells: Cells) {
    let wrong = wrong(name, &cells);
    let is_taken = writes() && cells.values().all(Result::is_ok);
    let mut columns = COLUMNS.lock().unwrap_or_else(PoisonError::into_inner);
    columns.insert(name, cells);
    if is_whole() && STORES.iter().all(|store| columns.contains_key(store)) {
        let table = table(&columns);
        println!("\n{table}");
        keep(&table);
    }
    drop(columns);
    let wrong = if is_taken { Vec::new() } else { wrong };
    assert!(
        wrong.is_empty(),
        "{name}: {} cells are wrong:
{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// The cells of a column that differ from the docs.
pub(crate) fn wrong(name: &str, cells: &Cells) -> Vec<String> {
    let mut wrong = Vec::new();
    let all = Row::ALL.into_iter().flat_map(|row| Fault::ALL.map(|fault| (row, fault)));
    for (row, fault) in all.filter(|(row, fault)| is_made(name, *row, *fault)) {
        let said = said(cells, row, fault);
        let expected = expected(name, row, fault);
        if expected.as_deref() != Some(&*said) {
            let expected = expected.unwrap_or_default();
            wrong.push(format!("{row}, {fault}: found `{said}`, the docs say `{expected}`"));
        }
    }
    wrong
}

fn said(cells: &Cells, row: Row, fault: Fault) -> String {
    match cells.get(&(row, fault)) {
        Some(Ok(said)) => (*said).to_owned(),
        Some(Err(failed)) => format!("FAILED: {}", failed.replace(['|', '\n'], " ")),
        None => "EMPTY".to_owned(),
    }
}

/// The cell in the docs.
pub(crate) fn expected(name: &str, row: Row, fault: Fault) -> Option<String> {
    let column = 2 + STORES.iter().position(|store| *store == name)?;
    let begins = format!("| {row} | {fault} |");
    let line = PAGE.lines().find(|line| line.starts_with(&begins))?;
    line.trim_matches('|').split('|').nth(column).map(|cell| cell.trim().to_owned())
}

fn table(columns: &BTreeMap<&'static str, Cells>) -> String {
    let mut lines = vec![format!("| step: call | fault | {} |", STORES.join(" | "))];
    lines.push("|---".repeat(STORES.len() + 2) + "|");
    for row in Row::ALL {
        for fault in Fault::ALL {
            let cells = STORES.iter().map(|store| said(&columns[store], row, fault));
            lines.push(format!("| {row} | {fault} | {} |", cells.collect::<Vec<_>>().join(" | ")));
        }
    }
    lines.join("\n") + "\n"
}

/// Writes the table to the report, and to the docs if requested.
fn keep(table: &str) {
    if let Some(report) = std::env::var_os("PUSHONCE_TEST_REPORT") {
        std::fs::create_dir_all(&report).expect("a directory for the report");
        std::fs::write(Path::new(&report).join("faults.md"), table).expect("the report can be written");
    }
    if writes() {
        let before = PAGE.split("| step: call |").next().unwrap_or_default();
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stores/faults/matrix/faults.md");
        std::fs::write(page, format!("{before}{table}")).expect("the page can be written");
    }
}
