//! Locates a single flipped bit by a CRC-32.

/// Polynomial of the CRC-32 (IEEE) in reversed notation.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// Flips the one bit that makes the checksum at the start of a block right, if there is such a bit. Returns whether
/// there is.
///
/// Other damage to `n` bits of data looks like a single flipped bit with a probability of `n / 2^32`, so the caller
/// must check the result.
pub(super) fn correct_bit(block: &mut [u8]) -> bool {
    let Some((checksum, content)) = block.split_first_chunk_mut::<4>() else {
        return false;
    };
    let actual = crc32fast::hash(content);
    let difference = actual ^ u32::from_le_bytes(*checksum);
    if difference.is_power_of_two() {
        *checksum = actual.to_le_bytes();
        return true;
    }
    // The effect of a bit on the checksum only depends on its distance from the end.
    let mut effect = 1_u32;
    for bit in (0..content.len() * 8).rev() {
        effect = (effect >> 1) ^ ((effect & 1) * POLYNOMIAL);
        if effect == difference {
            content[bit / 8] ^= 1 << (bit % 8);
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_corrected_but_two_are_not() {
        let content = b"some content";
        let whole = [&crc32fast::hash(content).to_le_bytes()[..], &content[..]].concat();
        for bit in 0..whole.len() * 8 {
            let mut block = whole.clone();
            block[bit / 8] ^= 1 << (bit % 8);
            for other in 0..bit {
                let mut worse = block.clone();
                worse[other / 8] ^= 1 << (other % 8);
                assert!(!correct_bit(&mut worse), "bits {other} and {bit}");
            }
            assert!(correct_bit(&mut block));
            assert_eq!(block, whole);
        }
    }
}
