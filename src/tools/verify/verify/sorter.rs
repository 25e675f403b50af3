//! An external merge sort, which keeps the memory of a verification independent of the length of the history.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use crate::scratch::scratch_file;

/// The number of rows that are sorted in memory and written as one run.
const RUN_ROWS: usize = if cfg!(test) { 6 } else { 1 << 16 };
/// The number of rows of each run that the merge holds in memory. Divides [`RUN_ROWS`].
const BLOCK_ROWS: usize = if cfg!(test) { 2 } else { 64 };

/// Sorts rows of `N` numbers.
#[derive(Debug)]
pub(crate) struct Sorter<const N: usize> {
    fallback_folder: PathBuf,
    rows: Vec<[u64; N]>,
    runs: usize,
    /// The file with the full runs, or the first error, which [`Sorter::for_each`] returns.
    file: Option<io::Result<File>>,
}

/// The unmerged rest of one run.
struct Run<const N: usize> {
    buffered: std::vec::IntoIter<[u64; N]>,
    /// The numbers of the rows that are still in the file.
    stored: Range<usize>,
}

impl<const N: usize> Run<N> {
    fn next(&mut self, file: Option<&File>) -> io::Result<Option<[u64; N]>> {
        if let Some(file) = file.filter(|_| self.buffered.len() == 0 && !self.stored.is_empty()) {
            let mut block = vec![[[0; 8]; N]; BLOCK_ROWS];
            file.read_exact_at(block.as_flattened_mut().as_flattened_mut(), (self.stored.start * N * 8) as u64)?;
            self.stored.start += BLOCK_ROWS;
            self.buffered = block.into_iter().map(|row| row.map(u64::from_le_bytes)).collect::<Vec<_>>().into_iter();
        }
        Ok(self.buffered.next())
    }
}

impl<const N: usize> Sorter<N> {
    pub(crate) fn new(fallback_folder: PathBuf) -> Self {
        Self { fallback_folder, rows: Vec::new(), runs: 0, file: None }
    }

    /// Returns an empty sorter that uses the same folder.
    pub(super) fn sibling<const M: usize>(&self) -> Sorter<M> {
        Sorter::new(self.fallback_folder.clone())
    }

    pub(crate) fn push(&mut self, row: [u64; N]) {
        self.rows.push(row);
        if self.rows.len() == RUN_ROWS {
            self.file = Some(self.write_run());
            self.rows.clear();
        }
    }

    fn write_run(&mut self) -> io::Result<File> {
        let mut out = BufWriter::new(self.file.take().unwrap_or_else(|| scratch_file(&self.fallback_folder))?);
        self.rows.sort_unstable();
        self.rows.iter().try_for_each(|row| out.write_all(row.map(u64::to_le_bytes).as_flattened()))?;
        self.runs += 1;
        Ok(out.into_inner()?)
    }

    /// Visits the rows in order, in groups whose first `key_columns` numbers are equal.
    pub(crate) fn for_each(mut self, key_columns: usize, mut visit: impl FnMut(&[[u64; N]])) -> io::Result<()> {
        let file = self.file.transpose()?;
        self.rows.sort_unstable();
        let stored = |run| Run { buffered: Vec::new().into_iter(), stored: run * RUN_ROWS..(run + 1) * RUN_ROWS };
        let mut runs: Vec<_> = (0..self.runs).map(stored).collect();
        runs.push(Run { buffered: self.rows.into_iter(), stored: 0..0 });
        let (mut heads, mut group) = (BinaryHeap::new(), Vec::new());
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next(file.as_ref())?.map(|row| Reverse((row, index))));
        }
        while let Some(Reverse((row, index))) = heads.pop() {
            group.push(row);
            heads.extend(runs[index].next(file.as_ref())?.map(|row| Reverse((row, index))));
            if heads.peek().is_none_or(|Reverse((next, _))| next[..key_columns] != row[..key_columns]) {
                visit(&group);
                group.clear();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_sorted_and_grouped_while_memory_holds_one_run() {
        for count in [0, 5, 6, 1000] {
            let mut rows: Vec<[u64; 2]> = (0..count).map(|index| [index * 7919 % 31, count - index]).collect();
            let (mut sorter, mut groups) = (Sorter::new(PathBuf::new()), Vec::new());
            rows.iter().for_each(|row| sorter.push(*row));
            assert!(sorter.rows.capacity() <= 2 * RUN_ROWS);
            sorter.for_each(1, |group| groups.push(group.to_vec())).unwrap();
            rows.sort_unstable();
            assert_eq!(groups, rows.chunk_by(|one, other| one[0] == other[0]).collect::<Vec<_>>());
        }
    }
}
