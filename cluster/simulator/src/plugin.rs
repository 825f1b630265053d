//! A model of a plugin: a file that takes time to compile, and the managed settings that name it.

use std::time::Duration;

use dunlin_catalog::Catalog;
use dunlin_catalog::settings::Revision;
use dunlin_config::Sha256Digest;
use dunlin_config::managed::{ManagedSettings, UPLOAD_PREFIX};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::rng::Rng;
use crate::time::SimTime;

/// Time after its creation for which the test cases of a plugin pass, like those with a token that expires.
const CASES_LIFETIME: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug)]
pub struct Plugin {
    /// Later plugins have higher numbers. The first has the number 1.
    pub number: u64,
    pub compile_time: Duration,
    pub cases_expire_at: SimTime,
    file_bytes: usize,
}

impl Plugin {
    pub fn random(number: u64, now: SimTime, rng: &mut Rng) -> Self {
        Plugin {
            number,
            compile_time: Duration::from_millis(rng.pick(&[50, 500, 2_000])),
            cases_expire_at: now + CASES_LIFETIME,
            file_bytes: rng.pick(&[100, 100, 150_000]),
        }
    }

    /// Parses the result of [`Plugin::file`].
    pub fn from_file(file: &[u8]) -> Self {
        let (fields, _) = file.as_chunks();
        let field = |index: usize| u64::from_be_bytes(fields[index]);
        Plugin {
            number: field(0),
            compile_time: Duration::from_millis(field(1)),
            cases_expire_at: Duration::from_millis(field(2)),
            file_bytes: file.len(),
        }
    }

    pub fn file(&self) -> Vec<u8> {
        let fields = [
            self.number,
            self.compile_time.as_millis() as u64,
            self.cases_expire_at.as_millis() as u64,
        ];
        let mut file = fields.map(u64::to_be_bytes).concat();
        file.resize(self.file_bytes, 0);
        file
    }

    /// Returns managed settings with only this plugin.
    pub fn settings(&self) -> ManagedSettings {
        let path = format!("{UPLOAD_PREFIX}{}", digest_of(&self.file()));
        let values = json!({ "plugins": [{ "name": "login", "path": path }] });
        values.try_into().expect("the settings are valid")
    }

    /// Adds a version of the settings with this plugin to a catalog.
    pub fn add_to(&self, catalog: &mut Catalog) {
        let mut history = catalog.settings();
        history.push(Revision {
            version: history.version() + 1,
            settings: self.settings(),
            ..Revision::default()
        });
        catalog.set_settings(&history);
    }
}

pub fn digest_of(content: &[u8]) -> Sha256Digest {
    Sha256Digest(Sha256::digest(content).into())
}
