//! `pushonce`, the CLI for operators, and the proxy for services in any language. It shows and changes the events,
//! keys and tasks of any store.
//!
//! ```text
//! $ export PUSHONCE_STORE=postgres://app:secret@host/orders
//! $ pushonce show orders:po-1
//! ```
//!
//! It needs the same permissions on the store as the service, and can't see a store in memory. Results go to stdout,
//! and an error is one line on stderr.
//!
//! Each subcommand is a module with its arguments and a `run`.

mod actions;
mod change;
mod check;
mod check_report;
mod console;
mod doctor;
mod duration;
mod event_row;
mod failures;
mod filter;
mod finding;
mod google;
mod headers;
mod help;
mod key_text;
mod list;
mod local;
mod lookup;
mod near_miss;
mod new;
mod output;
mod pattern;
mod progress;
mod proxy;
mod pubsub;
mod purge;
mod push;
mod queue;
mod receive;
mod redrive;
mod replay;
mod rows;
mod scan;
mod schema;
mod show;
mod signal;
mod store;
mod subscribe;
mod survey;
mod table;
mod target;
mod tasks;
#[cfg(test)]
mod tests;
mod uncertain;

use std::error::Error;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

/// With the commit, where `build.rs` could find it.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("PUSHONCE_COMMIT"));

/// With it `pushonce proxy` needs a sixth less CPU time for a message.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Inspects and repairs the events in your store, and deduplicates requests for services in any language.
///
/// Exit codes: 0 success; 1 a failed check, or something is refused or not found; 2 an error (invalid arguments, unreadable input, a failing
/// store).
#[derive(Parser)]
#[command(name = "pushonce", version = VERSION, about, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    New(new::New),
    Subscribe(subscribe::Subscribe),
    Push(push::Push),
    Run(proxy::run::Run),
    Proxy(proxy::Proxy),
    Doctor(doctor::Doctor),
    Failures(failures::Failures),
    List(list::List),
    Show(show::Show),
    Replay(replay::Replay),
    Receive(receive::Receive),
    Redrive(redrive::Redrive),
    Signal(signal::Signal),
    Cancel(change::cancel::Cancel),
    Discard(change::discard::Discard),
    Reset(change::reset::Reset),
    Erase(change::erase::Erase),
    Console(console::Console),
    Check(check::Check),
    Schema(schema::Schema),
    Dismiss(change::dismiss::Dismiss),
    Tasks(tasks::Tasks),
    Purge(purge::Purge),
    #[cfg(unix)]
    #[command(hide = true)]
    Keeper(proxy::run::keeper::Keeper),
    #[cfg(unix)]
    #[command(hide = true)]
    Function(proxy::function::Function),
    #[command(hide = true)]
    Rehearse(proxy::rehearse::Rehearse),
}

/// The output of a subcommand, and whether its exit code is 1.
#[derive(Default)]
struct Output {
    text: String,
    refused: bool,
}

type BoxError = Box<dyn Error + Send + Sync>;

fn main() -> ExitCode {
    let cli = Cli::from_arg_matches(&help::with_groups(Cli::command()).get_matches());
    let result = match cli.unwrap_or_else(|error| error.exit()).command {
        Command::Check(check) => check.run(),
        Command::Doctor(doctor) => store::run(doctor.run()),
        Command::Failures(failures) => store::run(failures.run()),
        Command::List(list) => store::run(list.run()),
        Command::Show(show) => store::run(show.run()),
        Command::Cancel(cancel) => store::run(cancel.run()),
        Command::Discard(discard) => store::run(discard.run()),
        Command::Dismiss(dismiss) => store::run(dismiss.run()),
        Command::Reset(reset) => store::run(reset.run()),
        Command::Erase(erase) => store::run(erase.run()),
        Command::Subscribe(subscribe) => store::run(subscribe.run()),
        Command::Receive(receive) => store::run(receive.run()),
        Command::Redrive(redrive) => store::run(redrive.run()),
        Command::Purge(purge) => store::run(purge.run()),
        Command::Signal(signal) => store::run(signal.run()),
        Command::Replay(replay) => store::run(replay.run()),
        Command::Tasks(tasks) => store::run(tasks.run()),
        Command::Proxy(proxy) => proxy.run(),
        Command::Run(run) => return exit_code(run.run()),
        #[cfg(unix)]
        Command::Keeper(keeper) => return exit_code(keeper.run()),
        #[cfg(unix)]
        Command::Function(function) => return exit_code(function.run()),
        Command::Rehearse(rehearse) => return exit_code(rehearse.run()),
        Command::Push(push) => store::run(push.run()),
        Command::New(new) => new.run(),
        Command::Schema(schema) => store::run(async { schema.run() }),
        Command::Console(console) => store::run(console.run()),
    };
    let printed = result.and_then(|output| {
        let written = output::unless_closed(io::stdout().write_all(output.text.as_bytes()));
        Ok(written.map(|_| output.refused)?)
    });
    exit_code(printed.map(|refused| ExitCode::from(u8::from(refused))))
}

fn exit_code(result: Result<ExitCode, BoxError>) -> ExitCode {
    result.unwrap_or_else(|error| {
        output::print_error(&*error);
        ExitCode::from(2)
    })
}
