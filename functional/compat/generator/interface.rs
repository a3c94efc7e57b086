//! Reads the subcommands, flags, values and variables from the CLI's help.

use functional::process::plain;
use functional::programs::program;

use crate::recording::Flag;

/// The first page of the help hides some of these, and groups the others.
const COMMANDS: &str = "new push run proxy doctor failures list show replay signal cancel discard reset erase console \
    check schema subscribe receive redrive dismiss tasks purge";

pub(crate) async fn record() -> Vec<Flag> {
    let mut commands: Vec<_> = COMMANDS.split(' ').map(str::to_owned).collect();
    let mut flags = Vec::<Flag>::new();
    while let Some(command) = commands.pop() {
        let output = plain(&program("pushonce")).args(command.split_whitespace()).arg("-h").output().await;
        let help = String::from_utf8(output.unwrap().stdout).unwrap();
        let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = listed.map_while(|line| line.split_whitespace().next()).filter(|name| *name != "help");
        commands.extend(names.map(|name| format!("{command} {name}").trim().to_owned()));
        let first = flags.len();
        for line in help.lines() {
            let mut words = line.split_whitespace().skip_while(|word| word.len() == 3 && word.ends_with(','));
            if let Some(name) = words.next().filter(|word| word.starts_with("--") && word.len() > 2) {
                let takes_value = words.next().is_some_and(|word| word.starts_with('<'));
                // An optional value is shown as `--strict[=<BOOL>]`.
                let name = name.split('[').next().unwrap().to_owned();
                flags.push(Flag { command: command.clone(), name, takes_value, ..Flag::default() });
            }
            let Some(flag) = flags[first..].last_mut() else { continue };
            let note = |start| line.split_once(start).and_then(|(_, rest)| rest.split([']', '=']).next());
            flag.variable = note("[env: ").map(str::to_owned).or(flag.variable.take());
            flag.values
                .extend(note("[possible values: ").iter().flat_map(|all| all.split(", ")).map(str::to_owned));
        }
    }
    flags
}
