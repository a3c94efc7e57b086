//! Reports which laws and tests passed on which server, for the summary of a suite.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;

/// Reports that `server` keeps a law of the store contract. Call it last, so that a failure isn't counted.
pub fn law(server: &str, name: &str) {
    append(server, "law", name);
}

/// Reports a law that does not apply to `server` and did not run.
pub fn waived(server: &str, name: &str) {
    append(server, "waived", name);
}

/// Reports that a test on `server` passed. Call it last, so that a failure isn't counted.
pub fn test(server: &str, name: &str) {
    append(server, "test", name);
}

fn append(server: &str, kind: &str, name: &str) {
    // Outside a suite there is no summary.
    let Some(report) = env::var_os("PUSHONCE_TEST_REPORT") else { return };
    let path = Path::new(&report).join("ran");
    // One write per line in append mode, because many processes write to this file.
    let written = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .and_then(|mut file| file.write_all(format!("{server}\t{kind}\t{name}\n").as_bytes()));
    assert!(written.is_ok(), "can't write to {}: {written:?}", path.display());
}
