//! Prints lists page by page, as a table or as one JSON object per line.

use std::io::{self, Write as _};
use std::ops::ControlFlow;

use clap::Args;
use indicatif::ProgressBar;
use pushonce::store::{Page, StoreError};
use pushonce_submit::Listed;
use serde::Serialize;

use crate::output::{chain, line, unless_closed};
use crate::progress;
use crate::store::retry;
use crate::table::PagedTable;
use crate::{BoxError, Output};

/// How many records the store reads for a page.
const MAX_PAGE_SIZE: usize = 500;
/// The smallest page. The filter may match only a few of its records.
const MIN_PAGE_SIZE: usize = 50;

#[derive(Debug, Args)]
pub(crate) struct Limit {
    /// Maximum count
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

impl Limit {
    pub(crate) fn get(&self) -> usize {
        self.limit.unwrap_or(usize::MAX)
    }
}

/// One line of a list.
pub(crate) trait Row: Serialize {
    /// The names of the columns.
    const HEAD: &'static [&'static str];
    fn cells(&self) -> Vec<String>;
}

/// Prints the matching rows of all pages. `what` names a row in errors.
///
/// # Errors
/// The store failed, or a record was unreadable. The second error comes after all other rows.
pub(crate) async fn list<R: Row>(
    json: bool,
    limit: &Limit,
    what: &str,
    matches: impl Fn(&R) -> bool,
    pages: impl AsyncFn(&Page) -> Result<Listed<R>, StoreError>,
) -> Result<Output, BoxError> {
    let mut left = limit.get();
    let mut page = Page { after: None, limit: left.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE) };
    let mut table = PagedTable::new(R::HEAD);
    let (mut found, mut unreadable) = (0, 0);
    // Starts after the first page, because most lists are short.
    let mut progress = None;
    while left > 0 {
        let listed = retry(async || pages(&page).await).await?;
        let mut rows = Vec::new();
        for row in listed.found {
            match row {
                Ok(row) if !matches(&row) => {}
                Ok(row) if rows.len() < left => rows.push(row),
                Ok(_) => break,
                Err(error) => {
                    unreadable += 1;
                    let say = || writeln!(io::stderr(), "pushonce: {what}: {}", chain(&error));
                    // If stderr fails, there is nowhere to report it.
                    let _ =
                        progress.as_ref().map_or_else(say, |progress: &ProgressBar| progress.suspend(say));
                }
            }
        }
        (left, found) = (left - rows.len(), found + rows.len());
        let text = page_text(json, &mut table, &rows)?;
        let write = || unless_closed(io::stdout().write_all(text.as_bytes()));
        if progress.as_ref().map_or_else(write, |progress| progress.suspend(write))? == ControlFlow::Break(())
        {
            return Ok(Output::default());
        }
        let Some(next) = listed.next else { break };
        page.after = Some(next);
        progress.get_or_insert_with(|| progress::start(None, "found")).inc(rows.len() as u64);
    }
    drop(progress);
    match unreadable {
        0 if found == 0 && !json => Ok(Output { text: "Nothing found.\n".to_owned(), refused: false }),
        0 => Ok(Output::default()),
        1 => Err("one record is unreadable".into()),
        many => Err(format!("{many} records are unreadable").into()),
    }
}

/// Prints rows that are already read, or `nothing` if there are none.
pub(crate) fn print_rows<R: Row>(json: bool, rows: &[R], nothing: &str) -> Result<Output, BoxError> {
    let text = match rows {
        [] if !json => nothing.to_owned(),
        _ => page_text(json, &mut PagedTable::new(R::HEAD), rows)?,
    };
    Ok(Output { text, refused: false })
}

/// Like [`print_rows`], a page at a time, because the text of many rows takes more memory than they do.
pub(crate) fn print_many<R: Row>(json: bool, rows: &[R], nothing: &str) -> Result<Output, BoxError> {
    if rows.len() <= MAX_PAGE_SIZE {
        return print_rows(json, rows, nothing);
    }
    let mut table = PagedTable::new(R::HEAD);
    for rows in rows.chunks(MAX_PAGE_SIZE) {
        if unless_closed(io::stdout().write_all(page_text(json, &mut table, rows)?.as_bytes()))?.is_break() {
            break;
        }
    }
    Ok(Output::default())
}

fn page_text<R: Row>(json: bool, table: &mut PagedTable, rows: &[R]) -> Result<String, BoxError> {
    match json {
        true => rows.iter().map(line).collect(),
        false => Ok(table.page(&rows.iter().map(Row::cells).collect::<Vec<_>>())),
    }
}
