//! File syncs. The simulation replaces them with delays.

use std::fs::File;
use std::io;

pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}
