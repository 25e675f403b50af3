//! Which set-aside files are kept.

use super::*;
use crate::counter::{RecordCount, empty_progress};

fn header_at(offset: i64, commit: u64, records: u64) -> Header {
    let mut progress = empty_progress(commit);
    progress.counters.0 = records;
    Header { progress: progress.encode(), ..header_of(&Entries::new(), offset) }
}

fn all_offsets(directory: &Directory) -> Vec<i64> {
    directory.list_with_set_aside().iter().map(|listed| listed.changelog_offset.0).collect()
}

#[test]
fn repeated_rebuilds_of_an_empty_state_do_not_push_out_the_last_good_copy() {
    let folder = tempfile::tempdir().unwrap();
    let directory = open(folder.path());
    directory.write_aside(&header_at(1, 5, 4000), |_| ()).unwrap();
    for commit in 2..=10 {
        directory.write(&header_at(commit, commit.cast_unsigned(), 0), |_| ()).unwrap();
        directory.set_all_aside();
    }
    assert_eq!(offsets(&directory), [0; 0]);
    assert_eq!(all_offsets(&directory), [10, 9, 1]);
}

#[test]
fn a_file_with_corrupt_counters_is_refused_and_ranks_last() {
    let folder = tempfile::tempdir().unwrap();
    let directory = open(folder.path());
    let mut corrupt = header_at(1, 99, 4000);
    corrupt.progress.pop();
    let file = CheckpointFile::open(&directory.write_aside(&corrupt, |_| ()).unwrap()).unwrap();
    assert!(file.progress::<RecordCount>().unwrap_err().reason.is_damage());
    for offset in [2, 3] {
        directory.write_aside(&header_at(offset, 5, 10), |_| ()).unwrap();
    }
    assert_eq!(all_offsets(&directory), [3, 2]);
}

#[test]
fn damaged_files_do_not_push_out_the_last_good_copy() {
    let folder = tempfile::tempdir().unwrap();
    let directory = open(folder.path());
    directory.write_aside(&header_at(1, 5, 4000), |_| ()).unwrap();
    for offset in 2..6 {
        let written = directory.write(&header_at(offset, 9, 5000), |_| ()).unwrap();
        fs::File::options().write(true).open(&written.path).unwrap().set_len(written.bytes - 1).unwrap();
        let (_, refused) = directory.newest_valid(&expect(), CheckpointFile::check).unwrap();
        directory.set_aside(&refused[0].path);
    }
    assert_eq!(all_offsets(&directory), [1]);
    assert!(directory.path().join("set-aside/damaged").exists());
}
