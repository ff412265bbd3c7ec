//! Compares today's JSON with a release's.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Whether `today` equals `released`, apart from any extra object fields in `today`.
pub fn contains(today: &Value, released: &Value) -> bool {
    match (today, released) {
        (Value::Object(today), Value::Object(released)) => {
            released.iter().all(|(key, old)| today.get(key).is_some_and(|new| contains(new, old)))
        }
        (Value::Array(today), Value::Array(released)) => {
            today.len() == released.len() && today.iter().zip(released).all(|(new, old)| contains(new, old))
        }
        _ => today == released,
    }
}

/// Fails unless `read`, written again, has every value of the JSON text `released`.
#[track_caller]
pub fn assert_whole(read: &impl Serialize, released: &str) {
    let today = serde_json::to_value(read).unwrap();
    let released: Value = serde_json::from_str(released).unwrap();
    assert!(!released.is_null() && contains(&today, &released), "released: {released}\nnow: {today}");
}

/// Parses `released`, and fails if that loses a value.
#[track_caller]
pub fn read_whole<T: Serialize + DeserializeOwned>(released: &str) -> T {
    let read = serde_json::from_str(released).unwrap();
    assert_whole(&read, released);
    read
}
