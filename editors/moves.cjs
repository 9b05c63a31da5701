// Movements that take several of gdb's commands: to the first stop of a session, and back out of a library.
//
// They use only gdb's side of the protocol and its command line, which change less than its adapter's Python modules.
// Of what a trace or a configuration says, only numbers go into a command.
const { once } = require("node:events");
const { existsSync } = require("node:fs");
const { isAbsolute } = require("node:path");

/** @typedef {import("@vscode/debugprotocol").DebugProtocol.StackFrame} Frame */
/** @typedef {import("@vscode/debugprotocol").DebugProtocol.StoppedEvent["body"]} Stop */
/** @typedef {import("./protocol.cjs").Connection} Connection */
/** @typedef {import("./programs.cjs").Process} Process */
/** @typedef {{ address: string, stack: string }} Call A call instruction, and the stack pointer with which it ran. */

/** How far to look for the program's own frame. A stack that has overflowed is too deep to list. */
const FRAMES = 64;
/** How a Rust program or test ends after a panic. */
const PANICKED = "exit 101";
/** The function that begins to unwind: its name in debug information, its symbol, and its symbol in older versions. */
const PANIC_NAMES = ["std::panicking::rust_panic", "__rustc::rust_panic", "rust_panic"];

/** The user has paused a movement. */
class Paused extends Error {}

/**
 * Whether the editor can show the source of `frame`. Debug information often names files that are not installed.
 * @param {Frame} frame
 */
function hasSource({ source }) {
  return source?.path !== undefined && isAbsolute(source.path) && existsSync(source.path);
}

/** Moves a replay through gdb. */
class Mover {
  #gdb;
  /** @type {Stop} The latest stop. */
  #stop = { reason: "entry", threadId: 1, allThreadsStopped: true };
  /** Set by the owner when the user pauses. No further command of the present movement then runs. */
  isPaused = false;

  /** @param {Connection} gdb */
  constructor(gdb) {
    this.#gdb = gdb;
    gdb.on("event", ({ event, body }) => {
      if (event !== "stopped") return;
      this.#stop = body;
      gdb.emit("stopped");
    });
  }

  /**
   * Runs a command of gdb, and returns its output.
   * @param {string} expression
   * @param {number} [frameId]
   * @returns {Promise<string>}
   */
  async #execute(expression, frameId) {
    return (await this.#gdb.ask("evaluate", { expression, frameId, context: "repl" })).result;
  }

  /**
   * Moves, and waits for the stop. The command runs in the background, so that gdb can take a pause.
   * @param {"continue" | "reverse-continue"} command
   */
  async #move(command) {
    if (this.isPaused) throw new Paused();
    const stopped = once(this.#gdb, "stopped");
    await this.#execute(`${command} &`);
    await stopped;
    if (this.isPaused) throw new Paused();
  }

  /**
   * @param {number | undefined} threadId
   * @returns {Promise<Frame[]>}
   */
  async #frames(threadId = this.#stop.threadId) {
    return (await this.#gdb.ask("stackTrace", { threadId, levels: FRAMES })).stackFrames;
  }

