//! `dunlin plugin pod`: the init containers with which the Helm chart gets plugins from their images. See decision 103.

use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::Path;

use dunlin_config::{AcceptedConfig, Config, FileCopies};
use dunlin_preflight::check_referenced_files;
use dunlin_process::logging::log_warnings_to_stderr;

use super::image::{CASES_FILE, COMPONENT_FILE, MAX_CASES_BYTES, MAX_COMPONENT_BYTES};
use crate::arguments::{PodStep, ServeOptions};
use crate::commands::output::print;
use crate::error::{Context, Result};

/// List of the files that this process has mapped into its memory.
const MAPS_FILE: &str = "/proc/self/maps";

/// Runs the command of an init container.
///
/// # Errors
/// A file cannot be copied, or a new plugin cannot be loaded.
pub fn run(step: &PodStep) -> Result<()> {
    match step {
        PodStep::CopyProgram { target } => copy_program(target),
        PodStep::Unpack { source, target } => unpack(source, target),
        PodStep::Check { directory } => check(directory),
    }
}

/// Copies this program, so that it can run in the image of a plugin. A dynamically linked build also needs its loader and
/// libraries there.
fn copy_program(target: &Path) -> Result<()> {
    let program = std::env::current_exe().context("cannot find this program")?;
    let maps = fs::read_to_string(MAPS_FILE).context(MAPS_FILE)?;
    for file in executable_files(&maps) {
        let name = if file == program {
            OsStr::new("dunlin")
        } else {
            file.file_name().unwrap_or_default()
        };
        let describe = || format!("cannot copy {} to {}", file.display(), target.display());
        fs::copy(file, target.join(name)).with_context(describe)?;
    }
    Ok(())
}

/// Returns the files with machine code in the text of [`MAPS_FILE`].
fn executable_files(maps: &str) -> Vec<&Path> {
    let mut files = Vec::new();
    for line in maps.lines() {
        let permissions = line.split(' ').nth(1).unwrap_or_default();
        if permissions.contains('x')
            && let Some(start) = line.find('/')
        {
            files.push(Path::new(&line[start..]));
        }
    }
    files.dedup();
    files
}

fn unpack(source: &Path, target: &Path) -> Result<()> {
    let component = dunlin_os::file::read(&source.join(COMPONENT_FILE), MAX_COMPONENT_BYTES);
    let component = component.with_context(|| {
        format!("the image needs a readable /{COMPONENT_FILE}, as from `dunlin plugin package`")
    })?;
    let cases = match dunlin_os::file::read(&source.join(CASES_FILE), MAX_CASES_BYTES) {
        // The chart cannot look into the image, so its configuration always names this file.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            print("The image has no test cases.\n")?;
            Vec::new()
        }
        cases => cases.context(format_args!("cannot read /{CASES_FILE} in the image"))?,
    };
    fs::create_dir_all(target).context(target.display())?;
    for (name, content) in [(COMPONENT_FILE, component), (CASES_FILE, cases)] {
        let file = target.join(name);
        fs::write(&file, content).context(file.display())?;
    }
    Ok(())
}

/// Fails if the broker would fall back to a configuration with other plugins than those in `directory`. It would then
/// become ready, and a broken plugin wouldn't stop the rollout.
fn check(directory: &Path) -> Result<()> {
    log_warnings_to_stderr();
    let request = ServeOptions::default().into_request(std::env::vars_os());
    let mut copies = FileCopies::default();
    let accepted = AcceptedConfig::find(&request).and_then(|it| it.load(&request, &mut copies));
    let Ok(accepted) = accepted else {
        return print("This node has no earlier configuration. The broker checks the plugins.\n");
    };
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.context(directory.display())?;
    let is_accepted = |entry: &DirEntry| has_plugin(&accepted.config, &entry.path());
    if entries.iter().all(is_accepted) {
        return print("This node has already accepted these plugins.\n");
    }
    // The broker finds the compiled code in its cache.
    check_referenced_files(&dunlin_config::load(&request)?.config)?;
    print("The new plugins work with the configuration.\n")
}

/// Returns whether a configuration has the plugin or connector that was unpacked to `directory`, in the same version.
fn has_plugin(config: &Config, directory: &Path) -> bool {
    let is_copy = |file: &Path, name: &str| match fs::read(file) {
        Ok(copy) => fs::read(directory.join(name)).is_ok_and(|original| original == copy),
        Err(_) => false,
    };
    let plugins = config.plugins.iter();
    let plugins = plugins.map(|it| (&it.name, &it.path, &it.cases));
    let connectors = config.remote_systems.connectors.iter();
    let connectors = connectors.map(|it| (&it.name, &it.path, &it.cases));
    plugins.chain(connectors).any(|(name, path, cases)| {
        directory.ends_with(name)
            && is_copy(path, COMPONENT_FILE)
            && cases.as_ref().is_none_or(|file| is_copy(file, CASES_FILE))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_needs_the_files_with_machine_code() {
        let maps = "\
            1000-2000 r--p 00000000 fe:00 11   /usr/bin/dunlin\n\
            2000-3000 r-xp 00001000 fe:00 11   /usr/bin/dunlin\n\
            3000-4000 r--p 00000000 fe:00 12   /etc/ld.so.cache\n\
            4000-5000 r-xp 00000000 fe:00 13   /lib64/ld-linux-x86-64.so.2\n\
            5000-6000 r-xp 00000000 00:00 0    [vdso]\n";
        let expected = ["/usr/bin/dunlin", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(executable_files(maps), expected.map(Path::new));
    }
}
