//! Lets a test shift a node's wall clock with libfaketime. Monotonic clocks are unaffected.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::node::Node;

/// C source of a preloaded library that makes `cnd_timedwait` follow the shifted clock. librdkafka uses that call, and
/// libfaketime does not intercept it.
const WAITS: &str = include_str!("clock.c");

#[derive(Debug)]
pub struct Clock {
    file: PathBuf,
}

impl Clock {
    /// Attaches a clock with offset zero to a node that has not started. The error names the missing tool.
    pub fn of(node: &mut Node) -> Result<Clock, String> {
        let library = library()?;
        let waits = compiled(&node.config.with_file_name("clock.c"))?;
        let clock = Clock { file: node.config.with_file_name("clock") };
        clock.set(0);
        for (name, value) in [
            ("LD_PRELOAD", format!("{} {}", library.display(), waits.display())),
            ("FAKETIME_TIMESTAMP_FILE", clock.file.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            // Disable shared memory, through which libfaketime could pick up another process's settings.
            ("FAKETIME_DISABLE_SHM", "1".to_owned()),
        ] {
            node.env.insert(name.to_owned(), value);
        }
        Ok(clock)
    }

    /// Sets the offset from the real time.
    pub fn set(&self, hours: i64) {
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{hours:+}h\n")).expect("a file for the clock");
        std::fs::rename(new, &self.file).expect("renamed");
    }
}

/// Searches the libfaketime locations of Debian, Fedora and source builds.
fn library() -> Result<PathBuf, String> {
    let mut folders: Vec<PathBuf> = std::fs::read_dir("/usr/lib")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path().join("faketime")))
        .collect();
    folders.extend(["/usr/lib/faketime", "/usr/lib64/faketime", "/usr/local/lib/faketime"].map(PathBuf::from));
    let found = folders.iter().map(|folder| folder.join("libfaketimeMT.so.1")).find(|path| Path::exists(path));
    found.ok_or_else(|| "libfaketimeMT.so.1 is not here; on Debian or Ubuntu: apt-get install libfaketime".to_owned())
}

fn compiled(source: &Path) -> Result<PathBuf, String> {
    std::fs::write(source, WAITS).map_err(|error| error.to_string())?;
    let library = source.with_extension("so");
    let done = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, source]).output();
    match done {
        Ok(output) if output.status.success() => Ok(library),
        Ok(output) => {
            Err(format!("cc cannot compile tests/harness/clock.c: {}", String::from_utf8_lossy(&output.stderr)))
        }
        Err(error) => Err(format!("cc: {error}; on Debian or Ubuntu: apt-get install gcc libc6-dev")),
    }
}
