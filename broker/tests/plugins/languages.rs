//! The templates in Go, TypeScript and Python, from `dunlin plugin new` to a broker with default limits.
//!
//! Components and their machine code take up to minutes to compile, so they are kept until their inputs change.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_codec::ReasonCode;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::managed::log_in_with;
use dunlin_testkit::{Client, Daemon, LISTENER, Program, binary, installed};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::{outcome, subscribed};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Name of each project and its plugin.
const NAME: &str = "new";
const COMPONENT: &str = "new.wasm";

/// Cache for machine code, relative to a broker's configuration file.
const CODE: &str = "dunlin-data/plugins";

/// Files of the repository that affect a component without being copied to its project.
const BUILD_INPUTS: [&str; 5] = [
    "broker/tools/cli/src/commands/plugin/build.rs",
    "broker/tools/cli/src/commands/plugin/build",
    "sdk/go/generator/Cargo.lock",
    "sdk/python/install.py",
    "sdk/wit",
];

/// Crates with which `dunlin plugin build` turns a module into a component.
const ENCODERS: [&str; 2] = ["wit-component", "wasi-preview1-component-adapter-provider"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Go,
    Typescript,
    Python,
}

/// New project outside the repository.
struct Project {
    language: Language,
    directory: PathBuf,
    /// Directory that keeps the component and its machine code for later runs.
    cache: PathBuf,
    /// Other clones of the repository use the same cache.
    _lock: File,
    _parent: TempDir,
}

#[test]
fn auth_in_go() {
    check_auth(Language::Go);
}

#[test]
fn auth_in_typescript() {
    check_auth(Language::Typescript);
}

#[test]
fn auth_in_python() {
    check_auth(Language::Python);
}

#[test]
fn acl_in_go() {
    check_acl(Language::Go);
}

#[test]
fn acl_in_typescript() {
    check_acl(Language::Typescript);
}

#[test]
fn acl_in_python() {
    check_acl(Language::Python);
}

fn check_auth(language: Language) {
    let project = Project::new("auth", language);
    project.add_failure();
    project.build_if_changed();
    let service = HttpServer::start(|request| {
        let login: Value = serde_json::from_slice(&request.body).expect("JSON");
        let is_known = login == json!({"username": "pump", "password": "secret"});
        let is_valid = request.head.starts_with("POST /login ")
            && request.field("content-type") == Some("application/json");
        let status = if is_valid {
            "200 OK"
        } else {
            "400 Bad Request"
        };
        let body = json!({ "authenticated": is_known }).to_string();
        ServerAction::Send(response(status, "", body))
    });
    let origin = format!("http://{}", service.address);
    let settings = format!("grants.http = ['{origin}']\nconfig.url = '{origin}/login'");
    let mut daemon = project.serve(&settings);

    let (_, reason) = log_in_with(&daemon, "pump", "wrong");
    assert_eq!(reason, ReasonCode::BadUserNameOrPassword);
    let (mut pump, reason) = log_in_with(&daemon, "pump", "secret");
    assert_eq!(reason, ReasonCode::Success);
    check_topics(&mut pump);

    let (_, reason) = log_in_with(&daemon, "broken", "secret");
    assert_eq!(reason, ReasonCode::ServerUnavailable);
    daemon.expect_log("this user breaks the plugin");
    let (_, reason) = log_in_with(&daemon, "pump", "secret");
    assert_eq!(reason, ReasonCode::Success);
}

fn check_acl(language: Language) {
    let project = Project::new("acl", language);
    project.build_if_changed();
    let daemon = project.serve("config.prefix = 'devices'");
    check_topics(&mut daemon.client("pump"));
}

/// Checks the access that both templates give to `pump`.
fn check_topics(pump: &mut Client) {
    for (topic, expected) in [
        ("devices/pump/state", ReasonCode::NoMatchingSubscribers),
        ("devices/lamp/state", ReasonCode::NotAuthorized),
        ("news", ReasonCode::NotAuthorized),
    ] {
        assert_eq!(outcome(pump, topic), expected, "{topic}");
    }
    assert_eq!(subscribed(pump, "news"), ReasonCode::GrantedQos1);
}

impl Language {
    fn name(self) -> &'static str {
        match self {
            Language::Go => "go",
            Language::Typescript => "typescript",
            Language::Python => "python",
        }
    }

    fn tool_version(self) -> String {
        let (tool, argument) = match self {
            Language::Go => ("go", "version"),
            Language::Typescript => ("node", "--version"),
            Language::Python => ("python3", "--version"),
        };
        run(Command::new(tool).arg(argument))
    }
}

impl Project {
    fn new(kind: &str, language: Language) -> Self {
        let parent = tempfile::tempdir().expect("a directory");
        let arguments = ["plugin", "new", kind, NAME, "--language", language.name()];
        run(dunlin(parent.path()).args(arguments));

        let caches = installed("plugin-templates");
        fs::create_dir_all(&caches).expect("a directory");
        let cache = caches.join(format!("{}-{kind}", language.name()));
        let lock = File::create(cache.with_extension("lock")).expect("a file");
        lock.lock().expect("a lock");
        Project {
            language,
            directory: parent.path().join(NAME),
            cache,
            _lock: lock,
            _parent: parent,
        }
    }

