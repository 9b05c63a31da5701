//! A validator for those keywords of JSON Schema that the generated schemas use. It panics for any other.

use serde_json::{Value, json};

/// Checks `value` against `schema`, which is a part of `root`. The error has the path of the first bad value.
pub(super) fn check(root: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if schema == true {
        return Ok(());
    }
    for (keyword, rule) in schema.as_object().expect("a schema") {
        let options = || rule.as_array().expect(keyword).iter();
        let matches = || options().filter(|option| check(root, option, value).is_ok()).count();
        let holds = match keyword.as_str() {
            // The last three are checked below.
            "$schema" | "$defs" | "title" | "description" | "properties" | "additionalProperties" | "items" => true,
            "$ref" => {
                check(root, root.pointer(&rule.as_str().expect(keyword)[1..]).expect("a definition"), value)?;
                true
            }
            "anyOf" => matches() > 0,
            "oneOf" => matches() == 1,
            "type" if rule.is_array() => options().any(|name| has_type(value, name)),
            "type" => has_type(value, rule),
            "const" => value == rule,
            "enum" => options().any(|option| option == value),
            "required" => {
                value.as_object().is_none_or(|it| options().all(|key| it.contains_key(key.as_str().expect(keyword))))
            }
            "minimum" => !value.is_number() || value.as_f64() >= rule.as_f64(),
            "maximum" => !value.is_number() || value.as_f64() <= rule.as_f64(),
            "minItems" => value.as_array().is_none_or(|items| Some(items.len() as u64) >= rule.as_u64()),
            "maxItems" => value.as_array().is_none_or(|items| Some(items.len() as u64) <= rule.as_u64()),
            "uniqueItems" => value.as_array().is_none_or(|all| (0..all.len()).all(|at| !all[..at].contains(&all[at]))),
            "pattern" => value.as_str().is_none_or(|text| has_pattern(text, rule)),
            other => panic!("teach this validator the keyword {other}"),
        };
        if !holds {
            return Err(format!(" fails {keyword}"));
        }
    }
    for (key, inner) in value.as_object().into_iter().flatten() {
        let described = schema["properties"].get(key).or(schema.get("additionalProperties"));
        described.map_or(Ok(()), |it| check(root, it, inner)).map_err(|error| format!(".{key}{error}"))?;
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        schema.get("items").map_or(Ok(()), |it| check(root, it, item)).map_err(|error| format!("[{index}]{error}"))?;
    }
    Ok(())
}

fn has_type(value: &Value, name: &Value) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || name == "integer" && !number.is_f64(),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

fn has_pattern(text: &str, pattern: &Value) -> bool {
    let digits = match pattern.as_str() {
        Some("^0x[0-9a-f]+$") => text.strip_prefix("0x"),
        Some("^([0-9a-f]{2})+$") => Some(text).filter(|digits| digits.len().is_multiple_of(2)),
        _ => panic!("teach this validator the pattern {pattern}"),
    };
    digits.is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')))
}

#[test]
fn each_keyword_rejects_a_bad_value() {
    let root = json!({ "$defs": { "flag": { "type": "boolean" } } });
    for (schema, good, bad) in [
        (json!({ "$ref": "#/$defs/flag" }), json!(true), json!(1)),
        (json!({ "type": ["integer", "null"] }), json!(null), json!(1.5)),
        (json!({ "anyOf": [{ "const": 1 }, { "enum": [1, 2] }] }), json!(1), json!(3)),
        (json!({ "oneOf": [{ "const": 1 }, { "enum": [1, 2] }] }), json!(2), json!(1)),
        (json!({ "required": ["a"] }), json!({ "a": null }), json!({})),
        (json!({ "properties": { "a": { "minimum": 0 } } }), json!({ "a": 0, "b": -1 }), json!({ "a": -1 })),
        (json!({ "additionalProperties": { "maximum": 1 } }), json!({ "a": 1 }), json!({ "a": 2 })),
        (json!({ "items": { "pattern": "^0x[0-9a-f]+$" } }), json!(["0x1f"]), json!(["0x1f", "1f"])),
        (json!({ "uniqueItems": true }), json!([1, 2]), json!([1, 2, 1])),
        (json!({ "minItems": 1 }), json!([1]), json!([])),
        (json!({ "maxItems": 1 }), json!([1]), json!([1, 2])),
    ] {
        assert!(check(&root, &schema, &good).is_ok() && check(&root, &schema, &bad).is_err(), "{schema}");
    }
}
