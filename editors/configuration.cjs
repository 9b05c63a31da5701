// Checks a launch configuration, which a user has written by hand. Each error's message names a remedy.
const { homedir } = require("node:os");

/** @typedef {{ trace?: string, process?: number | string, rank?: number | string, cwd?: string }} Launch */

/** @type {Record<string, [string, (value: unknown) => boolean]>} What each key takes. */
const KEYS = {
  trace: ["a path or a name", (value) => typeof value === "string"],
  process: ["a number or a name", (value) => typeof value === "string" || Number.isInteger(value)],
  rank: ["a number", (value) => typeof value !== "object" && /^\d+$/.test(String(value))],
  cwd: ["a path", (value) => typeof value === "string"],
};

/**
 * Replaces a leading `~` as a shell does.
 * @param {string} path
 */
function withHome(path) {
  return path.replace(/^~(?=\/|$)/, () => homedir());
}

/**
 * The keys of `given` that the adapter reads. One that is `null` or empty is left out, and so has its default.
 * @param {Record<string, unknown>} given
 * @returns {Launch}
 */
function readLaunch(given) {
  /** @type {Record<string, unknown>} */
  const launch = {};
  for (const [key, value] of Object.entries(given)) {
    // Editors add keys of their own, so only other spellings of ours can be refused.
    const letters = key.toLowerCase().replace(/[^a-z]/g, "");
    const meant = Object.keys(KEYS).find((own) => letters === own || letters === `${own}s`);
    if (!meant) continue;
    if (key !== meant) throw new Error(`The launch configuration has an unknown key "${key}". Write "${meant}".`);
    if (value === null || value === "") continue;
    const [wanted, accepts] = KEYS[key];
    if (!accepts(value)) {
      throw new Error(`"${key}" is ${JSON.stringify(value)} in the launch configuration. Give it ${wanted}.`);
    }
    launch[key] = key === "trace" || key === "cwd" ? withHome(String(value)) : value;
  }
  return launch;
}

module.exports = { readLaunch, withHome };
