//! Finds the commit for `hotspare --version`: `HOTSPARE_COMMIT` if set, else git's HEAD, else "unknown".

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=HOTSPARE_COMMIT");
    let commit = env::var("HOTSPARE_COMMIT").ok().filter(|commit| !commit.is_empty()).or_else(head);
    println!("cargo::rustc-env=HOTSPARE_BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn head() -> Option<String> {
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    for name in ["HEAD", "logs/HEAD", &branch] {
        // Watching a missing file would rerun this script on every build.
        if let Some(path) = git(&["--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    // `--git-dir` keeps an unpacked source archive from reporting the commit of a surrounding repository.
    let output = Command::new("git").args(["--git-dir=.git", "rev-parse"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
