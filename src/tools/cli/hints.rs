//! Suggests a valid command line for one that is spelled as in other tools. Clap itself only corrects typing errors.

use clap::Command;
use clap::error::ErrorKind;

/// A word that users try, and what to write instead.
const SYNONYMS: &[(&str, &str)] = &[
    ("version", "--version"),
    ("--json", "--output json"),
    ("--format", "--output"),
    ("--file", "--config"),
    ("-f", "--config"),
    ("--token", "--token-file"),
    ("--url", "--server"),
    ("--host", "--server"),
    ("--brokers", "--kafka"),
    ("--bootstrap-server", "--kafka"),
    ("--bootstrap-servers", "--kafka"),
    ("--count", "-n"),
    ("--times", "--repeat"),
    ("--follow", "--watch"),
    ("--watch", "--follow"),
    ("--from", "--since"),
    ("--to", "--until"),
    ("--force", "--yes"),
    ("validate", "check"),
    ("verify", "check"),
    ("list", "check"),
    ("describe", "check"),
    ("ls", "list"),
    ("history", "list"),
    ("status", "list"),
    ("get", "show"),
    ("print", "show"),
    ("dump", "show"),
    ("new", "init"),
    ("generate", "init"),
    ("init", "config init"),
    ("check", "config check"),
    ("validate", "config check"),
    ("apply", "config apply"),
    ("start", "local"),
    ("up", "local"),
    ("run", "node"),
    ("serve", "node"),
    ("nodes", "members"),
    ("health", "status --check"),
    ("events", "history"),
    ("outages", "history --kind outage"),
    ("tail", "outputs --follow"),
    ("consume", "outputs"),
    ("backup", "state export"),
    ("restore", "state import"),
    ("drills", "drill list"),
];

/// A word that users leave out, before the value that it introduces.
const OMISSIONS: &[&str] = &["run", "--node", "--device", "--config"];

/// Returns the first valid command line that differs from `words` by one synonym or one added word.
pub(crate) fn hint(parser: &Command, words: &[String]) -> Option<String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let edited = |index: usize, removed: usize, new: &'static str| {
        [&words[..index], &new.split(' ').collect::<Vec<_>>(), &words[index + removed..]].concat()
    };
    let indexed = || words.iter().copied().enumerate();
    let replaced = indexed().flat_map(|(index, word)| {
        SYNONYMS.iter().filter(move |(wrong, _)| *wrong == word).map(move |(_, right)| edited(index, 1, right))
    });
    let completed = indexed().skip(1).flat_map(|(index, word)| {
        let fits = move |missing: &&&str| (**missing == "--config") == word.ends_with(".toml");
        OMISSIONS.iter().filter(fits).map(move |missing| edited(index, 0, missing))
    });
    let is_valid = |line: &Vec<&str>| match parser.clone().try_get_matches_from(["hotspare"].iter().chain(line)) {
        Ok(_) => true,
        Err(error) => error.kind() == ErrorKind::DisplayVersion,
    };
    replaced.chain(completed).find(is_valid).map(|line| format!("hotspare {}", line.join(" ")))
}
