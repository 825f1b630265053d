//! Tests of the Sparkplug decoder with payloads from other implementations.

use std::io::Write;

use dunlin_sdk::sparkplug::{
    Birth, Error, complete_prefix, decompress_prefix, to_json, to_json_with_latest,
};
use flate2::{Compression, write::ZlibEncoder};
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};
use serde_json::{Value, json};

// Encoded by Eclipse Tahu's `sparkplug-payload` 1.0.3 for Node.js.
const SCALARS: &[u8] = include_bytes!("sparkplug/scalars.bin");
const STRUCTURES: &[u8] = include_bytes!("sparkplug/structures.bin");
// Encoded by `pysparkplug` 0.6.1, which also has arrays, and data messages without types.
const ARRAYS: &[u8] = include_bytes!("sparkplug/arrays.bin");
pub const BIRTH: &[u8] = include_bytes!("sparkplug/birth.bin");
pub const DATA: &[u8] = include_bytes!("sparkplug/data.bin");
// `BIRTH` and `DATA` in envelopes, compressed by Python's `zlib` and `gzip`.
const DEFLATE_BIRTH: &[u8] = include_bytes!("sparkplug/birth-deflate.bin");
const GZIP_DATA: &[u8] = include_bytes!("sparkplug/data-gzip.bin");

const TIME: u64 = 1_772_368_200_250;

fn decode(payload: &[u8], birth: Option<&Birth>) -> Value {
    serde_json::from_str(&to_json(payload, birth).expect("Sparkplug")).expect("JSON")
}

/// Encodes a field with a length of less than 16 KiB.
fn field(tag: &[u8], content: &[u8]) -> Vec<u8> {
    let length = [content.len() as u8 | 0x80, (content.len() >> 7) as u8];
    [tag, &length, content].concat()
}

#[test]
fn scalars_keep_their_sign_and_their_digits() {
    let payload = decode(SCALARS, None);
    let expected = json!({
        "Int8": i8::MIN, "Int16": i16::MIN, "Int32": i32::MIN, "Int64": i64::MIN,
        "UInt8": u8::MAX, "UInt16": u16::MAX, "UInt32": u32::MAX, "UInt64": u64::MAX,
        "Float": 21.3, "Double": -0.1, "Boolean": true, "String": "\"°C\"\n", "DateTime": TIME,
        "Text": "", "UUID": "a-b", "Bytes": "AP8=", "File": "YQ==",
    });
    assert_eq!(payload["values"], expected);
    let header = ["timestamp", "seq", "uuid", "body"].map(|key| &payload[key]);
    assert_eq!(json!(header), json!([TIME, 3, "u", "/w=="]));
}

#[test]
fn arrays_are_unpacked() {
    let expected = json!({
        "Int8Array": [i8::MIN, 1], "Int16Array": [i16::MIN, 1],
        "Int32Array": [i32::MIN, 1], "Int64Array": [i64::MIN, 1],
        "UInt8Array": [u8::MAX, 1], "UInt16Array": [u16::MAX, 1],
        "UInt32Array": [u32::MAX, 1], "UInt64Array": [u64::MAX, 1],
        "FloatArray": [21.3, -1.5], "DoubleArray": [-0.1],
        "BooleanArray": [true, false, false, false, false, false, true, false, true],
        "StringArray": ["a", "", "ä"], "DateTimeArray": [TIME],
    });
    assert_eq!(decode(ARRAYS, None)["values"], expected);
}

#[test]
fn types_have_the_names_of_the_specification() {
    for payload in [SCALARS, ARRAYS] {
        for metric in decode(payload, None)["metrics"].as_array().unwrap() {
            assert_eq!(metric["type"], metric["name"]);
        }
    }
}

#[test]
fn templates_properties_and_metadata_are_objects() {
    let metrics = &decode(STRUCTURES, None)["metrics"];
    let motor = json!({
        "template_ref": "Motor", "version": "1", "parameters": {"offset": -2},
        "metrics": [{"name": "rpm", "alias": null, "type": "Int32", "timestamp": null, "value": -900}],
    });
    assert_eq!(metrics[1]["value"], motor);
    let null = json!({
        "name": "null", "alias": 4, "type": "Int32", "timestamp": 5, "value": null, "is_transient": true,
        "properties": {"low": -1, "none": null, "set": {"a": false}, "list": [{"b": 0.5}]},
        "metadata": {
            "is_multi_part": true, "content_type": "c", "size": 1, "seq": 2,
            "file_name": "n", "file_type": "t", "md5": "m", "description": "d",
        },
    });
    assert_eq!(metrics[2], null);
    assert_eq!(metrics[6]["is_historical"], true);
}

