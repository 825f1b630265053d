//! Routes for declared queues and streams. All of them work on any node.

pub mod changes;
mod dead_letters;
pub mod declare;
mod delete;
mod describe;
mod list;
mod merge;
mod messages;
mod ownership;
pub mod request;
mod stored;

use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let modules = [
        list::routes(),
        declare::routes(),
        delete::routes(),
        dead_letters::routes(),
        messages::routes(),
    ];
    modules.into_iter().flatten().collect()
}
