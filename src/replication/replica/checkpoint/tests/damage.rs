//! Tests with truncated, corrupt and unfinished files.

use hotspare_os::atomic_file::disk;

use super::*;

#[test]
fn a_file_cut_off_at_any_byte_is_refused() {
    let (folder, _, bytes) = Folder::with_one();
    for at in 0..bytes.len() {
        let reason = folder.refusal_of(&bytes[..at]);
        assert!(reason.is_damage() && reason.text.starts_with(&format!("the file ends at byte {at},")), "{reason}");
    }
}

#[test]
fn a_file_with_any_bit_flipped_is_refused() {
    let (folder, path, bytes) = Folder::with_one();
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        folder.refusal_of(&damaged);
    }
    fs::write(path, bytes).unwrap();
    assert_eq!(read(&mut folder.newest()), small());
}

#[test]
fn bytes_after_the_end_are_refused() {
    let (folder, _, bytes) = Folder::with_one();
    let expected = format!("invalid checkpoint structure at byte {}: 1 bytes follow the end", bytes.len());
    assert_eq!(folder.refusal_of(&[&bytes[..], &[0]].concat()).to_string(), expected);
}

#[test]
fn a_missing_or_duplicate_block_is_refused() {
    let (folder, entries) = (Folder::new(), some_entries(2, 2 * BLOCK_BYTES));
    let bytes = fs::read(folder.write(&header_of(&entries, 1), &entries).unwrap().path).unwrap();
    let header_bytes = 16 + u32::from_le_bytes(bytes[12..16].try_into().unwrap()) as usize + 4;
    let block_bytes = 12 + 8 + 5 + 2 * BLOCK_BYTES + 4;
    let (start, blocks) = bytes.split_at(header_bytes);
    let (first, rest) = blocks.split_at(block_bytes);
    for changed in [[start, rest].concat(), [start, first, first, rest].concat()] {
        assert_eq!(
            folder.refusal_of(&changed).to_string(),
            "the whole file beginning at byte 0 fails its checksum: the file is damaged; check the disk"
        );
    }
}

#[test]
fn a_truncated_checkpoint_never_replaces_a_good_one() {
    let (folder, ..) = Folder::with_one();
    let newer = folder.write_small(20);
    let bytes = fs::read(&newer).unwrap();
    fs::write(&newer, &bytes[..bytes.len() / 2]).unwrap();

    let (loaded, refused) = folder.load(&expect());
    assert_eq!(loaded.unwrap().header.changelog_offset, Offset(10));
    assert_eq!(refused.iter().map(|r| r.path.clone()).collect::<Vec<_>>(), [newer]);

    // The next checkpoint replaces the damaged file and keeps the valid one.
    folder.directory.set_aside(&refused[0]);
    folder.write_small(30);
    assert_eq!(folder.offsets(), [30, 10]);
}

#[test]
fn a_disk_that_is_full_at_any_byte_leaves_the_old_checkpoints_and_nothing_else() {
    let (folder, old_path, old_bytes) = Folder::with_one();
    for room in 0..=old_bytes.len() {
        let error = disk::with_free_bytes(room, || folder.write(&header_of(&small(), 20), &small())).unwrap_err();
        assert!(matches!(error, CheckpointError::Io { .. }), "room for {room}: {error}");
        assert_eq!(folder.only_file(), old_path);
        assert_eq!(fs::read(&old_path).unwrap(), old_bytes);
    }
    folder.write_small(20);
    assert_eq!(folder.offsets(), [20, 10]);
}

#[test]
fn entries_that_contradict_the_header_are_not_written() {
    let (folder, right) = (Folder::new(), header_of(&small(), 1));
    for header in [Header { entries: 4, ..right.clone() }, Header { digest: right.digest ^ 1, ..right }] {
        let error = folder.write(&header, &small()).unwrap_err();
        assert!(matches!(error, CheckpointError::ReadBack { .. }), "{error}");
        assert!(error.to_string().contains("its header says"), "{error}");
        assert_eq!(fs::read_dir(folder.directory.path()).unwrap().count(), 0);
    }
}

#[test]
fn an_entry_beyond_the_limit_is_refused() {
    let entries = Entries::from([(vec![1], vec![0; 64 * 1024 * 1024])]);
    for write in [Folder::write, Folder::write_snapshot] {
        let error = write(&Folder::new(), &header_of(&entries, 1), &entries).unwrap_err();
        assert!(error.to_string().ends_with("a length of 67108873 bytes"), "{error}");
    }
}

#[test]
fn a_file_that_changes_between_check_and_use_is_reported() {
    let (folder, path, mut bytes) = Folder::with_one();
    let (mut loaded, at) = (folder.newest(), bytes.len() - 60);
    bytes[at] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(loaded.for_each_entry(|_, _| {}).unwrap_err().reason.is_damage());
}
