//! The canonical form of settings, from which their hash is computed. Changing it breaks rolling upgrades.

/// The bytes that are hashed: a sequence of length-prefixed names and values.
#[derive(Default)]
pub struct Canonical(pub Vec<u8>);

impl Canonical {
    pub fn bytes(&mut self, name: &str, content: &[u8]) {
        for part in [name.as_bytes(), content] {
            self.0.extend_from_slice(&(part.len() as u64).to_be_bytes());
            self.0.extend_from_slice(part);
        }
    }

    pub fn text(&mut self, name: &str, content: &str) {
        self.bytes(name, content.as_bytes());
    }

    pub fn number(&mut self, name: &str, number: i64, default: i64) {
        if number != default {
            self.bytes(name, &number.to_be_bytes());
        }
    }
}

pub fn signed(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
