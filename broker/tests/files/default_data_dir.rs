//! Place of the data directory if the configuration file doesn't name it.

use std::fs;
use std::process::Command;

use dunlin_testkit::binary;

#[test]
fn the_default_data_directory_belongs_to_the_configuration_file() {
    for (option, text, name) in [
        ("--config", "", "dunlin-data"),
        ("--mosquitto-conf", "persistence true", "dunlin-data"),
        (
            "--mosquitto-conf",
            "persistence true\npersistence_file m.db",
            "dunlin-data-m.db",
        ),
    ] {
        let directory = tempfile::tempdir().expect("temporary directory");
        let root = directory.path().canonicalize().expect("it exists");
        let [home, elsewhere] = ["home", "elsewhere"].map(|name| root.join(name));
        fs::create_dir(&home).expect("create directory");
        fs::create_dir(&elsewhere).expect("create directory");
        fs::write(home.join("file"), text).expect("write file");
        let check = |arguments: &[&str]| {
            let output = Command::new(binary())
                .args(["check", option])
                .arg(home.join("file"))
                .args(arguments)
                .current_dir(&elsewhere)
                .output()
                .expect("start process");
            if output.status.success() {
                Ok(String::from_utf8(output.stdout).expect("UTF-8 text"))
            } else {
                Err(String::from_utf8(output.stderr).expect("UTF-8 text"))
            }
        };
        let expect_store = |arguments: &[&str], path: &str| {
            let report = check(arguments).expect("valid configuration");
            assert!(report.contains(&format!("stored in {path}.\n")), "{report}");
        };
        let adjacent = home.join(name).display().to_string();
        let in_working_directory = elsewhere.join(name).display().to_string();

        expect_store(&[], &adjacent);
        fs::create_dir(&in_working_directory).expect("create directory");
        expect_store(&[], name);

        fs::create_dir(&adjacent).expect("create directory");
        let error = check(&[]).expect_err("two directories");
        let both = format!("data_dir: both {adjacent} and {in_working_directory} may");
        assert!(error.contains(&both), "{error}");
        expect_store(&["--data-dir", name], name);

        fs::remove_dir(&in_working_directory).expect("remove directory");
        expect_store(&[], &adjacent);
    }
}

#[test]
fn a_container_keeps_its_data_on_the_volume() {
    let [settings, volume] = [(); 2].map(|()| tempfile::tempdir().expect("temporary directory"));
    let file = settings.path().join("dunlin.toml");
    fs::write(&file, "").expect("write file");
    let mut check = Command::new(binary());
    check.args(["check", "--config"]).arg(file);
    check.env("DUNLIN_HOME", volume.path()).current_dir(&volume);
    let report = String::from_utf8(check.output().expect("start process").stdout);
    let report = report.expect("UTF-8 text");
    let expected = volume.path().join("dunlin-data");
    assert!(
        report.contains(&format!("stored in {}.\n", expected.display())),
        "{report}"
    );
}
