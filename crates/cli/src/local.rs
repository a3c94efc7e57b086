//! Lets the commands in a folder find the proxy that was started there.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::PathBuf;

use http::Uri;
use serde::{Deserialize, Serialize};

use crate::BoxError;

/// The proxy holds a lock on it, so the file of a killed one is ignored.
const FILE: &str = ".pushonce-run";

#[derive(Serialize, Deserialize)]
pub(crate) struct LocalService {
    pub(crate) url: String,
    /// The store's URL without its credentials.
    pub(crate) store_name: String,
    /// `None` unless the URL alone, without a secret, opens the store.
    pub(crate) store: Option<String>,
    pub(crate) routes: Option<PathBuf>,
}

/// Removes the file when it is dropped.
pub(crate) struct Registration {
    _locked: File,
}

impl LocalService {
    /// Completes a path with the URL of the service in this folder, and then also returns the file of its routes.
    pub(crate) fn locate(url: &Uri) -> Result<(Uri, Option<PathBuf>), BoxError> {
        if url.authority().is_some() {
            return Ok((url.clone(), None));
        }
        let local = Self::find().ok_or(
            "no `pushonce run` is serving in this folder: start it or `pushonce proxy`, or give a URL such as http://localhost:8080/charge",
        )?;
        Ok((format!("{}{url}", local.url).parse()?, local.routes))
    }

    pub(crate) fn find() -> Option<Self> {
        let file = File::open(FILE).ok()?;
        let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        is_running.then(|| serde_json::from_reader(io::BufReader::new(file)).ok()).flatten()
    }

    /// Fails if the folder is read-only, or has another running service.
    pub(crate) fn register(&self) -> io::Result<Registration> {
        let mut file = File::options().create(true).write(true).truncate(false).open(FILE)?;
        file.try_lock()?;
        file.set_len(0)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        Ok(Registration { _locked: file })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let _ = fs::remove_file(FILE);
    }
}
