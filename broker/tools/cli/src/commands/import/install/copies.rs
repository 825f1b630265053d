//! Copies of the files that a mosquitto.conf refers to. The service cannot read the originals, which usually belong to
//! Mosquitto's user or to root.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf, absolute};

use dunlin_config::{Config, MAX_REFERENCED_BYTES};
use dunlin_net::pem::certificate_files;

use super::layout::{EXECUTABLE_MODE, FILE_MODE, Layout};
use crate::error::{Context, Result};

/// Subdirectory of the configuration directory for copies of Mosquitto's files. The first password file and the first
/// ACL file are copied to the configuration directory itself.
const DIRECTORY: &str = "imported";
/// Name of the script that copies renewed TLS files.
const SCRIPT: &str = "refresh-certificates";
/// Certbot runs the files in this directory in alphabetical order after each renewal.
const CERTBOT_HOOKS: &str = "/etc/letsencrypt/renewal-hooks/deploy";
/// Name of Dunlin's certbot hook. It sorts last, so that it runs after hooks that copy certificates for Mosquitto.
const CERTBOT_HOOK_FILE_NAME: &str = "zz-dunlin";
/// Directories with certificate authorities that the operating system updates. These are not copied.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs",
    "/usr/share/ca-certificates",
    "/usr/local/share/ca-certificates",
];

const SCRIPT_HEAD: &str = r#"#!/bin/sh
# Copies renewed certificates, keys and revocation lists for Dunlin, which then loads them automatically.
set -e
copy() {
    cmp -s "$1" "$2" && return
    install -m 640 -g GROUP "$1" "$2.new"
    mv "$2.new" "$2"
}
copy_directory() {
    ls "$1/" >/dev/null
    for file in "$1"/*.pem "$1"/*.crt; do [ ! -f "$file" ] || copy "$file" "$2/${file##*/}"; done
    for file in "$2"/*; do [ -f "$1/${file##*/}" ] || rm -f "$file"; done
}
"#;

/// Files to create for the service.
#[derive(Default)]
pub struct Copies {
    config_directory: PathBuf,
    /// Path of each copy, by the path of its original.
    targets: BTreeMap<PathBuf, PathBuf>,
    directories: Vec<PathBuf>,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Commands of the script that copies renewed TLS files.
    refresh_commands: Vec<String>,
    /// Path of the symbolic link in certbot's hook directory that makes certbot run `refresh-certificates`, the script
    /// that copies renewed TLS files for Dunlin. `None` if certbot isn't installed or there are no TLS files.
    pub hook: Option<PathBuf>,
}

