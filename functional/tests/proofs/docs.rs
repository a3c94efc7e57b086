//! Checks the links between the docs pages, and the runbook's headings for alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use functional::root;
use pushonce_core::key::spaces::Space;

/// The alerts of the Terraform module, each a heading of the runbook.
const ALERTS: [&str; 15] = [
    "attempts-running-out",
    "backlog-near-retention",
    "backlog-too-old",
    "dead-letter-backlog",
    "dead-lettered",
    "dead-lettered-by-handler",
    "lost",
    "misuse",
    "mixed-tokens",
    "push-failing",
    "push-refused",
    "push-too-slow",
    "unauthorized",
    "unavailable",
    "uncertain",
];

/// Every file below a folder with this extension; none if the folder is missing.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        match path.is_dir() {
            true if !path.ends_with(".terraform") && !path.ends_with("node_modules") => {
                found.extend(files(&path, ending));
            }
            false if path.extension().is_some_and(|is| is == ending) => found.push(path),
            _ => {}
        }
    }
    found.sort();
    found
}

/// The pages at the root, in `docs/` and `terraform/`, and beside the code, benchmarks and tests.
fn pages() -> Vec<PathBuf> {
    let mut pages: Vec<_> =
        fs::read_dir(root()).expect("the root").map(|entry| entry.expect("an entry").path()).collect();
    pages.retain(|path| path.extension().is_some_and(|is| is == "md"));
    let folders =
        ["docs", "terraform", "src", "crates", "examples", "functional/benches", "functional/tests", ".ci"];
    for folder in folders {
        pages.extend(files(&root().join(folder), "md"));
    }
    pages
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The lines of a page that are not code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut code = false;
    page.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        code ^= fence;
        !code && !fence
    })
}

/// The anchors that GitHub gives the headings of a page: lower case, without punctuation, a hyphen for
/// each space, and a number after a repeated name.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut seen = BTreeMap::<String, usize>::new();
    let mut anchors = BTreeSet::new();
    for line in prose(page) {
        let text = line.trim_start_matches('#');
        let level = line.len() - text.len();
        let Some(text) = text.strip_prefix(' ').filter(|_| (1..=6).contains(&level)) else { continue };
        let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
        let name = text.trim().to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-");
        let times = seen.entry(name.clone()).or_default();
        anchors.insert(if *times == 0 { name.clone() } else { format!("{name}-{times}") });
        *times += 1;
    }
    anchors
}

/// The targets of a page's links, except links to other sites.
fn links(page: &str) -> Vec<String> {
    let mut links = Vec::new();
    for line in prose(page) {
        // Code within a line is every other part between backticks, and holds no link.
        let text: String = line.split('`').step_by(2).collect::<Vec<_>>().join("`");
        for rest in text.split("](").skip(1) {
            let target = rest.split(')').next().unwrap_or_default();
            if !target.contains("://") && !target.starts_with("mailto:") {
                links.push(target.to_owned());
            }
        }
    }
    links
}

/// The broken links of a page.
fn broken(path: &Path, page: &str) -> Vec<String> {
    let folder = path.parent().expect("a folder");
    let wrong = |target: &String| {
        let (file, anchor) =
            target.split_once('#').map_or((&**target, None), |(file, anchor)| (file, Some(anchor)));
        let file = if file.is_empty() { path.to_owned() } else { folder.join(file) };
        let leads = match anchor {
            None => file.exists(),
            Some(anchor) if file == path => anchors(page).contains(anchor),
            Some(anchor) => fs::read_to_string(&file).is_ok_and(|page| anchors(&page).contains(anchor)),
        };
        !leads
    };
    let name = path.strip_prefix(root()).unwrap_or(path).display();
    links(page).into_iter().filter(wrong).map(|target| format!("{name}: {target}")).collect()
}

