//! Reads and writes the tables with the results on their docs page. Each is between two markers.

use std::fmt;
use std::fs::{self, File};
use std::path::PathBuf;

use functional::markers;

const PAGE: &str = "functional/benches/README.md";

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) head: Vec<String>,
    pub(crate) rows: Vec<Vec<String>>,
}

impl Table {
    /// The table with only these columns.
    pub(crate) fn only(&self, head: &[String]) -> Self {
        let at: Vec<_> = head
            .iter()
            .map(|name| self.head.iter().position(|is| is == name).expect("a column of that name"))
            .collect();
        let rows = self.rows.iter().map(|row| at.iter().map(|at| row[*at].clone()).collect()).collect();
        Self { head: head.to_vec(), rows }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", self.head.join(" | "))?;
        writeln!(f, "|{}", "---|".repeat(self.head.len()))?;
        self.rows.iter().try_for_each(|row| writeln!(f, "| {} |", row.join(" | ")))
    }
}

/// Reads a table from the page.
pub(crate) fn read(name: &str) -> Table {
    let text = fs::read_to_string(path(PAGE)).expect("the page");
    let between = text.split_once(&begin(name)).and_then(|(_, rest)| rest.split_once(&end(name)));
    let (between, _) = between.unwrap_or_else(|| panic!("{PAGE} has no table {name}"));
    let cells = |line: &str| {
        let line = line.trim_start_matches("| ").trim_end_matches(" |");
        line.split(" | ").map(str::to_owned).collect::<Vec<_>>()
    };
    let mut lines = between.lines().filter(|line| line.starts_with("| ")).map(cells);
    Table { head: lines.next().expect("a head"), rows: lines.collect() }
}

/// Writes results into `target/recover` and between their markers on the page.
pub(crate) fn write(name: &str, what: &str) {
    // Two tests write to the page, each from its own process.
    let page = File::open(path(PAGE)).expect("the page");
    page.lock().expect("a lock on the page");
    keep(&format!("{name}.md"), what);
    let text = fs::read_to_string(path(PAGE)).expect("the page");
    fs::write(path(PAGE), markers::filled(&text, name, what)).expect("written");
}

/// Writes a file into `target/recover`.
pub(crate) fn keep(file: &str, what: &str) {
    let folder = path("target/recover");
    fs::create_dir_all(&folder).expect("a folder");
    fs::write(folder.join(file), what).expect("written");
}

fn path(name: &str) -> PathBuf {
    functional::root().join(name)
}

fn begin(name: &str) -> String {
    format!("<!-- {name}:begin -->")
}

fn end(name: &str) -> String {
    format!("<!-- {name}:end -->")
}
