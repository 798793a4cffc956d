//! An object's selectable fields, packed into one allocation. As separate strings, those of an
//! Event would take as much memory as its JSON.

use quorate_objects::Kind;

/// Holds the fields of a typical pod or Event without growing.
const INITIAL_BYTES: usize = 192;

/// For each field that is set: its index in [`Kind::selectable`], its length, and its text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields(Vec<u8>);

impl Fields {
    pub fn push(&mut self, index: u8, text: &str) {
        // Objects are far smaller than 4 GiB.
        let Ok(length) = u32::try_from(text.len()) else { return };
        if self.0.is_empty() {
            self.0.reserve(INITIAL_BYTES);
        }
        self.0.push(index);
        self.0.extend_from_slice(&length.to_le_bytes());
        self.0.extend_from_slice(text.as_bytes());
    }

    pub fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    /// `kind` must be the one with which the object was scanned.
    pub fn get(&self, kind: &Kind, path: &str) -> Option<&str> {
        let wanted = kind.selectable.iter().position(|known| *known == path)?;
        let mut unread = self.0.as_slice();
        loop {
            let (index, rest) = unread.split_first()?;
            let (length, rest) = rest.split_first_chunk::<4>()?;
            let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if usize::from(*index) == wanted {
                return std::str::from_utf8(text).ok();
            }
            unread = rest;
        }
    }
}
