//! Receives files for managed settings. Other nodes fetch them when they check a change.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::ErrorCode;
use dunlin_api::settings::{Upload, Uploaded};
use dunlin_config::managed::{ManagedSettings, UPLOAD_PREFIX};
use dunlin_managed::uploads::MAX_UPLOAD_BYTES;
use dunlin_os::blocking::in_background;

use super::check::expect_writable;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;

/// Limits that fit the largest file in Base64, with room for the JSON around it.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: MAX_UPLOAD_BYTES / 3 * 4 + 1024,
    // A plugin of 20 MB arrives at 6 Mbit/s.
    timeout: Duration::from_secs(40),
    ..BodyLimits::SMALL
};

pub async fn upload(call: &Call, upload: Upload) -> Answer<Uploaded> {
    let admin = &call.admin;
    expect_writable(admin)?;
    let content = in_background(move || BASE64_STANDARD.decode(upload.content_base64)).await;
    let content = content
        .ok()
        .filter(|content| content.len() <= MAX_UPLOAD_BYTES);
    let content = content.ok_or_else(|| {
        reply::bad_request(&format!(
            "content_base64: must be at most {MAX_UPLOAD_BYTES} bytes, encoded in Base64"
        ))
    })?;
    admin.prune_uploads(&ManagedSettings::default()).await;
    let uploads = admin.uploads();
    match in_background(move || uploads.write(&content)).await {
        Ok(digest) => Ok(Uploaded {
            path: format!("{UPLOAD_PREFIX}{digest}"),
        }),
        Err(error) => Err(reply::error(ErrorCode::StorageFailed, &error.to_string())),
    }
}
