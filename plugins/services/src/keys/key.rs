//! Keys for verifying signatures.

use ring::{hmac, signature};

use super::algorithm::{Algorithm, KeyType};

/// Minimum length of a shared secret: the output size of HS256 (RFC 7518, 3.2).
const MIN_SECRET_BYTES: usize = 32;

/// Length of an RSA modulus in bytes: 2,048 to 8,192 bits.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// Key for verifying the signatures of tokens.
#[derive(Clone)]
pub(super) struct Key {
    material: Material,
    /// Key ID. A key without an ID matches any key ID.
    id: Option<String>,
    /// If set, the key is restricted to this algorithm.
    only: Option<Algorithm>,
}

#[derive(Clone)]
enum Material {
    Secret(Vec<u8>),
    Rsa(signature::RsaPublicKeyComponents<Vec<u8>>),
    /// Encoded point on an elliptic curve, in the format of `ring`.
    Point(KeyType, Vec<u8>),
}

impl Key {
    pub(super) fn from_secret(secret: &[u8]) -> Result<Self, String> {
        if secret.len() < MIN_SECRET_BYTES {
            let length = secret.len();
            return Err(format!(
                "secret has {length} bytes, at least {MIN_SECRET_BYTES} are required"
            ));
        }
        Ok(Self::from_material(Material::Secret(secret.to_vec())))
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
        let components = signature::RsaPublicKeyComponents { n, e };
        Ok(Self::from_material(Material::Rsa(components)))
    }

    /// Creates a P-256 or P-384 key from big-endian coordinates of full length.
    pub(super) fn from_ec_coordinates(kind: KeyType, x: &[u8], y: &[u8]) -> Result<Self, String> {
        // Uncompressed point format (SEC 1, 2.3.3).
        let mut point = vec![4];
        point.extend_from_slice(x);
        point.extend_from_slice(y);
        if x.len() != y.len() {
            return Err("the coordinates of an EC key must have full length".to_owned());
        }
        Self::from_point(kind, point)
    }

    /// Creates an elliptic curve key from an encoded point.
    pub(super) fn from_point(kind: KeyType, point: Vec<u8>) -> Result<Self, String> {
        let fits = match kind {
            KeyType::P256 => point.len() == 65 && point[0] == 4,
            KeyType::P384 => point.len() == 97 && point[0] == 4,
            KeyType::Ed25519 => point.len() == 32,
            KeyType::Secret | KeyType::Rsa => false,
        };
        if !fits {
            return Err(format!("invalid point for key type {kind:?}"));
        }
        Ok(Self::from_material(Material::Point(kind, point)))
    }

    fn from_material(material: Material) -> Self {
        Self {
            material,
            id: None,
            only: None,
        }
    }

    /// Sets the key ID.
    pub(super) fn with_id(self, id: Option<String>) -> Self {
        Self { id, ..self }
    }

    /// Restricts the key to an algorithm.
    pub(super) fn with_algorithm(self, only: Option<Algorithm>) -> Self {
        Self { only, ..self }
    }

    pub(super) fn key_type(&self) -> KeyType {
        match &self.material {
            Material::Secret(_) => KeyType::Secret,
            Material::Rsa(_) => KeyType::Rsa,
            Material::Point(kind, _) => *kind,
        }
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

    /// Returns whether `signature_bytes` is the signature of `message` by this key. Also returns
    /// `false` if the key doesn't support the algorithm.
    pub(super) fn verifies(
        &self,
        algorithm: Algorithm,
        message: &[u8],
        signature_bytes: &[u8],
    ) -> bool {
        if algorithm.key_type() != self.key_type()
            || self.only.is_some_and(|only| only != algorithm)
        {
            return false;
        }
        match &self.material {
            Material::Secret(secret) => algorithm.hmac().is_some_and(|algorithm| {
                let key = hmac::Key::new(algorithm, secret);
                // `hmac::verify` compares in constant time.
                hmac::verify(&key, message, signature_bytes).is_ok()
            }),
            Material::Rsa(components) => algorithm.rsa().is_some_and(|parameters| {
                components
                    .verify(parameters, message, signature_bytes)
                    .is_ok()
            }),
            Material::Point(_, point) => algorithm.curve().is_some_and(|algorithm| {
                let key = signature::UnparsedPublicKey::new(algorithm, point);
                key.verify(message, signature_bytes).is_ok()
            }),
        }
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
        assert!(Key::from_ec_coordinates(KeyType::P256, &[1; 32], &[1; 32]).is_ok());
        assert!(Key::from_ec_coordinates(KeyType::P256, &[1; 31], &[1; 33]).is_err());
        assert!(Key::from_ec_coordinates(KeyType::P384, &[1; 32], &[1; 32]).is_err());
        assert!(Key::from_ec_coordinates(KeyType::P384, &[1; 48], &[1; 48]).is_ok());
        assert!(Key::from_point(KeyType::Ed25519, vec![1; 32]).is_ok());
        assert!(Key::from_point(KeyType::Ed25519, vec![1; 33]).is_err());
        assert!(Key::from_point(KeyType::P256, vec![2; 33]).is_err());
        assert!(Key::from_point(KeyType::Rsa, vec![4; 65]).is_err());
    }
}
