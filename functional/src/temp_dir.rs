//! A temporary directory for one test.

use std::path::{Path, PathBuf};

/// Dropping it deletes the directory with its files.
#[derive(Debug)]
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory with a unique name that contains `purpose`.
    pub fn new(purpose: &str) -> Self {
        let name = format!("pushonce-{purpose}-{:016x}", pushonce_core::random::number());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path).expect("a directory for temporary files");
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The connection URL of a SQLite store in this directory.
    pub fn sqlite_url(&self) -> String {
        format!("sqlite://{}", self.0.join("keys.db").display())
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
