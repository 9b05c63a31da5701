// The lints for the script of `relive view`, the extension for VS Code, and their tests. ESLint runs in the repository's root.
import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { eqeqeq: "error", "max-lines-per-function": ["error", 70], "max-lines": ["error", 500] } },
  { files: ["crates/launcher/timeline/page/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["**/*.cjs"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
