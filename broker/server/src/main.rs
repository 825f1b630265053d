//! Entry point of the `dunlin` binary.

use std::process::ExitCode;

use dunlin_allocator::Allocator;

// Small messages are allocated and freed all the time. mimalloc halves what that costs.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    dunlin_allocator::initialize();
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    dunlin_process::static_resolver::use_builtin_resolvers();
    let command = dunlin_cli::parse_arguments().into_command();
    match dunlin_cli::run(command, dunlin_runtime::run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                eprintln!("{}", failure.message.trim_end());
            }
            failure.exit_code.into()
        }
    }
}
