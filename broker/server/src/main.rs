//! Entry point of the `dunlin` binary.

use std::process::ExitCode;

use dunlin::cli::{Command, ConfigCommand, hide_token};
use dunlin::commands::{
    bridges, check, cluster, describe_limits, drops, history, import, live, operator, passwd,
    plugin, print, store, top, topics,
};
use dunlin::config::{self, reference};
use dunlin::{allow_large_pages, help, machine, serve};
use dunlin_client::Failure;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Disable huge pages first, because this doesn't affect memory that is already in use.
    allow_large_pages(false);
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    dunlin::static_resolver::use_builtin_resolvers();
    match run(help::parse_arguments().into_command()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                eprintln!("{}", failure.message.trim_end());
            }
            failure.exit_code.into()
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    let done = match command {
        Command::Pub(options) => return options.run(),
        Command::Sub(options) => return options.run(),
        Command::Operator(command) => operator::run(&command),
        Command::Dashboard(api) => operator::dashboard(&api),
        Command::Top(api) => top(&api),
        Command::Topics { filter, list, api } => topics::topics(&api, filter.as_deref(), &list),
        Command::Topic { name, api } => topics::topic(&api, &name),
        Command::Alarms { active, limit, api } => history::alarms(&api, active, limit),
        Command::History { range, api } => history::history(&api, &range),
        Command::Explain { question, api } => live::explain(&api, &question),
        Command::Drops { filter, api } => drops(&api, &filter),
        Command::Bridges {
            reconnect,
            skip,
            api,
        } => bridges(&api, reconnect.as_deref(), skip.as_deref()),
        Command::Trace { target, api } => live::trace(&api, &target),
        Command::Bench { scenario } => match scenario.run() {
            Ok(true) => Ok(()),
            Ok(false) => Err("the broker lost or repeated messages".into()),
            Err(error) => Err(error.to_string()),
        },
        #[cfg(feature = "cluster")]
        Command::Witness => dunlin::run_exit_notifier().map_err(|error| error.to_string()),
        Command::Completions { shell } => help::completions(shell),
        Command::Man => help::manual(),
        Command::Serve(options) => {
            hide_token();
            serve::run(options.into_request(std::env::vars_os()))
        }
        Command::Check(options) => check(options),
        Command::Passwd(options) => passwd(&options),
        Command::ImportMosquitto(options) => import(&options),
        Command::Store { command } => store(&command),
        Command::Cluster { command } => cluster(command),
        Command::Users { command } => operator::access::users(&command),
        Command::Acl { command } => operator::access::acl(&command),
        Command::Plugin { command } => plugin(&command),
        Command::Config {
            command: ConfigCommand::Reference,
        } => {
            let limits = describe_limits(&config::Config::default(), &machine::detect());
            print(&format!("{}\n{limits}", reference::markdown()))
        }
    };
    Ok(done?)
}
