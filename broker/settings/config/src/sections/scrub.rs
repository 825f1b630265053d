//! Settings for the background checks of stored files.

use std::time::Duration;

use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;

section! {
    /// Settings for the scrub, which reads all files in `data_dir` to find and repair damage.
    pub struct ScrubConfig {
        /// Bytes that a scrub reads per second. The first 128 MiB after a start are read at full
        /// speed.
        pub rate: ByteSize = ByteSize::mib(16); 1_024..=68_719_476_736,
        /// Longest pause between two scrubs. Small stores are scrubbed more often. With `"0s"`,
        /// only `dunlin store scrub` starts one.
        pub interval: Duration = Duration::from_secs(86_400); 0..=31_536_000_000,
    }
}
