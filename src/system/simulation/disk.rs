//! Simulated file syncs, which wait for the host's disk delay. A simulated crash loses no file.

use std::fs::File;
use std::io;

use super::scheduler;

pub fn sync_data(_: &File) -> io::Result<()> {
    scheduler::wait_for_disk();
    Ok(())
}

pub fn sync_all(_: &File) -> io::Result<()> {
    scheduler::wait_for_disk();
    Ok(())
}
