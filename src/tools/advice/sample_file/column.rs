//! The cells of one column of a table, in one string.

#[derive(Clone, Default)]
pub(super) struct Column {
    text: String,
    lengths: Vec<u32>,
    filled: usize,
}

impl Column {
    pub(super) fn blank(rows: usize) -> Self {
        Self { lengths: vec![0; rows], ..Self::default() }
    }

    pub(super) fn push(&mut self, cell: &str) {
        self.text.push_str(cell);
        self.lengths.push(cell.len().try_into().expect("the length of a row is limited"));
        self.filled += usize::from(!cell.is_empty());
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        let mut rest = self.text.as_str();
        self.lengths.iter().map(move |length| {
            let (cell, after) = rest.split_at(*length as usize);
            rest = after;
            cell
        })
    }

    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    /// Whether most cells that are not empty pass the test. Stops when that is decided.
    pub(super) fn is_mostly(&self, test: impl Fn(&str) -> bool) -> bool {
        let (mut passed, mut failed) = (0, 0);
        for cell in self.filled() {
            if test(cell) {
                passed += 1
            } else {
                failed += 1
            }
            if passed * 2 > self.filled || failed * 2 >= self.filled {
                break;
            }
        }
        passed * 2 > self.filled
    }
}

impl<S: AsRef<str>> FromIterator<S> for Column {
    fn from_iter<I: IntoIterator<Item = S>>(cells: I) -> Self {
        let mut column = Self::default();
        cells.into_iter().for_each(|cell| column.push(cell.as_ref()));
        column
    }
}
