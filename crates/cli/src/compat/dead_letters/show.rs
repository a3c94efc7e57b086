//! `pushonce dead-letters show`.

use std::path::PathBuf;

use clap::Args;
use pushonce::Store;
use pushonce::inbox::{Depth, Inbox};

use super::unknown;
use crate::output::{refuse, render};
use crate::show::page::{Extras, Page};
use crate::show::request::{is_stdout, write_data};
use crate::target::Target;
use crate::{BoxError, Output};

#[derive(Debug, Args)]
pub(super) struct Show {
    /// The dead letter's id
    id: String,
    /// Writes the data to this file; - writes only the data to stdout
    #[arg(long, value_name = "FILE")]
    data: Option<PathBuf>,
    /// Includes the request's headers and query, which may be confidential
    #[arg(long)]
    request: bool,
}

impl Show {
    pub(super) fn writes_a_file(&self) -> bool {
        self.data.as_deref().is_some_and(|file| !is_stdout(file))
    }

    pub(super) async fn run(&self, store: &Store, json: bool) -> Result<Output, BoxError> {
        let extras = Extras { values: false, request: self.request };
        let page = match Inbox::new(store).event(&self.id).await? {
            Some(event) => Page::read(store, Target::Event(Box::new(event)), extras, Depth::Named).await?,
            None => None,
        };
        let request = page.as_ref().and_then(|page| page.request.as_ref());
        if let Some(to) = &self.data {
            let Some(request) = request else { return Ok(refuse(&unknown(&self.id))) };
            if let Some(output) = write_data(request.data.as_deref(), to)? {
                return Ok(output);
            }
        }
        let text =
            || page.as_ref().filter(|_| request.is_some()).map_or_else(|| unknown(&self.id), Page::text);
        render(json, &request, text, request.is_none())
    }
}
