//! Attributes of a grant that have a special meaning for the broker. The crate `dunlin-auth` reads them, and the
//! tests check with its code that both sides agree.

/// Attribute that makes the broker apply a grant's rules below the client's mount point, as EMQX does.
pub const RELATIVE_RULES: &str = "$relative-rules";

/// Attribute whose value `true` exempts a client from the broker's own rules.
pub const SUPERUSER: &str = "$superuser";
