//! Compression of the records in a record batch.

use std::io::{self, Read, Write};

use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use ruzstd::{decoding::StreamingDecoder, encoding::CompressionLevel};
use serde::Deserialize;

use super::wire::Reader;

/// Start of the framing that Java clients use for Snappy. Two 32-bit version numbers follow.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";

/// Maximum size of the decompressed records of a received batch. A power of two.
pub const MAX_RECORDS_BYTES: usize = 32 << 20;

/// Flag in the fifth byte of a Zstandard frame. Without it, the sixth byte is the size of the window (RFC 8878, 3.1.1.1).
const ZSTD_SINGLE_SEGMENT: u8 = 0x20;

/// Window descriptor for [`MAX_RECORDS_BYTES`].
const MAX_ZSTD_WINDOW: u8 = (MAX_RECORDS_BYTES.ilog2() as u8 - 10) << 3;

/// Codec, with its number in the attributes of a record batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    #[default]
    Lz4 = 3,
    Zstd = 4,
}

impl Compression {
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Appends the compressed form of `input` to `output`.
    pub fn compress(self, input: &[u8], output: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::None => output.extend_from_slice(input),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(output, flate2::Compression::fast());
                encoder.write_all(input)?;
                encoder.finish()?;
            }
            Self::Snappy => output.extend(snap::raw::Encoder::new().compress_vec(input)?),
            Self::Lz4 => {
                // Kafka only reads independent blocks, which are the default.
                let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(frame, output);
                encoder.write_all(input)?;
                encoder.finish()?;
            }
            Self::Zstd => ruzstd::encoding::compress(input, output, CompressionLevel::Fastest),
        }
        Ok(())
    }

    /// Returns the decompressed form of `input`, or an error if it is longer than `max_bytes`.
    pub fn decompress(self, mut input: &[u8], max_bytes: usize) -> io::Result<Vec<u8>> {
        let mut output = Output {
            bytes: Vec::new(),
            max_bytes,
        };
        match self {
            Self::None => output.extend(input.len())?.copy_from_slice(input),
            Self::Gzip => output.read(flate2::bufread::MultiGzDecoder::new(input))?,
            Self::Snappy => match input.strip_prefix(XERIAL_MAGIC) {
                None => output.snappy(input)?,
                Some(framed) => {
                    let mut blocks = Reader(framed);
                    let truncated = |_| io::Error::from(io::ErrorKind::UnexpectedEof);
                    blocks.skip(8).map_err(truncated)?;
                    while !blocks.0.is_empty() {
                        let length = blocks.i32().map_err(truncated)?.cast_unsigned();
                        output.snappy(blocks.take(length as usize).map_err(truncated)?)?;
                    }
                }
            },
            Self::Lz4 => output.read(FrameDecoder::new(input))?,
            Self::Zstd => {
                while !input.is_empty() {
                    let mut header = [0; 6];
                    input.read_exact(&mut header)?;
                    // Limits the window size of the frame. The highest compression levels declare up to 128 MiB even
                    // for a few bytes, and the decoder fills the window before it returns data. A frame within the size
                    // limit never needs a window above that limit.
                    if header[4] & ZSTD_SINGLE_SEGMENT == 0 {
                        header[5] = header[5].min(MAX_ZSTD_WINDOW);
                    }
                    let frame = StreamingDecoder::new_with_max_window_size(
                        header.as_slice().chain(&mut input),
                        MAX_RECORDS_BYTES as u64,
                    );
                    output.read(frame.map_err(io::Error::other)?)?;
                }
            }
        }
        Ok(output.bytes)
    }
}

/// Buffer for decompressed data with a maximum size.
struct Output {
    bytes: Vec<u8>,
    max_bytes: usize,
}

impl Output {
    /// Appends `count` zero bytes and returns them.
    fn extend(&mut self, count: usize) -> io::Result<&mut [u8]> {
        let start = self.bytes.len();
        if count > self.max_bytes - start {
            let limit = self.max_bytes;
            return Err(io::Error::other(format!("more than {limit} bytes")));
        }
        self.bytes.resize(start + count, 0);
        Ok(&mut self.bytes[start..])
    }

    fn read(&mut self, mut decoder: impl Read) -> io::Result<()> {
        let room = (self.max_bytes - self.bytes.len()) as u64;
        decoder.by_ref().take(room).read_to_end(&mut self.bytes)?;
        if self.bytes.len() == self.max_bytes {
            let excess = decoder.read(&mut [0])?;
            self.extend(excess)?;
        }
        Ok(())
    }

    fn snappy(&mut self, block: &[u8]) -> io::Result<()> {
        let space = self.extend(snap::raw::decompress_len(block)?)?;
        snap::raw::Decoder::new().decompress(block, space)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_bounded() {
        let input = b"0123456789".repeat(20_000);
        for codec in Compression::ALL {
            let mut compressed = Vec::new();
            codec.compress(&input, &mut compressed).unwrap();
            assert!(codec.decompress(&compressed, 200_000).unwrap() == input);
            let error = codec.decompress(&compressed, 199_999).unwrap_err();
            assert_eq!(error.to_string(), "more than 199999 bytes", "{codec:?}");
        }
    }

    #[test]
    fn zstd_frames_of_the_highest_levels_are_read() {
        // The output of `zstd --ultra --no-check` for the levels 20 to 22 differs only in the window.
        for window in [0x78, 0x80, 0x88] {
            let frame = [&b"\x28\xb5\x2f\xfd\0"[..], &[window], b"\x19\0\0abc"].concat();
            let twice = Compression::Zstd.decompress(&frame.repeat(2), 6);
            assert_eq!(twice.unwrap(), b"abcabc");
        }
    }

    #[test]
    fn snappy_blocks_of_java_clients_are_joined() {
        let mut framed = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
        framed.extend(b"\0\0\0\x04\x02\x04ab");
        framed.extend(b"\0\0\0\x03\x01\x00c");
        assert_eq!(Compression::Snappy.decompress(&framed, 3).unwrap(), b"abc");
        assert!(Compression::Snappy.decompress(&framed, 2).is_err());
        framed.pop();
        assert!(Compression::Snappy.decompress(&framed, 3).is_err());
    }

    #[test]
    fn damaged_input_does_not_panic() {
        let input: String = (0..100).map(|n| format!("value {} ", n * n)).collect();
        for codec in Compression::ALL {
            let mut compressed = Vec::new();
            codec.compress(input.as_bytes(), &mut compressed).unwrap();
            for (index, mask) in (0..compressed.len()).flat_map(|at| [(at, 1), (at, 0xff)]) {
                let mut damaged = compressed.clone();
                damaged[index] ^= mask;
                for bytes in [&damaged, &compressed[..index]] {
                    assert!(codec.decompress(bytes, 4096).unwrap_or_default().len() <= 4096);
                }
            }
        }
    }
}
