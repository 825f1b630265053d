use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use super::*;
use crate::component::compiler::Compiler;

const COMPONENT: &str = r#"(component (core module (func (export "f"))))"#;

struct TestDirectory {
    _temporary: tempfile::TempDir,
    path: PathBuf,
}

fn directory() -> TestDirectory {
    let temporary = tempfile::tempdir().expect("a directory");
    let path = temporary.path().join("cache");
    TestDirectory {
        _temporary: temporary,
        path,
    }
}

#[derive(Debug, PartialEq)]
enum CodeOrigin {
    Compiled,
    Cache,
}

fn code(directory: &Path) -> CodeOrigin {
    let component = wat::parse_str(COMPONENT).expect("valid");
    let compiler = Compiler::new(Some(CodeCache::open(directory).expect("ours")));
    let sha256 = Sha256::digest(&component).into();
    let code = compiler.load_or_compile(&Engine::default(), &sha256, &component);
    if code.expect("it compiles").was_compiled {
        CodeOrigin::Compiled
    } else {
        CodeOrigin::Cache
    }
}

fn only_file(directory: &Path) -> PathBuf {
    let mut files = fs::read_dir(directory).expect("a directory");
    let file = files.next().expect("a file").expect("readable").path();
    assert!(files.next().is_none(), "no other file, temporary or not");
    file
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("ours");
}

#[test]
fn compiled_code_is_reused() {
    let directory = directory();
    assert_eq!(code(&directory.path), CodeOrigin::Compiled);
    assert_eq!(code(&directory.path), CodeOrigin::Cache);
    let mode = |path: &Path| fs::metadata(path).expect("there").mode() & 0o777;
    assert_eq!(mode(&directory.path), 0o700);
    assert_eq!(mode(&only_file(&directory.path)), 0o600);
}

#[test]
fn damaged_files_are_replaced() {
    let directory = directory();
    code(&directory.path);
    let file = only_file(&directory.path);
    let good = fs::read(&file).expect("readable");
    let mut flipped = good.clone();
    *flipped.last_mut().expect("not empty") ^= 1;
    for bad in [&flipped[..], &good[..good.len() / 2], &good[..5], b""] {
        fs::write(&file, bad).expect("writable");
        assert_eq!(code(&directory.path), CodeOrigin::Compiled);
        assert_eq!(fs::read(&file).expect("readable").len(), good.len());
        assert_eq!(code(&directory.path), CodeOrigin::Cache);
    }
}

#[test]
fn code_for_another_engine_is_replaced() {
    let directory = directory();
    code(&directory.path);
    let file = only_file(&directory.path);
    let mut foreign = MAGIC.to_vec();
    foreign.extend_from_slice(&Sha256::digest(b"\x7fELF"));
    foreign.extend_from_slice(b"\x7fELF");
    fs::write(&file, foreign).expect("writable");
    assert_eq!(code(&directory.path), CodeOrigin::Compiled);
    assert_eq!(code(&directory.path), CodeOrigin::Cache);
}

#[test]
fn files_accessible_to_other_users_are_replaced() {
    let directory = directory();
    code(&directory.path);
    let file = only_file(&directory.path);
    set_mode(&file, 0o606);
    assert_eq!(code(&directory.path), CodeOrigin::Compiled);
    assert_eq!(code(&directory.path), CodeOrigin::Cache);

    let elsewhere = directory.path.with_file_name("elsewhere");
    fs::rename(&file, &elsewhere).expect("ours");
    symlink(&elsewhere, &file).expect("ours");
    assert_eq!(code(&directory.path), CodeOrigin::Compiled);
    assert!(fs::symlink_metadata(&file).expect("there").is_file());
}

#[test]
fn a_cache_that_a_group_may_use_is_made_private_and_not_trusted() {
    let directory = directory();
    code(&directory.path);
    set_mode(&directory.path, 0o2770);
    set_mode(&only_file(&directory.path), 0o660);
    assert_eq!(code(&directory.path), CodeOrigin::Compiled);
    assert_eq!(code(&directory.path), CodeOrigin::Cache);
    private::check(&directory.path).expect("private");
}

#[test]
fn a_shared_folder_with_other_files_is_refused() {
    let directory = directory();
    code(&directory.path);
    fs::write(directory.path.join("auth.wasm"), "").expect("writable");
    set_mode(&directory.path, 0o755);
    let error = CodeCache::open(&directory.path).expect_err("refused");
    assert!(error.contains("mode 755"), "{error}");
    set_mode(&directory.path, 0o700);
    CodeCache::open(&directory.path).expect("ours again");

    let link = directory.path.with_file_name("link");
    symlink(&directory.path, &link).expect("ours");
    let error = CodeCache::open(&link).expect_err("refused");
    assert!(error.contains("not a directory"), "{error}");
}
