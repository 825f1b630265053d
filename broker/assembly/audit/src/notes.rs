//! Descriptions of changes, which handlers add to the audit entry of their request.

use std::cell::RefCell;

tokio::task_local! {
    static NOTES: RefCell<Vec<String>>;
}

/// Runs the handler of a request. Returns its result and its notes.
pub async fn collect<T>(handler: impl Future<Output = T>) -> (T, Vec<String>) {
    let run = async { (handler.await, NOTES.with(RefCell::take)) };
    NOTES.scope(RefCell::default(), run).await
}

/// Adds a text without secrets to the entry of the request that the current task handles.
pub fn add(text: String) {
    let added = NOTES.try_with(|notes| notes.borrow_mut().push(text));
    debug_assert!(added.is_ok(), "changes are made by the task of a request");
}
