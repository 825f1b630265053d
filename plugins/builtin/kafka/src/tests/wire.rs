//! Strings and arrays for the simulated cluster, which doesn't share the plugin's code for messages.

use crate::protocol::wire::{Malformed, Reader, Writer};

impl<'a> Reader<'a> {
    /// Reads a string. Null is returned as an empty string.
    pub fn string(&mut self) -> Result<&'a str, Malformed> {
        let length = self.i16()?.max(0);
        str::from_utf8(self.take(length as usize)?).map_err(|_| Malformed)
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.i32()?.max(0);
        self.take(length as usize)
    }

    pub fn array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        (0..self.i32()?).map(|_| element(self)).collect()
    }

    /// Reads an array of topics with their partitions, and returns the entries of all partitions.
    pub fn partitions<T>(
        &mut self,
        mut entry: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<(&'a str, i32, T)>, Malformed> {
        let mut entries = Vec::new();
        for _ in 0..self.i32()? {
            let topic = self.string()?;
            for _ in 0..self.i32()? {
                entries.push((topic, self.i32()?, entry(self)?));
            }
        }
        Ok(entries)
    }
}

pub trait ResponseWriter {
    fn string(&mut self, text: &str);
    fn null_string(&mut self);
    fn bytes(&mut self, bytes: &[u8]);
    /// Appends an array of topics with their partitions. Consecutive entries of a topic are grouped.
    fn partitions<T>(&mut self, entries: &[(&str, i32, T)], entry: impl Fn(&mut Self, &T));
}

impl ResponseWriter for Vec<u8> {
    fn string(&mut self, text: &str) {
        self.i16(text.len() as i16);
        self.extend_from_slice(text.as_bytes());
    }

    fn null_string(&mut self) {
        self.i16(-1);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.i32(bytes.len() as i32);
        self.extend_from_slice(bytes);
    }

    fn partitions<T>(&mut self, entries: &[(&str, i32, T)], entry: impl Fn(&mut Self, &T)) {
        let topics = || entries.chunk_by(|a, b| a.0 == b.0);
        self.i32(topics().count() as i32);
        for partitions in topics() {
            self.string(partitions[0].0);
            self.i32(partitions.len() as i32);
            for (_, partition, value) in partitions {
                self.i32(*partition);
                entry(self, value);
            }
        }
    }
}
