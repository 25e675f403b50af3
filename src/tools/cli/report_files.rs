//! The files and the exit code of a drill or a rehearsal.

use std::io::{self, Write};
use std::path::Path;

use hotspare_api::Exit;
use hotspare_cluster_core::drill::Verdict;
use hotspare_os::atomic_file;
use hotspare_types::WallTime;

pub(crate) struct ReportFiles {
    pub(crate) json: String,
    pub(crate) html: String,
    pub(crate) junit: String,
}

impl ReportFiles {
    /// With `archived_at`, the files go into a subfolder that is named after that time.
    pub(crate) fn write(self, folder: &Path, archived_at: Option<WallTime>, err: &mut dyn Write) -> io::Result<()> {
        let folder = archived_at.map_or_else(|| folder.to_owned(), |at| folder.join(at.to_string().replace(':', "")));
        hotspare_os::private_files::restrict_for(&folder);
        std::fs::create_dir_all(&folder)?;
        for (name, text) in [("report.json", self.json), ("report.html", self.html), ("junit.xml", self.junit)] {
            atomic_file::write(&folder.join(name), text.as_bytes())?;
        }
        writeln!(err, "report: {}", folder.join("report.html").display())
    }
}

pub(crate) fn exit(verdict: Verdict) -> Exit {
    match verdict {
        Verdict::Pass => Exit::Done,
        Verdict::Fail => Exit::Failed,
        Verdict::Unknown => Exit::NoVerdict,
    }
}
