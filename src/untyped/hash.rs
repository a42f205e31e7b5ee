//! Hashes an untyped value for a call hash. Those are stored and cross the network, so the
//! result must never change.

use rmpv::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

/// The hash of a value. The order of a map's entries does not matter.
pub(super) fn of(value: &Value) -> u64 {
    let pair = |first: u64, second: u64| hash(&second.to_le_bytes(), first);
    match value {
        Value::Nil => hash(&[], 0),
        Value::Boolean(it) => hash(&[u8::from(*it)], 1),
        Value::Integer(it) => match it.as_u64() {
            Some(it) => hash(&it.to_le_bytes(), 2),
            None => hash(&it.as_i64().unwrap_or_default().to_le_bytes(), 3),
        },
        Value::F32(it) => hash(&f64::from(*it).to_le_bytes(), 4),
        Value::F64(it) => hash(&it.to_le_bytes(), 4),
        Value::String(it) => hash(it.as_bytes(), 5),
        Value::Binary(bytes) | Value::Ext(_, bytes) => hash(bytes, 6),
        Value::Array(items) => items.iter().map(of).fold(7, pair),
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, it)| pair(of(key), of(it)));
            pair(8, entries.fold(0, u64::wrapping_add))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_order_of_a_map_does_not_matter() {
        let hash = |text| of(&serde_json::from_str(text).expect("it is JSON"));
        assert_eq!(hash(r#"{"a":1,"b":[2]}"#), hash(r#"{"b":[2],"a":1}"#));
        // Stored call hashes depend on this value.
        assert_eq!(
            hash(r#"{"a":[null,true,1,-1,0.5,"b"]}"#),
            1_504_994_971_939_894_422
        );
        let different = [
            r#"{"a":1,"b":2}"#,
            r#"{"a":2,"b":1}"#,
            "[1,2]",
            "[2,1]",
            "[[1],2]",
            "[]",
            "{}",
            "-1",
            "18446744073709551615",
            "1",
            r#""1""#,
        ];
        let hashes = std::collections::BTreeSet::from(different.map(hash));
        assert_eq!(hashes.len(), different.len());
    }
}
