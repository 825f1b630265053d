//! The Windows service.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use dunlin_testkit::{Program, binary};

const DIRECTORY: &str = r"C:\ProgramData\dunlin";

fn dunlin(line: &str) -> Program {
    Program::start(Command::new(binary()).args(line.split(' ')))
}

#[test]
#[ignore = "installs a service on this machine; for Wine and disposable machines"]
fn the_service_keeps_messages_and_logs_why_it_stopped() {
    assert!(!fs::exists(DIRECTORY).unwrap(), "{DIRECTORY} is in use");
    dunlin("service install").succeed();
    dunlin("pub -t greeting -m hello -q 1 -r").succeed();
    // This update restarts the service.
    dunlin("service install").succeed();
    assert_eq!(dunlin("sub -t greeting -C 1").succeed(), ["hello"]);
    dunlin("status").succeed();
    dunlin("service uninstall").succeed();
    assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, 1883)).is_err());

    fs::remove_dir_all(format!(r"{DIRECTORY}\data")).unwrap();
    fs::write(format!(r"{DIRECTORY}\dunlin.toml"), "misspelled = 1").unwrap();
    let refusal = dunlin("service install").fail();
    dunlin("service uninstall").succeed();
    assert!(refusal.contains("dunlin.log"), "{refusal}");
    let log = fs::read_to_string(format!(r"{DIRECTORY}\dunlin.log")).unwrap();
    let (_, reason) = log.split_once("the service has stopped").unwrap();
    assert!(reason.contains("misspelled"), "{log}");
    fs::remove_dir_all(DIRECTORY).unwrap();
}
