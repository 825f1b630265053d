//! Password hashes in each format of EMQX.

/// Hash of the password `secret`.
pub struct EmqxHash {
    /// Keys and values of EMQX's `password_hash_algorithm`.
    pub algorithm: Vec<(&'static str, &'static str)>,
    pub salt: &'static str,
    pub hash: &'static str,
}

impl EmqxHash {
    /// Returns a hash for each algorithm, position of the salt and function of PBKDF2.
    pub fn all() -> Vec<EmqxHash> {
        let lines = include_str!("emqx_hashes.txt").lines();
        let parse = |line: &'static str| {
            let fields = Vec::from_iter(line.split(';'));
            let keys = fields[0].split(' ');
            EmqxHash {
                algorithm: Vec::from_iter(keys.map(|key| key.split_once('=').expect("a value"))),
                salt: fields[1],
                hash: fields[2],
            }
        };
        Vec::from_iter(lines.filter(|line| !line.starts_with('#')).map(parse))
    }

    /// Returns passwords that must not match, including the hash.
    pub fn wrong_passwords(&self) -> Vec<&'static str> {
        let mut passwords = vec!["Secret", "secre", self.hash];
        // Without a salt, the algorithm `plain` stores the password itself.
        passwords.retain(|password| *password != "secret");
        passwords
    }
}
