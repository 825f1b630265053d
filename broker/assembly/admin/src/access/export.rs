//! `access/users/export`: the managed users with their password hashes, in pages or as one stream.

use std::sync::Arc;

use bytes::Bytes;
use dunlin_api::access::DATES;
use dunlin_api::parameter::AFTER;
use dunlin_api::user_transfer::{ExportedUsers, LIMIT, UserRecord};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::MAX_USERS_PER_IMPORT;
use dunlin_catalog::profiles::ScannedUser;
use dunlin_os::blocking::in_background;
use tokio::sync::mpsc;

use super::user_limits::count_own_users;
use crate::call::Call;
use crate::http::reply::Answer;
use crate::http::stream::Json;
use crate::tenant_scope::OwnUsers;

/// Number of users in each further piece of a streamed response.
const USERS_PER_PIECE: usize = 1_000;

/// Version of the catalog that a request exports, and the users in it that the caller may see.
struct Source {
    catalog: Catalog,
    own: OwnUsers,
}

pub async fn export(call: &Call) -> Answer<Json<ExportedUsers>> {
    let source = Arc::new(Source {
        catalog: call.admin.catalog.current(),
        own: OwnUsers::of(call),
    });
    let limit: Option<usize> = call.number(LIMIT.name);
    let after = call.text(AFTER.name).unwrap_or_default().to_owned();
    let page = read_page(source.clone(), after, limit.unwrap_or(MAX_USERS_PER_IMPORT)).await;
    let is_complete = limit.is_some() || page.next.is_none();
    let users = if is_complete {
        page.users.len()
    } else {
        count_own_users(call, &source.catalog).await
    };
    tracing::info!(
        target: "audit",
        caller = call.caller.name,
        address = call.caller.address.map(tracing::field::display),
        users,
        after = call.text(AFTER.name),
        version = source.catalog.version,
        "password hashes exported"
    );
    if is_complete {
        return Ok(Json::complete(&page));
    }
    Ok(Json::streamed(move |output| send_all(source, page, output)))
}

/// Sends `page` and all later users as one JSON object. If it is cut off, it has no end, so no parser accepts it.
async fn send_all(source: Arc<Source>, mut page: ExportedUsers, output: mpsc::Sender<Bytes>) {
    let mut separator = r#"{"users":["#;
    loop {
        let mut piece = Vec::<u8>::new();
        for user in &page.users {
            piece.extend_from_slice(separator.as_bytes());
            serde_json::to_writer(&mut piece, user)
                .expect("a struct of strings and numbers is valid JSON");
            separator = ",";
        }
        if page.next.is_none() {
            piece.extend_from_slice(b"]}");
        }
        let is_sent = output.send(piece.into()).await.is_ok();
        let Some(after) = page.next.filter(|_| is_sent) else {
            return;
        };
        page = read_page(source.clone(), after, USERS_PER_PIECE).await;
    }
}

/// Reads a page on another thread, because the users of a tenant can be far apart.
async fn read_page(source: Arc<Source>, after: String, limit: usize) -> ExportedUsers {
    let read = move || {
        let later = source.catalog.scan_users(&after);
        let mut later = later.filter(|user| user.name != after && source.own.contains(user.name));
        let users = Vec::from_iter(later.by_ref().take(limit).map(record));
        let last = later.next().and(users.last());
        let next = last.map(|user| user.name.clone());
        ExportedUsers { users, next }
    };
    in_background(read).await
}

fn record(user: ScannedUser<'_>) -> UserRecord {
    let profile = user.profile();
    // A clock that was not set gives dates that an import would refuse.
    let importable = |date: u64| date.clamp(*DATES.start(), *DATES.end());
    let pairs = profile.attributes.iter();
    let attributes = pairs.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    UserRecord {
        name: user.name.into(),
        password_hash: Some(user.hash.into()),
        attributes: (!profile.attributes.is_empty()).then(|| attributes.collect()),
        // Without a null, an import would keep an expiry that the user has got since.
        expires_at: Some(profile.expires_at.map(importable)),
        created_at: profile.created_at.map(importable),
        changed_at: profile.changed_at.map(importable),
        ..UserRecord::default()
    }
}
