//! Selects the implementation of a command.

use dunlin_client::Failure;
use dunlin_config::ConfigRequest;

use crate::arguments::{Command, hide_token};
use crate::commands::{
    audit, backup, bans, bridges, bug_report, check, cluster, config, drops, feeds, history,
    import, live, operator, passwd, plugin, request, restore, sign_ins, store, template, tenants,
    tokens, top, topics, users,
};
use crate::error::{Error, format_err};
use crate::help;

/// Runs a command. `serve` runs the broker.
///
/// # Errors
/// The command failed. The error contains the message for the user and the exit code.
pub fn run<E: std::error::Error + 'static>(
    command: Command,
    serve: fn(ConfigRequest) -> Result<(), E>,
) -> Result<(), Failure> {
    dunlin_os::terminal::enable_escape_sequences();
    let done = match command {
        Command::Pub(options) => return options.run(),
        Command::Sub(options) => return feeds::sub(*options),
        Command::Request(options) => request::request(*options),
        Command::Operator(command) => operator::run(&command),
        Command::Dashboard(api) => operator::dashboard(&api),
        Command::Top(api) => top::top(&api),
        Command::Topics { filter, list, api } => topics::topics(&api, filter.as_deref(), &list),
        Command::Topic { name, api } => topics::topic(&api, &name),
        Command::Alarms { active, limit, api } => history::alarms(&api, active, limit),
        Command::History { range, api } => history::history(&api, &range),
        Command::Explain { question, api } => live::explain(&api, &question),
        Command::Audit(options) => audit::audit(&options),
        Command::Drops { filter, api } => drops::drops(&api, &filter),
        Command::Bridges(options) => bridges::bridges(&options),
        Command::Trace { target, api } => live::trace(&api, &target),
        Command::Report { file, api } => bug_report::bug_report(&api, &file),
        #[cfg(windows)]
        Command::Service(command) => crate::commands::service::service(&command, serve),
        #[cfg(not(target_os = "linux"))]
        Command::Bench { .. } => Err(format_err!(
            "`dunlin bench` needs Linux; run it there, with the address of this broker"
        )),
        #[cfg(target_os = "linux")]
        Command::Bench(scenario) => match scenario.run() {
            Ok(true) => Ok(()),
            Ok(false) => Err(format_err!("the broker lost or repeated messages")),
            Err(error) => Err(Error::new(error)),
        },
        #[cfg(all(feature = "cluster", target_os = "linux"))]
        Command::Witness => dunlin_cluster_runtime::run_exit_notifier().map_err(Error::new),
        Command::Completions { shell } => help::completions(shell),
        Command::Man => help::manual(),
        Command::Serve(options) => {
            hide_token();
            serve(options.into_request(std::env::vars_os())).map_err(Error::new)
        }
        Command::Check(options) => check::check(options),
        Command::Passwd(options) => passwd::passwd(&options),
        Command::ImportMosquitto(options) => import::import(&options),
        Command::Store(command) => store::store(&command),
        Command::Backup(options) => backup::backup(&options),
        Command::Restore(options) => restore::restore(options),
        Command::Cluster(command) => cluster::cluster(command),
        Command::Users(command) => users::users(&command),
        Command::Acl(command) => operator::access::acl(&command),
        Command::Bans(command) => bans::bans(command),
        Command::Tokens(command) => tokens::tokens(command),
        Command::SignIns(command) => sign_ins::sign_ins(command),
        Command::Tenants(command) => tenants::tenants(&command),
        Command::Template(command) => template::template(&command),
        Command::Queues(command) => feeds::queues(&command),
        Command::Streams(command) => feeds::streams(&command),
        Command::Plugin(command) => plugin::plugin(&command),
        Command::Config(command) => config::config(command),
    };
    Ok(done?)
}