#[test]
fn values_have_the_last_current_sample_of_each_metric_in_order() {
    let expected = concat!(
        r#"{"table":{"columns":["n","s"],"types":["Int8","String"],"rows":[[-1,"a"],[2,null]]},"#,
        r#""motor":{"rpm":-900},"null":null,"nan":null,"t":2}}"#
    );
    let json = to_json(STRUCTURES, None).unwrap();
    assert_eq!(json.split_once(r#""values":"#).unwrap().1, expected);
}

#[test]
fn a_birth_supplies_names_and_types() {
    assert_eq!(
        decode(DATA, None)["values"],
        json!({"7": 65_531, "Levels": "/wI="})
    );
    let birth = Birth::decode(BIRTH).unwrap();
    let expected = json!({"Hall/Temperature": -5, "Levels": [-1, 2]});
    assert_eq!(decode(DATA, Some(&birth))["values"], expected);

    let member = field(b"\x12", b"\x0a\x03rpm\x50\xff\xff\xff\xff\x0f");
    let data = field(b"\x12", &field(b"\x0a\x05motor\x92\x01", &member));
    let birth = Birth::decode(STRUCTURES).unwrap();
    assert_eq!(decode(&data, Some(&birth))["values"]["motor"]["rpm"], -1);
}

#[test]
fn a_newer_birth_supplies_types_by_name_but_not_by_alias() {
    let birth = Birth::decode(BIRTH).unwrap();
    let named = field(b"\x08\x01\x12", b"\x0a\x10Hall/Temperature\x50\xfb\xff\x03");
    let older = [DATA, &named].concat();
    for payload in [envelope(&deflate(&older)), older] {
        let json = to_json_with_latest(&payload, Some(&birth)).unwrap();
        let values = r#"{"7":65531,"Levels":[-1,2],"Hall/Temperature":-5}}"#;
        assert!(json.ends_with(values), "{json}");
    }
}

fn deflate(content: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content).expect("enough memory");
    encoder.finish().expect("enough memory")
}

fn envelope(body: &[u8]) -> Vec<u8> {
    field(b"\x22\x12SPBV1.0_COMPRESSED\x2a", body)
}

#[test]
fn compressed_payloads_are_decoded_like_their_content() {
    assert_eq!(decode(DEFLATE_BIRTH, None), decode(BIRTH, None));
    assert_eq!(decode(GZIP_DATA, None), decode(DATA, None));
    let birth = Birth::decode(DEFLATE_BIRTH).unwrap();
    assert_eq!(
        decode(GZIP_DATA, Some(&birth))["values"]["Hall/Temperature"],
        -5
    );

    let compressed = envelope(&deflate(SCALARS));
    let start = decompress_prefix(&compressed[..compressed.len() - 50]).unwrap();
    assert!(start.len() < SCALARS.len());
    assert_eq!(decode(&start, None)["values"]["Int8"], i8::MIN);
}

#[test]
fn damaged_nested_and_oversized_compression_is_refused() {
    let body = deflate(DATA);
    for body in [&b""[..], DATA, &body[..body.len() - 1], &deflate(GZIP_DATA)] {
        let error = to_json(&envelope(body), None).unwrap_err();
        assert!(error.to_string().contains("compressed"), "{error}");
    }
    let oversized = envelope(&deflate(&vec![8; 5 << 20]));
    assert_eq!(to_json(&oversized, None), Err(Error::TooLong));
    assert_eq!(Birth::decode(&oversized).err(), Some(Error::TooLong));
}

#[test]
fn extensions_are_skipped_and_column_types_may_be_packed() {
    let set = field(b"\x10\x01\x8a\x01", b"\x1a\x02\x01\x0c\xf8\x07\x00");
    let payload = decode(&field(b"\x12", &set), None);
    assert_eq!(payload["values"]["1"]["types"], json!(["Int8", "String"]));
}

#[test]
fn the_complete_metrics_of_a_truncated_payload_can_be_decoded() {
    let payload = decode(complete_prefix(&BIRTH[..BIRTH.len() - 5]), None);
    assert_eq!(payload["values"], json!({"Hall/Temperature": 21}));
}

#[test]
fn other_formats_and_damaged_payloads_are_refused() {
    let half_an_int16 = field(b"\x12", b"\x20\x17\x82\x01\x01\x00");
    let missing_booleans = field(b"\x12", b"\x20\x20\x82\x01\x04\xff\xff\xff\xff");
    for payload in [
        &b""[..],
        b"hi",
        b"{}",
        &[0xff; 11],
        &DATA[..12],
        &half_an_int16,
        &missing_booleans,
    ] {
        let result = to_json(payload, None);
        assert!(matches!(result, Err(Error::Malformed(_))), "{payload:?}");
    }
}

#[test]
fn depth_and_size_are_bounded() {
    let nest = |inner: Vec<u8>, _| field(b"\x12", &field(b"\x0a\x01a\x92\x01", &inner));
    assert!(to_json(&(0..16).fold(Vec::new(), nest), None).is_ok());
    let deep = (0..17).fold(Vec::new(), nest);
    assert_eq!(to_json(&deep, None), Err(Error::TooDeep));
    assert_eq!(Birth::decode(&deep).err(), Some(Error::TooDeep));
    let many = b"\x12\x00".repeat(70_000);
    assert_eq!(to_json(&many, None), Err(Error::TooLong));
    assert_eq!(Birth::decode(&many).err(), Some(Error::TooManyMetrics));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn a_damaged_payload_gives_json_or_an_error(
        original in select(vec![SCALARS, STRUCTURES, ARRAYS, DATA, DEFLATE_BIRTH, GZIP_DATA]),
        changes in vec(any::<(Index, u8)>(), 1..5),
        end: Index,
    ) {
        let mut payload = original.to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut payload) = byte;
        }
        let birth = Birth::decode(&payload).ok();
        for payload in [&payload, complete_prefix(&payload[..end.index(payload.len())])] {
            if let Ok(json) = to_json(payload, birth.as_ref()) {
                prop_assert!(serde_json::from_str::<Value>(&json)?["values"].is_object());
            }
        }
    }
}
