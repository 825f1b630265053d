//! Field numbers and data types of Sparkplug B.
//!
//! Each message with a value has six consecutive fields for it, which start at `SCALARS`: a 32-bit
//! integer, a 64-bit integer, a float, a double, a boolean and a string.

/// Fields of `Payload`.
pub mod payload {
    pub const TIMESTAMP: usize = 1;
    pub const METRICS: usize = 2;
    pub const SEQ: usize = 3;
    pub const UUID: usize = 4;
    pub const BODY: usize = 5;
}

/// Fields of `Metric`.
pub mod metric {
    pub const NAME: usize = 1;
    pub const ALIAS: usize = 2;
    pub const TIMESTAMP: usize = 3;
    pub const TYPE: usize = 4;
    pub const IS_HISTORICAL: usize = 5;
    pub const IS_TRANSIENT: usize = 6;
    pub const IS_NULL: usize = 7;
    pub const METADATA: usize = 8;
    pub const PROPERTIES: usize = 9;
    pub const SCALARS: usize = 10;
    pub const BYTES: usize = 16;
    pub const DATA_SET: usize = 17;
    pub const TEMPLATE: usize = 18;
}

/// Fields of `MetaData`.
pub mod metadata {
    pub const IS_MULTI_PART: usize = 1;
    pub const CONTENT_TYPE: usize = 2;
    pub const SIZE: usize = 3;
    pub const SEQ: usize = 4;
    pub const FILE_NAME: usize = 5;
    pub const FILE_TYPE: usize = 6;
    pub const MD5: usize = 7;
    pub const DESCRIPTION: usize = 8;
}

/// Fields of `Template`.
pub mod template {
    pub const VERSION: usize = 1;
    pub const METRICS: usize = 2;
    pub const PARAMETERS: usize = 3;
    pub const REFERENCE: usize = 4;
    pub const IS_DEFINITION: usize = 5;
}

/// Fields of `Parameter`.
pub mod parameter {
    pub const NAME: usize = 1;
    pub const TYPE: usize = 2;
    pub const SCALARS: usize = 3;
}

/// Fields of `DataSet`, `Row` and `DataSetValue`.
pub mod data_set {
    pub const COLUMNS: usize = 2;
    pub const TYPES: usize = 3;
    pub const ROWS: usize = 4;
    pub const ROW_ELEMENTS: usize = 1;
    pub const ELEMENT_SCALARS: usize = 1;
}

/// Fields of `PropertySet` and `PropertySetList`.
pub mod property_set {
    pub const KEYS: usize = 1;
    pub const VALUES: usize = 2;
    pub const LIST_ELEMENTS: usize = 1;
}

/// Fields of `PropertyValue`.
pub mod property {
    pub const TYPE: usize = 1;
    pub const IS_NULL: usize = 2;
    pub const SCALARS: usize = 3;
    pub const SET: usize = 9;
    pub const SET_LIST: usize = 10;
}

macro_rules! data_types {
    ($($name:ident)*) => {
        /// Type of a value. The variants have the order of their codes, which start at 1.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(clippy::upper_case_acronyms, reason = "the names are those of the specification")]
        pub enum DataType {
            $($name),*
        }

        impl DataType {
            /// Returns the type with a code, or `None` if it is unknown.
            pub fn from_code(code: u64) -> Option<Self> {
                let index = usize::try_from(code).ok()?.checked_sub(1)?;
                [$(Self::$name),*].get(index).copied()
            }

            pub fn name(self) -> &'static str {
                [$(stringify!($name)),*][self as usize]
            }
        }
    };
}

data_types! {
    Int8 Int16 Int32 Int64 UInt8 UInt16 UInt32 UInt64 Float Double Boolean String DateTime Text
    UUID DataSet Bytes File Template PropertySet PropertySetList
    Int8Array Int16Array Int32Array Int64Array UInt8Array UInt16Array UInt32Array UInt64Array
    FloatArray DoubleArray BooleanArray StringArray DateTimeArray
}
