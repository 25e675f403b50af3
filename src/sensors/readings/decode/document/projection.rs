//! A parser fast path for long records. It validates the whole text, but makes nodes only of the members that pointers lead to or
//! through. These pointers find the same in the result as in the complete document.

use crate::pointer::Pointer;
use crate::scan::is_equal;

/// Each name of a record is compared with the wanted ones, which pays only if they are few.
const POINTERS_MAX: usize = 32;
/// In shorter records there is too little to skip.
pub(crate) const PROJECTED_BYTES_MIN: usize = 256;

/// The part of a value that a mapping reads. The parser skips only members of objects, never elements of arrays.
#[derive(Clone, Debug, Default)]
pub(crate) struct Projection {
    pub(super) is_whole: bool,
    members: Vec<(String, Projection)>,
    /// For each member, the bit of its name's length.
    lengths: u64,
}

fn length_bit(name: &[u8]) -> u64 {
    1 << (name.len() % 64)
}

impl Projection {
    /// Returns `None` if a pointer selects the whole document, or if there are more than [`POINTERS_MAX`].
    pub(crate) fn of(pointers: &[&Pointer]) -> Option<Self> {
        let mut root = Self::default();
        for pointer in pointers {
            pointer.tokens().iter().fold(&mut root, |parent, token| parent.add_member(&token.name)).is_whole = true;
        }
        (!root.is_whole && pointers.len() <= POINTERS_MAX).then_some(root)
    }

    fn add_member(&mut self, name: &str) -> &mut Self {
        let index = self.members.iter().position(|(known, _)| known == name).unwrap_or_else(|| {
            self.members.push((name.to_owned(), Self::default()));
            self.members.len() - 1
        });
        self.lengths |= length_bit(name.as_bytes());
        &mut self.members[index].1
    }

    #[inline(always)]
    pub(super) fn member(&self, name: &[u8]) -> Option<&Self> {
        if self.lengths & length_bit(name) == 0 {
            return None;
        }
        self.members.iter().find(|(known, _)| is_equal(known.as_bytes(), name)).map(|(_, member)| member)
    }
}
