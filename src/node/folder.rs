//! The data folder holds the identity and the state of a node: only the user of the node gets at them.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

/// Beginnings of the names that a node gives in its folder, and what a file system puts there.
const OWN: [&str; 7] = ["checkpoints", "identity", "lock", "lost+found", "raft", "removed-", "state"];

const STICKY: u32 = 0o1000;
const SETGID: u32 = 0o2000;
const GROUP_WRITES: u32 = 0o020;

/// Makes all files that this process creates from now on private, and those that are in the folder. To be called before
/// there are other threads.
///
/// A folder that is given to a group, as Kubernetes does with `fsGroup`, stays so: the next user id of the node comes in
/// by the group.
pub fn keep_private(folder: &Path) {
    umask(Mode::from_raw_mode(close_folder(folder)));
}

/// Takes the rights of others from what is in the folder; gives the rights that others may not have there.
fn close_folder(folder: &Path) -> u32 {
    let root = fs::metadata(folder).ok();
    let mode = root.as_ref().map_or(0, Metadata::mode);
    let others = if mode & SETGID != 0 && mode & GROUP_WRITES != 0 { 0o007 } else { 0o077 };
    let Ok(entries) = fs::read_dir(folder) else { return others };
    let mut changed = 0;
    let mut is_own = true;
    for entry in entries.flatten() {
        let name = entry.file_name();
        if OWN.iter().any(|own| name.to_string_lossy().starts_with(own)) {
            changed += close(&entry.path(), others);
        } else {
            is_own = false;
        }
    }
    // Whoever mounts a volume compares the mode of its root, and a folder with other things in it is not the node's.
    if let Some(root) = root.filter(|root| is_own && root.mode() & (SETGID | STICKY) == 0) {
        changed += usize::from(take(folder, &root, others).unwrap_or(false));
    }
    if changed > 0 {
        tracing::info!(folder = %folder.display(), changed, "took the rights of other users from files of this node");
    }
    others
}

/// Takes the rights of others from a file, or from a folder with all that is in it. Tells how many had any. What belongs to
/// somebody else stays as it is.
fn close(path: &Path, others: u32) -> usize {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    if metadata.is_symlink() {
        return 0;
    }
    let own = usize::from(take(path, &metadata, others).unwrap_or(false));
    let within = fs::read_dir(path).into_iter().flatten().flatten();
    own + within.map(|entry| close(&entry.path(), others)).sum::<usize>()
}

fn take(path: &Path, metadata: &Metadata, others: u32) -> io::Result<bool> {
    let mode = metadata.mode() & 0o7777;
    if mode & others == 0 {
        return Ok(false);
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !others)).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A folder as a version without umask wrote it, with this mode; gives the modes after a start.
    fn after_start(mode: u32, foreign: Option<&str>) -> [u32; 4] {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let set = |name: &str, mode| fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
        fs::create_dir(path("raft")).unwrap();
        for name in ["identity", "raft/log"].into_iter().chain(foreign) {
            fs::write(path(name), "x").unwrap();
            set(name, 0o664);
        }
        set("raft", 0o775);
        set("", mode);
        close_folder(folder.path());
        ["", "identity", "raft", "raft/log"].map(|name| fs::metadata(path(name)).unwrap().mode() & 0o7777)
    }

    #[test]
    fn only_the_user_of_the_node_gets_at_its_files() {
        assert_eq!(after_start(0o755, None), [0o700, 0o600, 0o700, 0o600]);
        assert_eq!(
            after_start(0o755, Some("photo")),
            [0o755, 0o600, 0o700, 0o600],
            "the folder is not the node's alone"
        );
        assert_eq!(after_start(0o1777, None), [0o1777, 0o600, 0o700, 0o600]);
        assert_eq!(after_start(0o2775, None), [0o2775, 0o660, 0o770, 0o660], "a volume that was given to a group");
    }
}
