//! Compares pushonce with a Python library, a handwritten service, bare axum and the bare writes, on the same servers
//! and under the same load.
//!
//! Run `make compare`, or after that `functional/with-servers cargo bench -p functional --bench compare -- [PART..]`.
//! A part is `latency`, `features`, `throughput`, or a store for the comparison on loopback. `PUSHONCE_SCALE=0.01`
//! makes a quick trial. A complete part updates `docs/benchmarks.md`, and all four stores also `results.md` beside this
//! file. Other results go to `target/compare/`.

mod contender;
mod distance;
mod distant_service;
mod entry;
mod found;
mod machine;
mod measure;
mod page;
mod pipelined;
mod process;
#[expect(dead_code, reason = "only the overload benchmark stalls it")]
#[path = "../overload/relay.rs"]
mod relay;
mod rest;
mod serve;
mod verdict;

use functional::{load, proxy, root, subject};

use std::process::{Command, ExitCode};

use tokio::signal::unix::{SignalKind, signal};

use crate::contender::{Backend, Contender, release_cli};
use crate::entry::folder;
use crate::found::Found;
use crate::measure::{IN_FLIGHT, Plan};

fn main() -> ExitCode {
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    // This thread starts all processes, because the kernel ends some of them with the thread that started them.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        if let [word, contender, address, port, connections] = &*arguments
            && word == "serve"
        {
            let number = |text: &str| text.parse().expect("a number");
            serve::serve(contender, address, port.parse().expect("a port"), number(connections)).await;
            return ExitCode::SUCCESS;
        }
        if let [word, mode, store, port] = &*arguments
            && word == "serve-distant"
        {
            distant_service::serve(mode, store, port.parse().expect("a port")).await;
            return ExitCode::SUCCESS;
        }
        let parts: Vec<&str> = distance::PARTS.into_iter().chain(Backend::ALL.map(Backend::name)).collect();
        if let Some(unknown) = arguments.iter().find(|part| !parts.contains(&part.as_str())) {
            eprintln!("unknown part `{unknown}`: choose from {}", parts.join(", "));
            return ExitCode::FAILURE;
        }
        let mut terminated = signal(SignalKind::terminate()).expect("a signal");
        tokio::select! {
            () = compare(&arguments) => ExitCode::from(u8::from(verdict::has_missed())),
            _ = terminated.recv() => ExitCode::FAILURE,
            _ = tokio::signal::ctrl_c() => ExitCode::FAILURE,
        }
    })
}

async fn compare(wanted: &[String]) {
    let scale = std::env::var("PUSHONCE_SCALE")
        .map_or(1.0, |scale| scale.parse().expect("PUSHONCE_SCALE is a number"));
    let plan = Plan::of(scale);
    let stores = Backend::ALL
        .into_iter()
        .filter(|store| wanted.is_empty() || wanted.iter().any(|name| name == store.name()));
    let machine = machine::described();
    println!("{machine}\n{plan:?}");
    let runs = |part: &str| wanted.is_empty() || wanted.iter().any(|name| name == part);
    for part in distance::PARTS.into_iter().filter(|part| runs(part)) {
        let table = distance::run(part, scale).await;
        println!("\n{table}");
        if scale >= 1.0 {
            page::fill(part, &table);
        }
    }
    if !Backend::ALL.into_iter().any(|store| runs(store.name())) {
        return;
    }
    let mut found = Found::default();
    for store in stores {
        let tried = measure::workers(store, plan).await;
        let workers = tried[0].0;
        found.workers.push((store, tried));
        for in_flight in IN_FLIGHT {
            found.turns.extend(measure::turns(store, in_flight, workers, plan).await);
            eprintln!("{store}, {in_flight} in flight: done");
        }
        for contender in &store.contenders() {
            if ![Contender::Calls, Contender::Loop].contains(contender) {
                measure::forget(store).await;
                found.rests.push(rest::at_rest(*contender, store, workers, plan).await);
            }
        }
        // Report now, in case a later store fails.
        let _ = found.write_csv();
        eprintln!("{store}, at rest: done");
    }
    let is_whole = scale >= 1.0 && Backend::ALL.into_iter().all(|store| runs(store.name()));
    report(&found, &machine, plan, is_whole);
}

fn report(found: &Found, machine: &str, plan: Plan, is_whole: bool) {
    let ratios = verdict::ratios(&found.turns);
    let left_out = if release_cli().exists() {
        ""
    } else {
        " The proxy is left out, because this run had no release build of the CLI."
    };
    let figures = [
"# Full results of `make compare`".to_owned(),
        format!("[Benchmarks](../../../docs/benchmarks.md#method) describes the method. \"Two calls\" are pushonce's two writes, sent by the driver alone.{left_out}"),
"![Throughput and p99 by store](results.png)".to_owned(),
        format!(
            "{machine} Each figure is the median of {} turns of {:?}; the lowest and the highest turn are in brackets.",
            plan.rounds, plan.window
        ),
        format!("## pushonce compared with the others\n\n{}", page::times(&ratios)),
        format!("## Throughput\n\n{}", page::throughput(&found.turns)),
        format!("## Trips, start and memory\n\n{}", page::at_rest(&found.rests, plan.messages)),
        format!("## Settings of the Python peer\n\n{}", page::settings(&found.workers)),
    ]
.map(|section| format!("{}\n", section.trim_end())).join("\n");
    println!("{figures}\n{}", page::targets(&ratios, &found.rests));
    let [to, docs] = ["functional/benches/compare", "docs"]
        .map(|path| if is_whole { root().join(path) } else { folder() });
    let figures_file = found.write_csv();
    std::fs::write(to.join("results.md"), figures).expect("a file");
    if is_whole {
        page::write_summary(&found.turns, &ratios, &found.rests);
    }
    let mut plot = Command::new(root().join("target/compare/venv/bin/python"));
    plot.arg(root().join("functional/benches/compare/plot.py")).args([
        &figures_file,
        &to.join("results.png"),
        &docs.join("benchmarks-postgres.png"),
    ]);
    let drawn = plot.env("MPLCONFIGDIR", folder()).status().expect("python");
    assert!(drawn.success(), "the plot was not drawn");
    println!("written: {} and its plot", to.join("results.md").display());
}
