// Starts and ends relive and gdb, without a shell. Each error's message is for the user, and names a remedy.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { statSync } = require("node:fs");
const { join } = require("node:path");
const { createInterface } = require("node:readline");
const { withHome } = require("./configuration.cjs");

/** @typedef {import("node:child_process").ChildProcessWithoutNullStreams} Child */
/** @typedef {import("./configuration.cjs").Launch} Launch */
/**
 * A row of `relive ps`.
 * @typedef {object} Process
 * @property {number} number
 * @property {number | null} parent
 * @property {string} origin
 * @property {string | null} program
 * @property {string} ending
 * @property {boolean} failed
 */

/** The first version with a debug adapter. */
const OLDEST_GDB = 14;
const GDB_ARGUMENTS = ["-q", "-i=dap", "-x", join(__dirname, "gdb_step_back.py")];
const GDB_REMEDY = `Install gdb ${OLDEST_GDB} or later with Python, or name one in the setting relive.gdbPath.`;
const RELIVE_REMEDY = "Install relive in PATH, or name it in the setting relive.path.";
/** The end of the line with which relive says that its server waits. */
const READY = /; in gdb: target extended-remote (127\.0\.0\.1:\d+)$/;
/** A program that still runs this long after SIGTERM is killed. VS Code waits two seconds for a session to end. */
const GRACE_MS = 1500;

/** @type {Set<Child>} */
const running = new Set();
let isEnding = false;

/**
 * @param {string} program
 * @param {string[]} words
 * @param {string} remedy What to do if the program cannot be started.
 * @param {string} [cwd]
 * @returns {Promise<Child>}
 */
async function start(program, words, remedy, cwd) {
  if (isEnding) throw new Error("The session has ended.");
  try {
    const child = spawn(withHome(program), words, { cwd });
    if (child.pid !== undefined) running.add(child.once("exit", () => running.delete(child)));
    await once(child, "spawn");
    return child;
  } catch (error) {
    const { code } = /** @type {NodeJS.ErrnoException} */ (error);
    const why = code === "ENOENT" ? "was not found" : `cannot be run (${code})`;
    throw new Error(`The program "${program}" ${why}. ${remedy}`, { cause: error });
  }
}

/**
 * Waits for the end of `child`.
 * @param {Child} child
 * @returns {Promise<{ status: number | null, output: string, errors: string }>}
 */
async function finish(child) {
  let [output, errors] = ["", ""];
  child.stdin.end();
  child.stdout.setEncoding("utf8").on("data", (text) => (output += text));
  child.stderr.setEncoding("utf8").on("data", (text) => (errors += text));
  const [status] = await once(child, "close");
  return { status, output, errors };
}

/** Ends all programs that this module has started, and waits for them. relive ends its replay itself. */
async function endAll() {
  isEnding = true;
  const end = async (/** @type {Child} */ child) => {
    const timer = setTimeout(() => child.kill("SIGKILL"), GRACE_MS);
    child.stdin.end();
    child.kill("SIGTERM");
    await once(child, "exit");
    clearTimeout(timer);
  };
  await Promise.all([...running].map(end));
}

/**
 * Throws unless `gdb` has a debug adapter.
 * @param {string} gdb
 */
async function checkGdb(gdb) {
  const { output } = await finish(await start(gdb, ["--version"], GDB_REMEDY));
  // Distributions put their own versions in parentheses before gdb's.
  const version = /^GNU gdb (?:\(.*?\))?.*?(\d+)\.\d+/m.exec(output);
  if (!version) throw new Error(`The program "${gdb}" is not gdb. ${GDB_REMEDY}`);
  if (Number(version[1]) < OLDEST_GDB) {
    throw new Error(`gdb ${version[1]} is too old for an editor: it has no debug adapter. ${GDB_REMEDY}`);
  }
  const { status } = await finish(await start(gdb, ["-nx", "-batch", "-ex", "python import gdb"], GDB_REMEDY));
  if (status !== 0) throw new Error(`The program "${gdb}" lacks Python, which its debug adapter needs. ${GDB_REMEDY}`);
}

/**
 * Starts gdb as a debug adapter, with the commands that `relive replay --gdb` adds.
 * @param {string} gdb
 */
async function startGdb(gdb) {
  await checkGdb(gdb);
  // Those commands also let a step back pass over a loop on one line at full speed.
  return start(gdb, ["-ix", join(__dirname, "commands.gdb"), ...GDB_ARGUMENTS], GDB_REMEDY);
}

/**
 * Starts a command of relive on the trace of `launch`.
 * @param {string} relive
 * @param {string[]} command
 * @param {Launch} launch
 */
function startRelive(relive, command, { trace, rank, cwd }) {
  // Otherwise the error would be that of a missing program.
  if (cwd !== undefined && !statSync(cwd, { throwIfNoEntry: false })?.isDirectory()) {
    throw new Error(`There is no folder "${cwd}". Correct "cwd" in the launch configuration.`);
  }
  const words = rank === undefined ? [...command] : [...command, `--rank=${rank}`];
  // After `--`, `relive replay` would take the trace for an option of gdb.
  if (trace) words.push(trace.replace(/^-/, "./-"));
  return start(relive, words, RELIVE_REMEDY, cwd);
}

/**
 * @param {string} errors What relive has printed before it gave up.
 * @returns {Error}
 */
function refusal(errors) {
  const why = errors.trim().replace(/^relive: /gm, "") || "it ended without a message";
  // relive's remedies are for its command line.
  const remedy = why
    .replace(/; use --gdb$/, "; record it again without --order-only")
    .replace(/--rank( N)?/g, '"rank"');
  return new Error(`relive cannot replay the trace of this launch configuration: ${remedy}`);
}

/**
 * The processes of the trace.
 * @param {string} relive
 * @param {Launch} launch
 * @returns {Promise<Process[]>}
 */
async function listProcesses(relive, launch) {
  const { status, output, errors } = await finish(await startRelive(relive, ["ps", "--json", "--no-replay"], launch));
  if (status !== 0) throw refusal(errors);
  if (!output.startsWith("[")) throw new Error(`The program "${relive}" is not relive. ${RELIVE_REMEDY}`);
  return JSON.parse(output);
}

/**
 * Starts the replay's server on a free port of the loopback interface, where it admits only this user.
 * @param {string} relive
 * @param {Launch} launch
 * @param {(category: string, text: string) => void} show Takes the output of the program, and relive's messages.
 * @returns {Promise<{ target: string, server: Child }>} Its address and its process, once it waits for gdb.
 */
async function startServer(relive, launch, show) {
  const chosen = launch.process === undefined ? [] : [`--process=${launch.process}`];
  const server = await startRelive(relive, ["replay", "--serve=0", ...chosen], launch);
  server.stdin.end();
  server.stdout.setEncoding("utf8").on("data", (text) => show("stdout", text));
  return new Promise((resolve, reject) => {
    let said = "";
    const lines = createInterface(server.stderr).on("line", (line) => {
      const ready = READY.exec(line);
      if (!ready) return void (said += `${line}\n`);
      // The replay does not move until gdb connects, so nothing follows this line yet.
      lines.close();
      if (said) show("stderr", said);
      server.stderr.setEncoding("utf8").on("data", (text) => show("stderr", text)).resume();
      resolve({ target: ready[1], server });
    });
    server.once("close", () => reject(refusal(said)));
  });
}

module.exports = { GDB_ARGUMENTS, checkGdb, endAll, listProcesses, startGdb, startServer };