  async #goToEnd() {
    await this.#execute("monitor goto end");
    await this.#move("continue");
  }

  /**
   * Moves to one of `places`, and returns whether it has reached one.
   * @param {string[]} places Arguments of gdb's `break`.
   * @param {"continue" | "reverse-continue"} command
   */
  async #runTo(places, command) {
    /** @type {number[]} */
    const numbers = [];
    try {
      for (const place of places) {
        await this.#execute(`break ${place}`);
        numbers.push(Number(await this.#execute("output/d $bpnum")));
      }
      await this.#move(command);
      return this.#stop.hitBreakpointIds?.every((it) => numbers.includes(it)) ?? false;
    } finally {
      for (const number of numbers) await this.#execute(`delete ${number}`);
    }
  }

  /**
   * The address after the prologue of the function `name`, if the program has that function.
   * @param {string} name
   * @returns {Promise<string | undefined>}
   */
  async #addressOf(name) {
    const { breakpoints } = await this.#gdb.ask("setFunctionBreakpoints", { breakpoints: [{ name }] });
    await this.#gdb.ask("setFunctionBreakpoints", { breakpoints: [] });
    return breakpoints[0].instructionReference;
  }

  async #addressOfMain() {
    // In Rust, Fortran and Go, the symbol `main` is not the program's own function.
    const name = await this.#execute("python print(gdb.selected_inferior().main_name or 'main')");
    return this.#addressOf(name.trim());
  }

  /**
   * The places that a process has passed on its way to an exit, and that say more about the failure than the exit.
   * @param {string} ending
   * @returns {Promise<string[]>}
   */
  async #placesBeforeExit(ending) {
    for (const name of ending === PANICKED ? PANIC_NAMES : []) {
      const panic = await this.#addressOf(name);
      if (panic) return [`*${panic}`];
    }
    // After `main` has returned, no frame is the program's own.
    const main = !(await this.#frames()).some(hasSource) && (await this.#addressOfMain());
    const code = main ? await this.#execute(`disassemble ${main}`) : "";
    return [...code.matchAll(/^\s*(0x[0-9a-f]+) .*:\s+ret\s*$/gm)].map((it) => `*${it[1]}`);
  }

  /** @param {Process} process */
  async #goToFailure({ ending }) {
    await this.#goToEnd();
    const places = ending.startsWith("exit") ? await this.#placesBeforeExit(ending) : [];
    if (places.length > 0 && !(await this.#runTo(places, "reverse-continue"))) await this.#goToEnd();
  }

  async #goToMain() {
    const main = await this.#addressOfMain();
    if (main) await this.#runTo([`*${main}`], "continue");
  }

  /** Whether the editor can show the source of a frame of the thread that has stopped. */
  async isInSource() {
    return (await this.#frames()).some(hasSource);
  }

  /**
   * Goes to the failure of `process`, or else to its `main`. Returns the stop as the editor should show it.
   * @param {Process | undefined} process
   * @returns {Promise<Stop>}
   */
  async goToFirstStop(process) {
    /** @type {Partial<Stop>} */
    let why = { reason: "entry" };
    try {
      if (process && process.ending !== "exit 0") {
        await this.#goToFailure(process);
        why = { reason: "exception", description: "Paused at the failure", text: describe(process.ending) };
      } else if (!process?.origin.startsWith("fork")) {
        // The child of a fork begins after `main`.
        await this.#goToMain();
      }
    } catch (error) {
      if (!(error instanceof Paused)) throw error;
      why = { reason: "pause" };
    }
    return { reason: "entry", threadId: this.#stop.threadId, allThreadsStopped: true, ...why };
  }

  /**
   * If the thread is in code without source, as after a failed assertion: the program's own call that has led there.
   * @param {number} threadId
   * @returns {Promise<Call | undefined>}
   */
  async callIntoLibrary(threadId) {
    const frames = await this.#frames(threadId);
    const own = frames.find(hasSource);
    // That is the innermost frame, or one into which the library's code is inlined.
    if (!own || own.instructionPointerReference === frames[0].instructionPointerReference) return undefined;
    // Under a signal handler, the previous instruction is no call.
    const previous = await this.#execute(`x/-1i ${own.instructionPointerReference}`).catch(() => "");
    const call = /(0x[0-9a-f]+).*:\s+(?:\w+ )*call/.exec(previous);
    return call ? { address: call[1], stack: await this.#execute("output/x $sp", own.id) } : undefined;
  }

  /**
   * Goes back to `call`, unless a breakpoint comes first. gdb's `reverse-finish` can leave only the innermost frame.
   * @param {Call} call
   * @returns {Promise<Stop>}
   */
  async returnTo({ address, stack }) {
    this.isPaused = false;
    try {
      // The stack pointer tells this call from those of other threads, and from recursive ones.
      const hasArrived = await this.#runTo([`*${address} if $sp == ${stack}`], "reverse-continue");
      return hasArrived ? { ...this.#stop, reason: "step", hitBreakpointIds: undefined } : this.#stop;
    } catch (error) {
      if (!(error instanceof Paused)) throw error;
      return this.#stop;
    }
  }
}

/** @param {string} ending As `relive ps` prints it. */
function describe(ending) {
  if (ending === "unfinished") return "The recording ends here, and the program had not finished.";
  if (ending.startsWith("exit ")) return `The program exits with status ${ending.slice("exit ".length)}.`;
  return `The program is killed by ${ending}.`;
}

exports.Mover = Mover;
exports.hasSource = hasSource;
