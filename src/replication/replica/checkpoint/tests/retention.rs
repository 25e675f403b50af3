//! Which set-aside files are kept.

use super::*;
use crate::counter::empty_progress;

fn header_at(offset: i64, commit: u64, records: u64) -> Header {
    let mut progress = empty_progress(commit);
    progress.counters.0 = records;
    Header { progress: progress.encode(), ..header_of(&Entries::new(), offset) }
}

#[test]
fn repeated_rebuilds_of_an_empty_state_do_not_push_out_the_last_good_copy() {
    let folder @ Folder { directory, .. } = &Folder::new();
    directory.write_aside(&header_at(1, 5, 4000), |_| ()).unwrap();
    for commit in 2..=10 {
        directory.write(&header_at(commit, commit.cast_unsigned(), 0), |_| ()).unwrap();
        directory.set_all_aside();
    }
    assert_eq!(folder.offsets(), [0; 0]);
    assert_eq!(folder.offsets_with_set_aside(), [10, 9, 1]);
}

#[test]
fn a_file_with_corrupt_counters_is_refused_and_ranks_last() {
    let folder @ Folder { directory, .. } = &Folder::new();
    let mut corrupt = header_at(1, 99, 4000);
    corrupt.progress.pop();
    let file = CheckpointFile::open(&directory.write_aside(&corrupt, |_| ()).unwrap().path).unwrap();
    assert!(file.progress::<RecordCount>().unwrap_err().reason.is_damage());
    for offset in [2, 3] {
        directory.write_aside(&header_at(offset, 5, 10), |_| ()).unwrap();
    }
    assert_eq!(folder.offsets_with_set_aside(), [3, 2]);
}

#[test]
fn damaged_files_do_not_push_out_the_last_good_copy() {
    let folder @ Folder { directory, .. } = &Folder::new();
    directory.write_aside(&header_at(1, 5, 4000), |_| ()).unwrap();
    for offset in 2..6 {
        let written = directory.write(&header_at(offset, 9, 5000), |_| ()).unwrap();
        fs::File::options().write(true).open(&written.path).unwrap().set_len(written.bytes - 1).unwrap();
        let (_, refused) = folder.load(&expect());
        directory.set_aside(&refused[0]);
    }
    assert_eq!(folder.offsets_with_set_aside(), [1]);
    assert!(directory.path().join("set-aside/damaged").exists());
}