/// The names of the alerts in the Terraform module. Each alert links to the heading of its name.
fn alerts(module: &str) -> BTreeSet<&str> {
    let mut inside = false;
    let mut found = BTreeSet::new();
    for line in module.lines() {
        let opens = line.trim().strip_suffix(" = {");
        match opens.filter(|_| line.starts_with("  ")) {
            Some(name) if name.ends_with("_alerts") => inside = true,
            Some(name) if inside && line.len() - line.trim_start().len() == 4 => {
                found.insert(name);
            }
            _ => inside &= line != "  }",
        }
    }
    found
}

#[test]
fn every_link_leads_somewhere() {
    let pages = pages();
    assert!(pages.len() > 12, "too few pages were found: {pages:?}");
    let read: Vec<_> = pages.iter().map(|path| (path, read(path))).collect();
    assert!(read.iter().map(|(_, page)| links(page).len()).sum::<usize>() > 60, "too few links were found");
    let broken: Vec<_> = read.iter().flat_map(|(path, page)| broken(path, page)).collect();
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_alert_has_a_heading_in_the_runbook() {
    let headings = anchors(&read(&root().join("docs/runbook.md")));
    let missing: Vec<_> = ALERTS.iter().filter(|alert| !headings.contains(**alert)).collect();
    assert!(missing.is_empty(), "docs/runbook.md has no heading for {missing:?}");

    let page = read(&root().join("docs/telemetry.md"));
    let listed = page.lines().filter_map(|line| line.strip_prefix("| [`")?.split_once("`](runbook.md#"));
    let timers = ["not-deferred", "wakes-failing"];
    assert_eq!(
        listed.map(|(name, _)| name).collect::<BTreeSet<_>>(),
        ALERTS.into_iter().chain(timers).collect()
    );

    let module = read(&root().join("terraform/alerts.tf"));
    assert_eq!(alerts(&module), ALERTS.into(), "the alerts of terraform/alerts.tf differ from the list here");
    let links = module.matches("content").count() - module.matches("content {").count();
    assert_eq!(
        module.matches("${var.runbook_url}#${each.key}").count(),
        links,
        "every alert must link to its heading"
    );
}

#[test]
fn broken_links_and_missing_headings_are_found() {
    let page = "# One\n## Two: `x` & y\n## One\n```\n# no heading, [no](link)\n```\n[a](#one-1) [b](#two-x--y) `[c](#not)` [d](#three) [e](no.md) [f](https://x#y)\n";
    assert_eq!(anchors(page).into_iter().collect::<Vec<_>>(), ["one", "one-1", "two-x--y"]);
    let path = root().join("docs/page.md");
    assert_eq!(broken(&path, page), ["docs/page.md: #three", "docs/page.md: no.md"]);
    let module = "locals {\n  more = {\n    none = {\n    }\n  }\n  log_alerts = {\n    lost = {\n      x = {\n      }\n    }\n    dead-lettered = {\n    }\n  }\n  other = {\n    no = {\n";
    assert_eq!(alerts(module).into_iter().collect::<Vec<_>>(), ["dead-lettered", "lost"]);
}

#[test]
fn the_manual_needs_no_page_outside_it() {
    let pages = files(&root().join("docs"), "md").into_iter().filter(|page| !page.ends_with("SUMMARY.md"));
    for page in pages {
        let outside: Vec<_> = links(&read(&page)).into_iter().filter(|link| link.starts_with("..")).collect();
        assert!(outside.is_empty(), "{}: {outside:?}", page.display());
    }
}

#[test]
fn each_hard_scenario_names_a_test_that_exists() {
    let folders = ["crates/testing/src/laws", "tests", "functional/tests"];
    let sources: String =
        folders.iter().flat_map(|folder| files(&root().join(folder), "rs")).map(|path| read(&path)).collect();
    let page = read(&root().join("docs/maturity.md"));
    let named: Vec<_> =
        page.lines().filter_map(|line| Some(line.strip_suffix("` |")?.rsplit_once('`')?.1)).collect();
    assert_eq!(named.len(), 16);
    let missing: Vec<_> = named.iter().filter(|name| !sources.contains(&format!("fn {name}("))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn the_architecture_names_files_and_functions_that_exist() {
    let page = read(&root().join("ARCHITECTURE.md"));
    let quoted = |text: &str| text.split('`').skip(1).step_by(2).map(str::to_owned).collect::<Vec<_>>();
    let resolve = |path: &str| match path.split_once('/') {
        Some(("core", rest)) => format!("crates/core/src/{rest}"),
        Some(("proxy", rest)) => format!("crates/cli/src/proxy/{rest}"),
        _ => path.to_owned(),
    };
    let trees = ["src", "crates", "functional", "packages"].map(|folder| root().join(folder));
    let sources: Vec<_> = ["rs", "py", "ts"]
        .iter()
        .flat_map(|ending| trees.iter().flat_map(|tree| files(tree, ending)))
        .collect();
    let (mut missing, mut functions) = (Vec::new(), 0);
    for line in prose(&page) {
        for name in quoted(line).into_iter().filter(|name| !name.contains(['*', ' '])) {
            // A name without its whole path stands beside a folder or another file, so only its end is checked.
            let is_file = [".rs", ".py", ".ts"].iter().any(|ending| name.ends_with(ending));
            let is_found = root().join(resolve(&name)).exists()
                || sources.iter().any(|path| path.ancestors().any(|path| path.ends_with(&name)));
            missing.extend(((is_file || name.contains('/')) && !is_found).then_some(name));
        }
        if let ["", _, file, names, ""] = line.split('|').collect::<Vec<_>>()[..]
            && let [file] = &quoted(file)[..]
            && file.ends_with(".rs")
        {
            let source = read(&root().join(resolve(file)));
            let is_defined =
                |name: &String| ["(", "<"].iter().any(|next| source.contains(&format!("fn {name}{next}")));
            functions += quoted(names).len();
            missing.extend(quoted(names).into_iter().filter(|name| !is_defined(name)));
        }
    }
    assert!(
        missing.is_empty() && functions > 25,
        "of {functions} functions and all files, these are missing: {missing:?}"
    );
}

/// Outside the core, only a `Space` can make a key of pushonce's own.
#[test]
fn one_table_lists_every_key_space() {
    let page = read(&root().join("src/inbox/README.md"));
    let table = page.split_once("\n## Key spaces\n").unwrap().1.split_once("\n## ").unwrap().0;
    let listed = table.lines().filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0.to_owned()));
    let mut listed = Vec::from_iter(listed);
    listed.sort();
    let spaces = BTreeSet::from_iter(Space::ALL.iter().map(|space| space.consumer().to_string()));
    assert_eq!(listed, Vec::from_iter(spaces));

    // `others` is a label of metrics and counts, under which no record is stored.
    for file in files(&root().join("crates/core/src"), "rs") {
        for (_, name) in read(&file).lines().filter_map(|line| line.split_once("Consumer::reserved(")) {
            assert!(
                name.starts_with("\"others\"") || file.ends_with("spaces.rs"),
                "{}: {name}",
                file.display()
            );
        }
    }
}

#[test]
fn what_only_reads_imports_nothing_that_writes() {
    for folder in ["src/layer/read", "src/inbox/list", "src/inbox/state"] {
        let sources = files(&root().join(folder), "rs");
        assert!(!sources.is_empty(), "{folder}");
        for (file, source) in sources.iter().map(|file| (file.display(), read(file))) {
            for writer in [
                "change::",
                "admit::",
                "upsert",
                ".amend(",
                ".swap(",
                ".update(",
                ".delete(",
                ".write(&store",
            ] {
                assert!(!source.contains(writer), "{file} has `{writer}`");
            }
        }
    }
}

#[test]
fn no_test_is_ignored() {
    let folders = ["src", "crates", "tests", "functional"];
    let sources = folders.iter().flat_map(|folder| files(&root().join(folder), "rs"));
    let ignored: Vec<_> = sources.filter(|path| read(path).contains(concat!("#[", "ignore"))).collect();
    assert!(ignored.is_empty(), "{ignored:?}");
}
