//! Runs the checks of the fuzz targets on the seed corpus, with original and mutated inputs.

use std::fs;
use std::path::Path;

#[path = "../../fuzz/checks.rs"]
mod checks;

/// Number of mutated copies of each input in the corpus.
const MUTATIONS: u64 = 50;

fn replay(target: &str, check: fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fuzz/corpus")
        .join(target);
    let mut inputs = 0;
    for entry in fs::read_dir(directory).expect("corpus directory") {
        let file = entry.expect("directory entry").path();
        println!("{}", file.display());
        let input = fs::read(file).expect("readable input");
        check(&input);
        (1..=MUTATIONS).for_each(|seed| check(&mutate(&input, seed)));
        inputs += 1;
    }
    assert!(inputs > 5, "too few inputs in {target}");
}

/// Removes, replaces and copies random bytes of `input`. The result is the same for the same seed.
fn mutate(input: &[u8], seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut random = |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state % below.max(1) as u64) as usize
    };
    let mut bytes = input.to_vec();
    for _ in 0..=random(3) {
        let at = random(bytes.len());
        let end = (at + random(12)).min(bytes.len());
        let from = random(input.len());
        let piece = &input[from..(from + random(12)).min(input.len())];
        match random(3) {
            0 => drop(bytes.drain(at..end)),
            1 => drop(bytes.splice(at..end, piece.iter().copied())),
            _ => drop(bytes.splice(at..end, [b" \n\"=[]#0/\t\0"[random(11)]])),
        }
    }
    bytes
}

#[test]
fn mosquitto_conf() {
    replay("mosquitto_conf", checks::mosquitto_conf);
}

#[test]
fn toml() {
    replay("toml", checks::toml);
}