impl Copies {
    /// Reads all files that `config` refers to, and makes it refer to their copies. Moves passwords of bridges from
    /// `config` to files.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn collect(config: &mut Config, layout: &Layout) -> Result<Copies> {
        let mut copies = Copies {
            config_directory: layout.config_directory(),
            ..Copies::default()
        };
        copies.add_access_file(&mut config.access.password_file, "users")?;
        copies.add_access_file(&mut config.access.acl_file, "acl")?;
        for listener in &mut config.listeners {
            copies.add_access_file(&mut listener.access.password_file.0, "users")?;
            copies.add_access_file(&mut listener.access.acl_file.0, "acl")?;
            if let Some(tls) = &mut listener.tls {
                copies.add_tls_files([&mut tls.certificate, &mut tls.key])?;
                copies.add_tls_files(&mut tls.crl)?;
                copies.add_authorities(&mut tls.intermediates)?;
                copies.add_authorities(&mut tls.client_ca)?;
            }
        }
        for bridge in &mut config.remote_systems.bridges {
            if let Some(tls) = &mut bridge.tls {
                copies.add_tls_files(tls.certificate.iter_mut().chain(&mut tls.key))?;
                copies.add_authorities(&mut tls.authorities)?;
            }
            if let Some(password) = bridge.remote_password.take() {
                let target = copies.unused_target(&format!("bridge-{}.password", bridge.name));
                let text = format!("{}\n", password.reveal());
                copies.files.insert(target.clone(), text.into_bytes());
                bridge.remote_password_file = Some(target);
            }
        }
        let hooks = layout.path(CERTBOT_HOOKS);
        copies.hook = (copies.certificate_refresh_script_path().is_some() && hooks.is_dir())
            .then(|| hooks.join(CERTBOT_HOOK_FILE_NAME));
        Ok(copies)
    }

    /// Returns the script that copies renewed TLS files, if there are any.
    pub fn certificate_refresh_script_path(&self) -> Option<PathBuf> {
        (!self.refresh_commands.is_empty()).then(|| self.directory().join(SCRIPT))
    }

    /// Returns the files and directories that are created in the configuration directory.
    pub fn entries(&self) -> Vec<PathBuf> {
        let directory = self.directory();
        let (inside, mut entries): (Vec<_>, Vec<_>) = self
            .files
            .keys()
            .chain(&self.directories)
            .cloned()
            .partition(|path| path.starts_with(&directory));
        entries.extend((!inside.is_empty()).then_some(directory));
        entries
    }

    /// Writes the copies of Mosquitto's files, the script that refreshes the TLS files, and the link that makes certbot
    /// run that script. The link and the paths in [`entries`](Self::entries) must not exist yet.
    pub fn write(&self, layout: &Layout) -> Result<()> {
        if self.entries().contains(&self.directory()) {
            layout.create_directory(&self.directory())?;
        }
        for directory in &self.directories {
            layout.create_directory(directory)?;
        }
        for (path, bytes) in &self.files {
            layout.write_file(path, bytes, FILE_MODE)?;
        }
        let Some(script) = self.certificate_refresh_script_path() else {
            return Ok(());
        };
        let head = SCRIPT_HEAD.replace("GROUP", &layout.group.to_string());
        let text = head + &self.refresh_commands.concat();
        layout.write_file(&script, text.as_bytes(), EXECUTABLE_MODE)?;
        match &self.hook {
            Some(hook) => symlink(&script, hook).context(hook.display()),
            None => Ok(()),
        }
    }

    fn directory(&self) -> PathBuf {
        self.config_directory.join(DIRECTORY)
    }

    /// Adds a password or ACL file. The first one of each kind gets `name` in the configuration directory.
    fn add_access_file(&mut self, path: &mut Option<PathBuf>, name: &str) -> Result<()> {
        let Some(path) = path else {
            return Ok(());
        };
        if !self.targets.contains_key(path) {
            let mut target = self.config_directory.join(name);
            if self.files.contains_key(&target) {
                target = self.unused_target(name);
            }
            self.add_file(path, target.clone())?;
            self.targets.insert(path.clone(), target);
        }
        *path = self.targets[path].clone();
        Ok(())
    }

    fn add_authorities(&mut self, paths: &mut [PathBuf]) -> Result<()> {
        self.add_tls_files(paths.iter_mut().filter(|path| !is_system_authority(path)))
    }

    /// Adds TLS files, or directories with certificates.
    fn add_tls_files<'a>(
        &mut self,
        paths: impl IntoIterator<Item = &'a mut PathBuf>,
    ) -> Result<()> {
        for path in paths {
            if !self.targets.contains_key(path) {
                let target = self.copy_tls_file(path)?;
                self.targets.insert(path.clone(), target);
            }
            *path = self.targets[path].clone();
        }
        Ok(())
    }

    fn copy_tls_file(&mut self, source: &Path) -> Result<PathBuf> {
        let name = source.file_name().unwrap_or("certificates".as_ref());
        let target = self.unused_target(&name.to_string_lossy());
        let function = if source.is_dir() {
            self.directories.push(target.clone());
            for file in certificate_files(source).context(source.display())? {
                // Links whose target is missing contain no certificate.
                if let Some(name) = file.file_name().filter(|_| file.is_file()) {
                    self.add_file(&file, target.join(name))?;
                }
            }
            "copy_directory"
        } else {
            self.add_file(source, target.clone())?;
            "copy"
        };
        // Symbolic links are not resolved, because certbot renews a certificate by changing its link.
        let source = absolute(source).context(source.display())?;
        let command = format!("{function} {} {}\n", quote(&source), quote(&target));
        self.refresh_commands.push(command);
        Ok(target)
    }

    fn add_file(&mut self, source: &Path, target: PathBuf) -> Result<()> {
        let bytes =
            dunlin_os::file::read(source, MAX_REFERENCED_BYTES).context(source.display())?;
        self.files.insert(target, bytes);
        Ok(())
    }

    /// Returns a path for a copy with this name, with a number in front if the name is taken.
    fn unused_target(&self, name: &str) -> PathBuf {
        let directory = self.directory();
        let (mut target, mut number) = (directory.join(name), 1);
        while self.files.contains_key(&target)
            || self.directories.contains(&target)
            || target.ends_with(SCRIPT)
        {
            number += 1;
            target = directory.join(format!("{number}-{name}"));
        }
        target
    }
}

/// Whether the path is part of the operating system's certificate authorities, and readable for all users.
fn is_system_authority(path: &Path) -> bool {
    let is_public = path.metadata().is_ok_and(|data| data.mode() & 0o004 != 0);
    is_public
        && SYSTEM_AUTHORITIES
            .iter()
            .any(|system| path.starts_with(system))
}

/// Quotes a path for the shell.
fn quote(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"))
}
