//! Completes the samples of the README and of `docs/`, so that they can run as doc tests.
//!
//! A page has what a sample needs in a comment before it, because GitHub would show the hidden lines of a doc test. The
//! line `...` of the comment is the place of the sample.
//!
//! It also writes the programs that `src/starters.rs` and `src/guides.rs` include.

use std::path::{Path, PathBuf};
use std::{env, fs};

const COMMENT: &str = "<!-- around the sample:";
const PROGRAMS: [&str; 10] = [
    "first-service",
    "order",
    "newest",
    "signals",
    "approval",
    "reminders",
    "slow-job",
    "vendor-job",
    "nightly-job",
    "import",
];
const OTHER_PAGES: [&str; 2] = ["README.md", "crates/testing/src/laws/write-a-store.md"];
/// The samples and the scaffold of the last release, which must keep working.
const FROZEN: &str = "compat/manual";
const TEMPLATE: &str = "../crates/cli/src/new/service/main.rs";

fn main() {
    let (root, out) = (Path::new(".."), PathBuf::from(env::var("OUT_DIR").expect("cargo sets it")));
    // A new page with samples is listed there.
    println!("cargo::rerun-if-changed=src/pages.rs");
    write_pages(list(&root.join("docs")).chain(OTHER_PAGES.map(|page| root.join(page))), &out);
    write_starters(&root.join("docs"), Path::new(TEMPLATE), &out);

    let (frozen, out) = (Path::new(FROZEN), out.join("released"));
    fs::create_dir_all(&out).expect("a place for the released samples");
    write_pages(list(frozen), &out);
    write_starters(frozen, &frozen.join("template.rs"), &out);
}

fn list(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).expect("the docs").map(|entry| entry.expect("a page").path())
}

fn write_pages(files: impl Iterator<Item = PathBuf>, out: &Path) {
    let pages = files.filter(|path| path.extension().is_some_and(|is| is == "md"));
    // A benchmark writes its page, which must not rebuild every other benchmark.
    for page in pages.filter(|path| !path.to_string_lossy().ends_with("benchmarks.md")) {
        println!("cargo::rerun-if-changed={}", page.display());
        let text = fs::read_to_string(&page).expect("a page");
        let name = page.file_name().expect("a name");
        fs::write(out.join(name), completed(&text)).expect("a place for the page");
    }
}

fn write_starters(docs: &Path, template: &Path, out: &Path) {
    for name in PROGRAMS {
        let page = fs::read_to_string(docs.join(format!("{name}.md"))).expect("a guide");
        let blocks =
            page.split("```rust").skip(1).filter_map(|rest| rest.split_once('\n')?.1.split("```").next());
        let program = with_providers(&blocks.collect::<String>());
        fs::write(out.join(format!("{name}.rs")), program).expect("a place for its program");
    }

    println!("cargo::rerun-if-changed={}", template.display());
    let template = fs::read_to_string(template).expect("the template");
    // `include!` rejects inner doc comments.
    let template = template.replace("//!", "//").replace("%name%", "shop");
    fs::write(out.join("template.rs"), template).expect("a place for the template");
}

/// A guide's stand-in for a provider only prints. If it gets an idempotency key, `guides.rs` must see that too.
fn with_providers(program: &str) -> String {
    let (mut key, mut lines) = (None, Vec::new());
    for line in program.lines() {
        lines.push(
            key.map_or(line.to_owned(), |key| line.replace("println!(", &format!("provider!({key}, "))),
        );
        key = ["_idempotency_key", "idempotency_key"]
            .into_iter()
            .find(|key| line.contains(&format!(" {key}: String")));
    }
    lines.join("\n")
}

fn completed(page: &str) -> String {
    let mut lines = page.lines();
    let mut whole = Vec::new();
    while let Some(line) = lines.next() {
        if line != COMMENT {
            whole.push(line.to_owned());
            continue;
        }
        let around: Vec<_> =
            lines.by_ref().take_while(|line| *line != "-->").map(|line| format!("# {line}")).collect();
        let at = around.iter().position(|line| line == "# ...").expect("a line for the sample");
        whole.extend(lines.next().map(str::to_owned)); // the fence
        let sample: Vec<_> = lines.by_ref().take_while(|line| *line != "```").map(str::to_owned).collect();
        // Its imports are also for the lines around it.
        let begins = ["use ", "    ", "}"];
        let is_import =
            |line: &&String| line.is_empty() || begins.iter().any(|begin| line.starts_with(begin));
        let imports = sample.iter().take_while(is_import).count();
        whole.extend_from_slice(&sample[..imports]);
        whole.extend_from_slice(&around[..at]);
        whole.extend_from_slice(&sample[imports..]);
        whole.extend_from_slice(&around[at + 1..]);
        whole.push("```".to_owned());
    }
    whole.join("\n")
}
