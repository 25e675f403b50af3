//! File syncs. In a simulation they wait for the host's disk delay, and a crash loses no file.

use std::fs::File;
use std::io;

use super::{is_running, scheduler};

pub fn sync_data(file: &File) -> io::Result<()> {
    sync(file, File::sync_data)
}

pub fn sync_all(file: &File) -> io::Result<()> {
    sync(file, File::sync_all)
}

fn sync(file: &File, real: fn(&File) -> io::Result<()>) -> io::Result<()> {
    if !is_running() {
        return real(file);
    }
    scheduler::wait_for_disk();
    Ok(())
}
