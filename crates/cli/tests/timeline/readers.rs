//! Shell commands that read relive's output with other people's tools.

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Uses the page in headless Chromium, and prints as JSON what it saw.
pub(crate) fn browse(page: &str) -> String {
    format!(
        "NODE_PATH='{REPOSITORY}/target/web/node_modules' node '{REPOSITORY}/crates/cli/tests/timeline/browse.cjs' {page}"
    )
}

/// Decodes a `.csv` file, a `.paje` file with `pj_dump`, or a Perfetto trace, and prints its contents as JSON.
pub(crate) fn decode(file: &str) -> String {
    format!("'{REPOSITORY}/target/python/bin/python' '{REPOSITORY}/crates/cli/tests/timeline/decode.py' {file}")
}
