//! Writer for JSON of a bounded size.

use std::io;

use serde::Serialize;

use super::error::{Error, MAX_JSON_BYTES, Result};

/// JSON that is being written. Inserts the commas between members and elements.
#[derive(Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Writes a value. `None`, NaN and infinite numbers become `null`.
    pub fn value(&mut self, value: impl Serialize) -> Result {
        self.separate()?;
        serde_json::to_writer(self, &value).map_err(|_| Error::TooLong)
    }

    /// Writes a string, and replaces invalid UTF-8, which version 2 of Protocol Buffers allows.
    pub fn text(&mut self, text: &[u8]) -> Result {
        self.value(String::from_utf8_lossy(text))
    }

    /// Writes the name of a member. Its value must follow.
    pub fn key(&mut self, name: impl AsRef<[u8]>) -> Result<&mut Self> {
        self.text(name.as_ref())?;
        self.push(b":")?;
        Ok(self)
    }

    pub fn object(&mut self, members: impl FnOnce(&mut Self) -> Result) -> Result {
        self.separate()?;
        self.push(b"{")?;
        members(self)?;
        self.push(b"}")
    }

    pub fn array<T>(
        &mut self,
        elements: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result,
    ) -> Result {
        self.separate()?;
        self.push(b"[")?;
        for element in elements {
            write(self, element)?;
        }
        self.push(b"]")
    }

    pub fn finish(self) -> String {
        String::from_utf8(self.0).expect("serde_json writes UTF-8")
    }

    fn separate(&mut self) -> Result {
        match self.0.last() {
            None | Some(b'{' | b'[' | b':') => Ok(()),
            Some(_) => self.push(b","),
        }
    }

    fn push(&mut self, bytes: &[u8]) -> Result {
        if self.0.len() + bytes.len() > MAX_JSON_BYTES {
            return Err(Error::TooLong);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
