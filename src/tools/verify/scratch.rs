//! Temporary files.

use std::fs::File;
use std::io;
use std::path::Path;

/// Creates a file that is deleted when it is closed. Uses `fallback` if the temporary folder is read-only, as in a pod.
pub(crate) fn scratch_file(fallback: &Path) -> io::Result<File> {
    tempfile::tempfile().or_else(|error| tempfile::tempfile_in(fallback).map_err(|_| error))
}
