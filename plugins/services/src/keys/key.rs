//! Keys for verifying signatures.

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};

use super::algorithm;

/// Minimum length of a shared secret: the output size of HS256 (RFC 7518, 3.2).
const MIN_SECRET_BYTES: usize = 32;

/// Length of an RSA modulus in bytes: 2,048 to 8,192 bits.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// Key for verifying the signatures of tokens.
#[derive(Clone)]
pub(super) struct Key {
    material: DecodingKey,
    /// Key ID. A key without an ID matches any key ID.
    id: Option<String>,
    /// Algorithms whose signatures the key verifies.
    algorithms: Vec<Algorithm>,
}

impl Key {
    pub(super) fn from_secret(secret: &[u8]) -> Result<Self, String> {
        if secret.len() < MIN_SECRET_BYTES {
            let length = secret.len();
            return Err(format!(
                "secret has {length} bytes, at least {MIN_SECRET_BYTES} are required"
            ));
        }
        let material = DecodingKey::from_secret(secret).map_err(|error| error.to_string())?;
        Ok(Self::new(material, AlgorithmFamily::Hmac.algorithms()))
    }

    /// Creates an RSA key from its big-endian modulus and exponent.
    pub(super) fn from_rsa(n: &[u8], e: &[u8]) -> Result<Self, String> {
        let trim = |bytes: &[u8]| -> Vec<u8> {
            // Removes leading zeros, because some issuers prepend the sign byte of the DER
            // encoding.
            bytes
                .iter()
                .copied()
                .skip_while(|byte| *byte == 0)
                .collect()
        };
        let (n, e) = (trim(n), trim(e));
        if !RSA_BYTES.contains(&n.len()) || (n.len() == *RSA_BYTES.start() && n[0] < 0x80) {
            return Err("an RSA key must have 2,048 to 8,192 bits".to_owned());
        }
        if !(1..=4).contains(&e.len()) || e.last().is_none_or(|last| last % 2 == 0) || e == [1] {
            return Err("invalid RSA exponent".to_owned());
        }
        let material = DecodingKey::from_rsa_raw_components(&n, &e);
        Ok(Self::new(material, AlgorithmFamily::Rsa.algorithms()))
    }

    /// Creates the elliptic curve key for an algorithm from an uncompressed point (SEC 1, 2.3.3;
    /// RFC 8032, 5.1.2).
    pub(super) fn from_point(algorithm: Algorithm, point: &[u8]) -> Result<Self, String> {
        let material = match (algorithm, point.len()) {
            (Algorithm::ES256, 65) | (Algorithm::ES384, 97) if point[0] == 4 => {
                DecodingKey::from_ec_der(point)
            }
            (Algorithm::EdDSA, 32) => DecodingKey::from_ed_der(point),
            _ => return Err(format!("invalid point for algorithm {algorithm:?}")),
        };
        Ok(Self::new(material, &[algorithm]))
    }

    fn new(material: DecodingKey, algorithms: &[Algorithm]) -> Self {
        Self {
            material,
            id: None,
            algorithms: algorithms.to_vec(),
        }
    }

    /// Sets the key ID.
    pub(super) fn with_id(self, id: Option<String>) -> Self {
        Self { id, ..self }
    }

    /// Restricts the key to an algorithm. Returns `None` if the key doesn't support it.
    pub(super) fn restricted_to(self, algorithm: Algorithm) -> Option<Self> {
        let algorithms = self.supports(algorithm).then(|| vec![algorithm])?;
        Some(Self { algorithms, ..self })
    }

    pub(super) fn supports(&self, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
    }

    /// Returns whether a token with this key ID may be signed by this key.
    pub(super) fn matches_id(&self, id: Option<&str>) -> bool {
        match (&self.id, id) {
            (Some(own), Some(id)) => own == id,
            _ => true,
        }
    }

    /// Returns whether the key has exactly this ID.
    pub(super) fn has_id(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    /// Returns whether `signature` is the signature of `message` by this key. Also returns `false`
    /// if the key doesn't support the algorithm.
    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        self.supports(algorithm) && algorithm::verify(algorithm, &self.material, message, signature)
    }
}

/// Keys of a key set at one point in time.
pub(super) struct KeySnapshot {
    /// Number that changes whenever the keys of the key set change.
    pub generation: u64,
    pub keys: Vec<Key>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_secrets_and_weak_keys_are_rejected() {
        assert!(Key::from_secret(&[7; 31]).is_err());
        assert!(Key::from_secret(&[7; 32]).is_ok());
        let e = [1, 0, 1];
        assert!(Key::from_rsa(&[0xff; 128], &e).is_err());
        assert!(Key::from_rsa(&[0x7f; 256], &e).is_err());
        assert!(Key::from_rsa(&[0xff; 1025], &e).is_err());
        assert!(Key::from_rsa(&[0xff; 256], &e).is_ok());
        assert!(Key::from_rsa(&[&[0], &[0xff; 256][..]].concat(), &e).is_ok());
        for e in [&[][..], &[1], &[2], &[0], &[1, 0, 0, 0, 1]] {
            assert!(Key::from_rsa(&[0xff; 256], e).is_err(), "{e:?}");
        }
    }

    #[test]
    fn points_have_the_length_of_their_curve() {
        assert!(Key::from_point(Algorithm::ES256, &[4; 65]).is_ok());
        assert!(Key::from_point(Algorithm::ES256, &[2; 65]).is_err());
        assert!(Key::from_point(Algorithm::ES256, &[2; 33]).is_err());
        assert!(Key::from_point(Algorithm::ES384, &[4; 65]).is_err());
        assert!(Key::from_point(Algorithm::ES384, &[4; 97]).is_ok());
        assert!(Key::from_point(Algorithm::EdDSA, &[1; 32]).is_ok());
        assert!(Key::from_point(Algorithm::EdDSA, &[1; 33]).is_err());
        assert!(Key::from_point(Algorithm::RS256, &[4; 65]).is_err());
    }
}
