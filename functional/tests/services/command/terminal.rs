//! Tests the output that only a terminal gets: a bold head and the progress.

use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::process::Stdio;

use functional::wait::DEADLINE;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::command::fixture::Asked;
use crate::command::program::program;

const BOLD: &str = "\u{1b}[1m";

/// Runs the program with a terminal as stdout, stderr or both. Returns the output of the terminal and of the pipes.
async fn shown(asked: &Asked, arguments: &[&str], out: bool, err: bool, no_color: bool) -> (String, String) {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let end = || Stdio::from(OpenOptions::new().read(true).write(true).open(&name).unwrap());
    let mut command = program(arguments, &asked.variables);
    if no_color {
        command.env("NO_COLOR", "1");
    }
    command.stdin(Stdio::null());
    command.stdout(if out { end() } else { Stdio::piped() });
    command.stderr(if err { end() } else { Stdio::piped() });
    let child = command.spawn().unwrap();
    // Closes our end of the terminal, or reading from it would never end.
    drop(command);
    let reader = tokio::task::spawn_blocking(move || {
        let (mut terminal, mut bytes) = (File::from(terminal), Vec::new());
        // Reading from a closed terminal ends with EIO.
        let _ = terminal.read_to_end(&mut bytes);
        String::from_utf8(bytes).unwrap()
    });
    let ended = tokio::task::spawn_blocking(|| child.wait_with_output().unwrap());
    let ended = tokio::time::timeout(DEADLINE, ended).await.expect("it ends").unwrap();
    assert_eq!(ended.status.code(), Some(0), "{}", String::from_utf8_lossy(&ended.stderr));
    let terminal = tokio::time::timeout(DEADLINE, reader).await.expect("the terminal ends").unwrap();
    let piped = [ended.stdout, ended.stderr].concat();
    (terminal, String::from_utf8(piped).unwrap())
}

#[tokio::test]
async fn a_table_head_is_bold_only_on_a_terminal() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    for arguments in [&["list", "--status", "done"][..], &["show", "orders:po-1"]] {
        let (terminal, _) = shown(&asked, arguments, true, false, false).await;
        assert!(terminal.contains(BOLD) && terminal.contains("po-1"), "{terminal:?}");
        let (terminal, _) = shown(&asked, arguments, true, false, true).await;
        assert!(!terminal.contains('\u{1b}') && terminal.contains("po-1"), "{terminal:?}");
        let (_, piped) = shown(&asked, arguments, false, true, false).await;
        assert!(!piped.contains('\u{1b}') && piped.contains("po-1"), "{piped:?}");
    }
}

#[tokio::test]
async fn a_purge_shows_progress_only_on_a_terminal() {
    let asked = Asked::sqlite().await;
    asked.done("orders", "po-1").await;
    let (terminal, piped) = shown(&asked, &["purge"], false, true, false).await;
    assert!(terminal.contains("deleted 0"), "{terminal:?}");
    assert_eq!(piped, "Deleted: 0.\n");
    let (terminal, piped) = shown(&asked, &["purge"], true, false, false).await;
    assert_eq!((terminal.trim_end(), &*piped), ("Deleted: 0.", ""));
}

#[tokio::test]
async fn progress_does_not_break_the_lines_of_a_list() {
    let asked = Asked::sqlite().await;
    asked.many(520).await;
    let (terminal, piped) =
        shown(&asked, &["list", "--status", "done", "--scan", "--json"], false, true, false).await;
    assert!(terminal.contains("scanned"), "{terminal:?}");
    assert_eq!(piped.lines().count(), 520);
    // Both on one terminal: the progress is erased before lines are written.
    let (terminal, _) =
        shown(&asked, &["list", "--status", "done", "--scan", "--json"], true, true, false).await;
    let whole = |line: &&str| line.trim_end().ends_with('}') && line.contains(r#"{"event_status":"done""#);
    assert_eq!(terminal.lines().filter(whole).count(), 520);
}
