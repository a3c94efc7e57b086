//! Compares the cells with the table in `faults.md`, or writes them there.

use std::fs::{self, File};

use super::STORES;
use super::faults::Fault;
use super::rows::Row;
use super::runner::Cells;

const PAGE: &str = include_str!("faults.md");
/// If this is set, each store replaces its column in the docs.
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

/// Fails if a cell is empty, has failed, or differs from the docs.
pub(crate) fn check(name: &str, cells: &Cells) {
    if writes() && cells.values().all(Result::is_ok) {
        return write_column(name, cells);
    }
    let wrong = wrong(name, cells);
    assert!(wrong.is_empty(), "{name}: {} cells are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

/// The cells of a column that differ from the docs.
pub(crate) fn wrong(name: &str, cells: &Cells) -> Vec<String> {
    let mut wrong = Vec::new();
    let all = Row::ALL.into_iter().flat_map(|row| Fault::ALL.map(|fault| (row, fault)));
    for (row, fault) in all.filter(|(row, fault)| is_made(name, *row, *fault)) {
        let said = said(cells, row, fault);
        let expected = expected(PAGE, name, row, fault);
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
fn expected(page: &str, name: &str, row: Row, fault: Fault) -> Option<String> {
    let column = 2 + STORES.iter().position(|store| *store == name)?;
    let begins = format!("| {row} | {fault} |");
    let line = page.lines().find(|line| line.starts_with(&begins))?;
    line.trim_matches('|').split('|').nth(column).map(|cell| cell.trim().to_owned())
}

/// The page with this store's column replaced.
fn with_column(page: &str, name: &str, cells: &Cells) -> String {
    let before = page.split("| step: call |").next().unwrap_or_default();
    let mut lines = vec![format!("{before}| step: call | fault | {} |", STORES.join(" | "))];
    lines.push("|---".repeat(STORES.len() + 2) + "|");
    for row in Row::ALL {
        for fault in Fault::ALL {
            let cell = |store: &&str| {
                if *store == name {
                    said(cells, row, fault)
                } else {
                    expected(page, store, row, fault).unwrap_or_default()
                }
            };
            lines.push(format!(
                "| {row} | {fault} | {} |",
                STORES.iter().map(cell).collect::<Vec<_>>().join(" | ")
            ));
        }
    }
    lines.join("\n") + "\n"
}

fn write_column(name: &str, cells: &Cells) {
    let path = functional::root().join("functional/tests/stores/faults/matrix/faults.md");
    // The tests of the other stores write their columns from other processes.
    let lock = File::open(&path).expect("the page exists");
    lock.lock().expect("the page can be locked");
    let page = fs::read_to_string(&path).expect("the page can be read");
    fs::write(&path, with_column(&page, name, cells)).expect("the page can be written");
}

#[test]
fn writing_a_column_changes_no_other() {
    let cells = Cells::from([((Row::List, Fault::CutAfter), Ok("new"))]);
    let page = with_column(PAGE, "redis", &cells);
    assert_eq!(expected(&page, "redis", Row::List, Fault::CutAfter).as_deref(), Some("new"));
    let without_column = |page| with_column(page, "redis", &Cells::new());
    assert_eq!(without_column(&page), without_column(PAGE));
    assert_eq!(with_column(PAGE, "no store", &cells), PAGE);
}
