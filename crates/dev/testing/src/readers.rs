//! Shell commands that read relive's output with other people's tools. Each function requires its tool.

use crate::{REPOSITORY, needs, site};

/// Uses the page in headless Chromium, which has no network, and prints as JSON what it saw.
pub fn browse(page: &str) -> String {
    needs::BROWSER.require();
    site::require_isolation();
    let script = format!("{REPOSITORY}/crates/dev/testing/readers/browse.cjs");
    format!("NODE_PATH='{REPOSITORY}/target/web/node_modules' {} node '{script}' {page}", site::isolating_prefix())
}

/// Decodes a `.csv` file, a `.paje` file with `pj_dump`, or a Perfetto trace, and prints its contents as JSON.
pub fn decode(file: &str) -> String {
    needs::DECODERS.require();
    format!("'{REPOSITORY}/target/python/bin/python' '{REPOSITORY}/crates/dev/testing/readers/decode.py' {file}")
}
