// Packages the extension, installs it into code-server on the loopback interface, and debugs failures in headless
// Chromium. Fails unless the editor shows what it should. It works in the current folder, and leaves screenshots there.
//
//   RELIVE=ROOT/target/debug/relive NODE_PATH=ROOT/target/web/node_modules node vscode.cjs
const assert = require("node:assert/strict");
const { execFileSync, spawn, spawnSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { join, resolve } = require("node:path");
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");

/** @typedef {import("playwright-core").Page} Page */

const ROOT = join(__dirname, "../..");
const CODE_SERVER = join(ROOT, "target/editor/conda/bin/code-server");
const FOLDERS = ["--config=config.yaml", `--user-data-dir=${resolve("data")}`, `--extensions-dir=${resolve("extensions")}`];
const FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
const LAUNCH = { name: "Replay the crash", type: "relive", request: "launch", trace: "crash" };
/** Only a fault makes the editor take this long. */
const PATIENCE_MS = 120_000;
const SETTINGS = {
  "telemetry.telemetryLevel": "off",
  "update.mode": "none",
  "extensions.autoCheckUpdates": false,
  "extensions.autoUpdate": false,
  "extensions.ignoreRecommendations": true,
  "chat.disableAIFeatures": true,
  "git.enabled": false,
  "remote.autoForwardPorts": false,
  "workbench.startupEditor": "none",
  "workbench.colorTheme": "Default Light Modern",
  "workbench.secondarySideBar.defaultVisibility": "hidden",
  "window.commandCenter": false,
  "editor.minimap.enabled": false,
  "editor.stickyScroll.enabled": false,
  "breadcrumbs.enabled": false,
  "debug.openDebug": "openOnSessionStart",
  "debug.internalConsoleOptions": "openOnSessionStart",
};

/**
 * @param {string} path
 * @param {string | object} content
 */
function write(path, content) {
  fs.mkdirSync(join(path, ".."), { recursive: true });
  fs.writeFileSync(path, typeof content === "string" ? content : JSON.stringify(content), { mode: 0o755 });
}

/** Puts relive and conda-forge's gdb into PATH, records the failures, and installs the extension. */
function prepare() {
  fs.mkdirSync("bin");
  fs.symlinkSync(resolve(process.env.RELIVE ?? join(ROOT, "target/debug/relive")), "bin/relive");
  fs.symlinkSync(join(ROOT, "target/tools/conda/bin/gdb"), "bin/gdb");
  // code-server takes Node.js from PATH, and its extensions do not start with an older one than its own.
  fs.symlinkSync(join(CODE_SERVER, "../node"), "bin/node");
  const home = { HOME: resolve("home"), XDG_DATA_HOME: resolve("home"), XDG_CONFIG_HOME: resolve("home") };
  Object.assign(process.env, home, { PATH: `${resolve("bin")}:${process.env.PATH}`, EXTENSIONS_GALLERY: "{}" });
  // Otherwise the editor takes PATH from a login shell.
  process.env.VSCODE_CLI = "1";

  write("bank/failing.c", fs.readFileSync(join(__dirname, "failing.c"), "utf8"));
  execFileSync("gcc", ["-g", "failing.c", "-o", "program"], { cwd: "bank" });
  for (const how of ["crash", "abort"]) spawnSync("relive", ["record", "-o", how, "./program", how], { cwd: "bank" });
  write("bank/.vscode/launch.json", { configurations: [LAUNCH] });
  write("assertion/.vscode/launch.json", { configurations: [{ ...LAUNCH, trace: "${workspaceFolder}/../bank/abort" }] });
  // The system's own gdb may be new enough.
  write("old/gdb", "#!/bin/sh\necho 'GNU gdb (Debian 13.1-3) 13.1'\n");
  write("old/.vscode/settings.json", { "relive.gdbPath": resolve("old/gdb") });
  write("old/.vscode/launch.json", { configurations: [{ ...LAUNCH, trace: "../bank/crash" }] });

  const vsce = [join(ROOT, "target/vsce/node_modules/@vscode/vsce/vsce"), "package", "--out", resolve("relive.vsix")];
  execFileSync(process.execPath, vsce, { cwd: join(ROOT, "editors") });
  write("config.yaml", "bind-addr: 127.0.0.1:0\nauth: none\ndisable-telemetry: true\ndisable-update-check: true\n");
  write("data/User/settings.json", SETTINGS);
  execFileSync(CODE_SERVER, [...FOLDERS, "--install-extension", resolve("relive.vsix")]);
}

/**
 * The first group of `pattern` in the first line of `stream` that has it.
 * @param {import("node:stream").Readable} stream
 * @param {RegExp} pattern
 * @returns {Promise<string>}
 */
function announced(stream, pattern) {
  return new Promise((found, failed) => {
    const lines = createInterface(stream).on("close", () => failed(new Error(`no line matches ${pattern}`)));
    lines.on("line", (line) => pattern.test(line) && found(pattern.exec(line)?.[1] ?? ""));
  });
}

/**
 * The processes that have `program` in their command lines, and a folder of this test as their own.
 * @param {RegExp} program
 */
function processesOf(program) {
  return fs.readdirSync("/proc").filter((pid) => {
    try {
      const isOurs = /^\d+$/.test(pid) && fs.readlinkSync(`/proc/${pid}/cwd`).startsWith(process.cwd());
      return isOurs && program.test(fs.readFileSync(`/proc/${pid}/cmdline`, "utf8"));
    } catch {
      // It has ended meanwhile.
      return false;
    }
  });
}

/**
 * Opens `folder`, and starts its launch configuration.
 * @param {Page} page
 * @param {string} address
 * @param {string} folder
 */
async function launch(page, address, folder) {
  await page.goto(`${address}?folder=${encodeURIComponent(resolve(folder))}`);
  await page.locator(".activitybar .codicon-run-view-icon").click();
  await page.locator(".start-debug-action-item .configuration", { hasText: LAUNCH.name }).waitFor();
  await page.locator(".start-debug-action-item .codicon-debug-start").click();
}

/**
 * Waits until the call stack begins with `name` at `line`, and the editor marks that line.
 * @param {Page} page
 * @param {string} name
 * @param {number} line
 */
async function expectStop(page, name, line) {
  const frame = page.locator(".debug-call-stack .stack-frame").first();
  const place = page.locator(".line-number", { hasText: new RegExp(`^${line}(:|$)`) });
  await frame.filter({ hasText: name }).filter({ has: place }).waitFor();
  await page.locator(".active-line-number", { hasText: new RegExp(`^${line}$`) }).waitFor();
  await page.locator(".debug-top-stack-frame-line").first().waitFor();
  console.log(`stopped in ${name} at line ${line}`);
}

/**
 * @param {Page} page
 * @param {string} icon The end of the name of a button's icon in the debug toolbar.
 */
function press(page, icon) {
  return page.locator(`.debug-toolbar .codicon-debug-${icon}:not(.disabled)`).click();
}

/**
 * @param {Page} page
 * @param {string} address
 */
async function debugTheCrash(page, address) {
  await launch(page, address, "bank");
  await expectStop(page, "pay", 25);
  await page.locator(".exception-widget", { hasText: "The program is killed by SIGSEGV." }).waitFor();
  await page.locator(".repl .monaco-list-row", { hasText: "paying 8 to eve" }).waitFor();
  // The window is small, and the variables need the room.
  for (const title of ["Watch", "Breakpoints"]) await page.locator(".pane-header .title", { hasText: title }).click();
  await page.locator(".debug-variables .monaco-list-row", { hasText: "Locals" }).click();
  await page.locator(".debug-variables .monaco-list-row", { hasText: /account.*0x0$/ }).waitFor();
  await page.locator(".debug-toolbar .codicon-debug-step-back").hover();
  await page.locator(".monaco-hover", { hasText: "Step Back" }).waitFor();
  // docs/vscode.png is a part of this picture.
  await page.screenshot({ path: "failure.png", animations: "disabled" });

  await press(page, "step-back");
  await expectStop(page, "pay", 24);
  await page.locator(".debug-call-stack .stack-frame", { hasText: "main" }).waitFor();
  await page.screenshot({ path: "step-back.png" });

  await page.locator(".view-line", { hasText: /return\sNULL/ }).click();
  await page.keyboard.press("F9");
  await page.locator(".glyph-margin-widgets .codicon-debug-breakpoint").waitFor();
  await press(page, "reverse-continue");
  await expectStop(page, "find", 18);
  await page.locator(".debug-variables .monaco-list-row", { hasText: "amount" }).waitFor({ state: "hidden" });
  await page.locator(".debug-variables .monaco-list-row", { hasText: /owner.*"eve"/ }).waitFor();
  await page.screenshot({ path: "reverse-continue.png" });

  const started = /adapter\.cjs|^(relive|gdb|\.\/program)\0/;
  assert(processesOf(started).length >= 4, "the adapter, gdb, relive and the replay run");
  await press(page, "stop");
  await page.locator(".debug-toolbar").waitFor({ state: "hidden" });
  for (let waited = 0; processesOf(started).length > 0; waited += 100) {
    assert(waited < PATIENCE_MS, `the session has left the processes ${processesOf(started)}`);
    await sleep(100);
  }
  console.log("no process is left");
}

/**
 * The thread stops in libc, whose sources are missing.
 * @param {Page} page
 * @param {string} address
 */
async function debugTheAssertion(page, address) {
  await launch(page, address, "assertion");
  await expectStop(page, "main", 34);
  await page.locator(".repl .monaco-list-row", { hasText: "killed by SIGABRT" }).waitFor();
  await page.screenshot({ path: "assertion.png" });
  await press(page, "step-back");
  await page.getByText("Paused on step").waitFor();
  await press(page, "step-back");
  await expectStop(page, "main", 33);
  await press(page, "stop");
}

/**
 * @param {Page} page
 * @param {string} address
 */
async function refuseAnOldGdb(page, address) {
  await launch(page, address, "old");
  const message = await page.locator(".monaco-dialog-box .dialog-message-container").innerText();
  await page.screenshot({ path: "old-gdb.png" });
  assert.match(message, /gdb 13 is too old.*Install gdb 14 or later.*relive\.gdbPath/);
  assert.equal(await page.locator(".notification-toast .codicon-error").count(), 0, "there is only one message");
  console.log("an old gdb is refused");
}

/**
 * @param {Page} page
 * @param {string} address
 */
async function attachToAServer(page, address) {
  const server = spawn("relive", ["replay", "--serve=0", "bank/crash"], { stdio: ["ignore", "ignore", "pipe"] });
  try {
    const target = await announced(server.stderr, /extended-remote (.*)/);
    const attach = { name: LAUNCH.name, type: "relive", request: "attach", program: resolve("bank/program"), target };
    write("attach/.vscode/launch.json", { configurations: [attach] });
    await launch(page, address, "attach");
    await page.locator(".debug-call-stack .stack-frame").first().waitFor();
    await press(page, "continue");
    await expectStop(page, "pay", 25);
    await press(page, "step-back");
    await expectStop(page, "pay", 24);
  } finally {
    server.kill();
  }
}

/** @param {string} address */
async function browse(address) {
  const executablePath = process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: FLAGS });
  try {
    for (const scene of [debugTheCrash, debugTheAssertion, refuseAnOldGdb, attachToAServer]) {
      const page = await browser.newPage({ viewport: { width: 960, height: 660 }, locale: "en-GB" });
      page.setDefaultTimeout(PATIENCE_MS);
      await page.route(/^https?:\/\/(?!127\.0\.0\.1:)/, (route) => route.abort());
      await scene(page, address).catch(async (error) => {
        await page.screenshot({ path: "error.png" });
        throw error;
      });
      await page.close();
    }
  } finally {
    await browser.close();
  }
}

async function main() {
  prepare();
  const words = [...FOLDERS, "--disable-workspace-trust", "--disable-proxy", `--session-socket=${resolve("session")}`];
  // In a process group of its own, so that its extension hosts end with it.
  const server = spawn(CODE_SERVER, words, { detached: true, stdio: ["ignore", "pipe", "inherit"] });
  const ended = once(server, "exit");
  try {
    await browse(await announced(server.stdout, /HTTP server listening on (\S+)/));
  } finally {
    if (server.pid) process.kill(-server.pid, "SIGKILL");
    await ended;
  }
}

main();
