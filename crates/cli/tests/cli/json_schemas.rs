//! Generates `docs/NAME.schema.json` from the types of each `--json` output, and checks that no released key is gone
//! by accident. `outputs` checks what the binary prints against those files.

mod keys;
mod outputs;

use relive_testing::REPOSITORY;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

const RELEASED_KEYS: &str = "crates/cli/tests/cli/json_schemas/released_keys.txt";

/// Removes what only Rust needs: the line breaks of comments, and formats such as `uint32`, which some validators reject.
fn simplify(schema: &mut Schema) {
    schema.remove("format");
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ");
    }
}

fn schema<T: JsonSchema>(command: &str) -> Schema {
    let settings = SchemaSettings::draft2020_12().for_serialize().with_transform(RecursiveTransform(simplify));
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    schema.insert("title".to_owned(), format!("What `relive {command} --json` prints").into());
    schema
}

/// Each schema with its name.
fn generated() -> Vec<(&'static str, Schema)> {
    vec![
        ("core", schema::<relive_json::core_file::CoreFile>("core")),
        ("critical-path", schema::<relive_timeline::critical_path::Report>("critical-path")),
        ("doctor", schema::<relive_json::doctor::Report>("doctor")),
        ("dump", schema::<relive_dump::json::Dump<'_>>("dump")),
        ("dump-library", schema::<relive_dump::json::LibraryDump>("dump")),
        ("hunt", schema::<relive_json::hunt::Hunt<'_>>("hunt")),
        ("locks", schema::<relive_timeline::locks::Report>("locks")),
        ("log", schema::<relive_logpoints::RowJson<'_>>("log")),
        ("ls", schema::<relive_json::ls::Listing>("ls")),
        ("ps", schema::<Vec<relive_json::ps::Row>>("ps")),
        ("races", schema::<relive_race_reports::Document<'_>>("races")),
        ("stats", schema::<relive_json::stats::Stats>("stats")),
        ("stats-job", schema::<relive_json::stats::job::JobStats>("stats")),
        ("stats-library", schema::<relive_json::stats::library::Stats>("stats")),
        ("why", schema::<relive_why::json::Answer>("why")),
    ]
}

fn path_of(name: &str) -> String {
    format!("{REPOSITORY}/docs/{name}.schema.json")
}

#[test]
fn the_schemas_are_current() {
    for (name, schema) in generated() {
        let text = serde_json::to_string_pretty(&schema).unwrap() + "\n";
        assert!(!text.contains("Properties\": false"), "{name}: a later release may add keys, so allow them");
        if std::env::var_os("RELIVE_WRITE_DOCS").is_some() {
            fs::write(path_of(name), &text).unwrap();
        }
        assert!(
            fs::read_to_string(path_of(name)).unwrap_or_default() == text,
            "docs/{name}.schema.json is stale: run RELIVE_WRITE_DOCS=1 cargo test --test cli the_schemas_are_current"
        );
    }
}

#[test]
fn no_released_key_is_gone() {
    let mut present = BTreeSet::new();
    for (name, schema) in generated() {
        present.extend(keys::described(schema.as_value()).iter().map(|path| format!("{name} {path}")));
    }
    let file = format!("{REPOSITORY}/{RELEASED_KEYS}");
    let released = fs::read_to_string(&file).unwrap();
    let gone: Vec<&str> = released.lines().filter(|&path| !present.contains(path)).collect();
    assert!(
        gone.is_empty(),
        "scripts may read these released keys; keep them, or give an upgrade step in CHANGELOG.md and take them out of \
         {RELEASED_KEYS}:\n{}",
        gone.join("\n")
    );
    assert!(released.lines().is_sorted(), "{RELEASED_KEYS} is not sorted");
    if std::env::var_os("RELIVE_RELEASE_KEYS").is_some() {
        fs::write(file, Vec::from_iter(present).join("\n") + "\n").unwrap();
    }
}
