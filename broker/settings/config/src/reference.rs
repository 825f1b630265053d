//! Configuration reference, generated from the declarations of the configuration types.

use crate::Config;
pub use crate::restart::needs_restart;
pub use crate::schema::key_reference::KeyReference;
use crate::schema::setting::Setting;

/// Returns the documentation of all configuration keys.
pub fn rows() -> Vec<KeyReference> {
    let mut rows = Vec::new();
    Config::append_reference_rows(Some(&Config::default()), KeyReference::default(), &mut rows);
    rows
}

/// Formats the documentation of keys as a Markdown table.
pub fn markdown(rows: &[KeyReference]) -> String {
    let mut out =
        String::from("| Key | Value | Default | Reload | Meaning |\n|---|---|---|---|---|\n");
    for row in rows {
        let default = match row.default.as_str() {
            "" => String::new(),
            default => format!("`{default}`"),
        };
        let reload = if needs_restart(&row.key) {
            "restart"
        } else {
            "live"
        };
        let key = format!("`{}`", row.key);
        let cells: [&str; 5] = [&key, &row.values(), &default, reload, &row.meaning];
        let cells = cells.map(|cell| cell.replace('|', "\\|"));
        out.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    out
}
