//! The keys that a schema describes, as paths in the notation of jq. A validator can't tell those from others, because
//! the schemas allow further keys.

use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `schema`, and all that it refers to or offers as an alternative, at any depth.
fn parts<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    let target = schema["$ref"].as_str().map(|reference| root.pointer(&reference[1..]).expect(reference));
    let alternatives = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|word| schema[word].as_array()).flatten();
    let inner = target.into_iter().chain(alternatives).flat_map(|it| parts(root, it));
    std::iter::once(schema).chain(inner).collect()
}

/// The paths of all keys. A type that contains itself is not entered again.
pub(super) fn described(root: &Value) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    let mut left = vec![(String::new(), root, Vec::new())];
    while let Some((path, schema, mut outer)) = left.pop() {
        if outer.iter().any(|&it| std::ptr::eq(it, schema)) {
            continue;
        }
        outer.push(schema);
        for part in parts(root, schema) {
            for (key, inner) in part["properties"].as_object().into_iter().flatten() {
                paths.insert(format!("{path}.{key}"));
                left.push((format!("{path}.{key}"), inner, outer.clone()));
            }
            left.extend(part.get("items").map(|items| (format!("{path}[]"), items, outer.clone())));
        }
    }
    paths
}

/// The paths of the keys in `value` that the schema does not describe. That of a map describes every key.
pub(super) fn undescribed(root: &Value, value: &Value) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    let mut left = vec![(String::new(), value, vec![root])];
    while let Some((path, value, schemas)) = left.pop() {
        if schemas.is_empty() {
            paths.insert(path);
            continue;
        }
        let all: Vec<&Value> = schemas.into_iter().flat_map(|schema| parts(root, schema)).collect();
        for item in value.as_array().into_iter().flatten() {
            left.push((format!("{path}[]"), item, all.iter().filter_map(|part| part.get("items")).collect()));
        }
        for (key, inner) in value.as_object().into_iter().flatten() {
            let schemas =
                all.iter().filter_map(|part| part["properties"].get(key).or(part.get("additionalProperties")));
            left.push((format!("{path}.{key}"), inner, schemas.collect()));
        }
    }
    paths
}

#[test]
fn keys_are_found_behind_references_alternatives_and_arrays() {
    let schema = json!({
        "properties": { "tree": { "$ref": "#/$defs/tree" }, "map": { "additionalProperties": { "type": "integer" } } },
        "oneOf": [{ "properties": { "either": {} } }],
        "$defs": { "tree": { "properties": { "children": { "items": { "$ref": "#/$defs/tree" } } } } },
    });
    let expected = [".either", ".map", ".tree", ".tree.children", ".tree.children[].children"];
    assert_eq!(Vec::from_iter(described(&schema)), expected);
    let value = json!({ "either": 1, "or": 2, "map": { "any": 3 }, "tree": { "children": [{ "colour": null }] } });
    assert_eq!(Vec::from_iter(undescribed(&schema, &value)), [".or", ".tree.children[].colour"]);
}