    /// Lets the auth template panic or throw for the user `broken`, which saves compiling a second component.
    fn add_failure(&self) {
        let (file, signature_end, statement) = match self.language {
            Language::Go => (
                "main.go",
                ") auth.Outcome {\n",
                r#"if request.Username == "broken" { panic("this user breaks the plugin") }"#,
            ),
            Language::Typescript => (
                "src/plugin.ts",
                "authenticate({ username, password }) {\n",
                r#"if (username === "broken") throw new Error("this user breaks the plugin");"#,
            ),
            Language::Python => (
                "plugin.py",
                ") -> Outcome:\n",
                r#"        if request.username == "broken": raise ValueError("this user breaks the plugin")"#,
            ),
        };
        let file = self.directory.join(file);
        let source = fs::read_to_string(&file).expect("a file");
        assert_eq!(source.matches(signature_end).count(), 1, "{source}");
        let changed = source.replace(signature_end, &format!("{signature_end}{statement}\n"));
        fs::write(file, changed).expect("a file");
    }

    /// Builds and tests the component, unless the cache has one with the same inputs.
    fn build_if_changed(&self) {
        let inputs = self.hash_inputs();
        let record = self.cache.join("inputs");
        if fs::read(&record).is_ok_and(|recorded| recorded == inputs) {
            return;
        }
        self.build();
        // `plugin test` has no cache for machine code, and a Python component is too large to compile twice.
        // The broker runs the same cases.
        if self.language != Language::Python {
            let arguments = [COMPONENT, "cases.jsonl", "--config", "config.json"];
            let mut test = dunlin(&self.directory);
            let text = run(test.args(["plugin", "test"]).args(arguments));
            assert!(text.contains("all as expected"), "{text}");
        }
        if self.cache.exists() {
            fs::remove_dir_all(&self.cache).expect("a directory");
        }
        create_private_directory(&self.cache.join(CODE));
        let component = self.directory.join(COMPONENT);
        fs::copy(component, self.cache.join(COMPONENT)).expect("a component");
        fs::write(record, inputs).expect("a file");
    }

    fn hash_inputs(&self) -> Vec<u8> {
        let mut hasher = Sha256::new();
        hasher.update(self.language.tool_version());
        hash_tree(&mut hasher, &self.directory);
        let root = Path::new(ROOT);
        for input in BUILD_INPUTS {
            hash_tree(&mut hasher, &root.join(input));
        }
        if self.language == Language::Go {
            let packages = fs::read_to_string(root.join("Cargo.lock")).expect("a file");
            for package in packages.split("[[package]]\nname = \"") {
                if ENCODERS.iter().any(|name| package.starts_with(name)) {
                    hasher.update(package);
                }
            }
        }
        hasher.finalize().to_vec()
    }

    fn build(&self) {
        let mut build = dunlin(&self.directory);
        match self.language {
            Language::Go => {
                let script = Path::new(ROOT).join("sdk/go/replacement");
                let replacement = run(&mut Command::new(script));
                let mut edit = Command::new("go");
                edit.current_dir(&self.directory);
                run(edit.args(["mod", "edit", "-replace", &replacement]));
                build.env("GOPROXY", "off");
                // Tests with time limits run meanwhile, so the build takes only one core.
                build.env("GOMAXPROCS", "1");
            }
            // The packages are in npm's own cache since `.ci/setup`.
            Language::Typescript => {}
            Language::Python => {
                build.env("PIP_NO_INDEX", "true");
                build.env("PIP_FIND_LINKS", installed("wheels"));
            }
        }
        run(build.args(["plugin", "build"]));
    }

    /// Starts a broker with the component and these keys for it, and checks that the component passes its cases there.
    fn serve(&self, settings: &str) -> Daemon {
        let component = self.cache.join(COMPONENT);
        let cases = self.directory.join("cases.jsonl");
        let toml = format!(
            "{LISTENER}[[plugins]]\nname = '{NAME}'\npath = {component:?}\ncases = {cases:?}\n{settings}\n"
        );
        // This fills the cache, which may take longer than a `Daemon` waits for its start.
        fs::write(self.cache.join("dunlin.toml"), &toml).expect("a file");
        run(dunlin(&self.cache).args(["check", "--config", "dunlin.toml"]));

        let directory = tempfile::tempdir().expect("a directory");
        let code = directory.path().join(CODE);
        create_private_directory(&code);
        let files = entries(&self.cache.join(CODE));
        assert!(!files.is_empty(), "`dunlin check` has kept no machine code");
        for file in files {
            fs::copy(&file, code.join(file.file_name().expect("a name"))).expect("a copy");
        }
        let daemon = Daemon::prepared(directory, &toml);
        assert!(daemon.file("dunlin-data/passed-cases").is_file());
        daemon
    }
}

fn dunlin(directory: &Path) -> Command {
    let mut command = Command::new(binary());
    command.current_dir(directory);
    command
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    Program::start(command).succeed().join("\n")
}

/// Adds the names and contents of a file, or of a directory and its files.
fn hash_tree(hasher: &mut Sha256, path: &Path) {
    hasher.update(path.file_name().expect("a name").as_encoded_bytes());
    if path.is_dir() {
        for entry in entries(path) {
            hash_tree(hasher, &entry);
        }
    } else {
        let content = fs::read(path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        hasher.update(Sha256::digest(content));
    }
}

/// Returns the sorted paths in a directory.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        paths.push(entry.expect("an entry").path());
    }
    paths.sort();
    paths
}

fn create_private_directory(path: &Path) {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.expect("a directory");
}
