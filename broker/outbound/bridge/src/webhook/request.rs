//! Requests that a webhook sends to the web server, one for each batch of messages.

use bytes::Bytes;

use super::target::Target;

/// URL, headers and body of a webhook request. Retries send them unchanged.
#[derive(Clone)]
pub(crate) struct Request {
    pub target: Target,
    /// Number of documents for which the response must have a result. `None` if only its status matters.
    pub bulk_items: Option<usize>,
    pub key: String,
    pub body: Bytes,
}

/// Generates values for the header `Idempotency-Key`. The keys are unique across processes, and don't depend on the
/// messages: two batches with equal messages have different keys.
pub(crate) struct IdempotencyKeys {
    process: u128,
    last: u64,
}

impl IdempotencyKeys {
    /// Creates a generator whose keys start with a random prefix.
    ///
    /// # Errors
    /// The system provides no random bytes.
    pub fn new() -> Result<Self, String> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| format!("no random bytes: {error}"))?;
        Ok(IdempotencyKeys {
            process: u128::from_ne_bytes(random),
            last: 0,
        })
    }

    pub fn next(&mut self) -> String {
        self.last += 1;
        format!("{:032x}-{}", self.process, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_unique_across_processes() {
        let mut generators = [(); 2].map(|()| IdempotencyKeys::new().unwrap());
        let mut keys: Vec<_> = generators
            .iter_mut()
            .flat_map(|keys| [keys.next(), keys.next()])
            .collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), 4);
    }
}
