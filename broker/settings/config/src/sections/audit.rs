//! Settings for the audit trail.

use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;

section! {
    /// Settings for the audit trail, which records changes, exports, sign-ins and refused requests.
    pub struct AuditConfig {
        /// Space for the audit trail of the whole cluster in each node's `data_dir`. Half of it is
        /// reserved for the changes of operators. The oldest entries are deleted first.
        pub size: ByteSize = ByteSize::mib(16); 1_048_576..=268_435_456,
    }
}
