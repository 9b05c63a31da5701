// The debug adapter of a launch configuration. It starts the replay, attaches gdb's own adapter to it and goes to the
// failure. From then on it passes messages between the editor and gdb. No program that it has started outlives it.
//
//   node adapter.cjs [RELIVE [GDB]]
const { basename } = require("node:path");
const { readLaunch } = require("./configuration.cjs");
const { Mover, hasSource } = require("./moves.cjs");
const { endAll, listProcesses, startGdb, startServer } = require("./programs.cjs");
const { Connection } = require("./protocol.cjs");

/** @typedef {import("@vscode/debugprotocol").DebugProtocol.Request} Request */
/** @typedef {import("@vscode/debugprotocol").DebugProtocol.Response} Response */
/** @typedef {import("@vscode/debugprotocol").DebugProtocol.Event} Event */
/** @typedef {import("./configuration.cjs").Launch} Launch */
/** @typedef {import("./programs.cjs").Process} Process */

/** The capabilities of gdb that the editor is not told of. */
const WITHHELD = {
  // Stop always ends the whole session.
  supportsTerminateRequest: false,
  supportTerminateDebuggee: false,
  // The editor's numbers of requests are not those that gdb sees.
  supportsCancelRequest: false,
  // gdb does not count the frames, and VS Code would then show only the first one after a step.
  supportsDelayedStackTraceLoading: false,
};
const NO_TRACE = "This is the latest trace, because the launch configuration names none in \"trace\".\n";
const NO_SOURCE = "No frame has a source file here. Build with -g, or choose another \"process\" from `relive ps`.\n";

/**
 * The process that the configuration chooses, or else the one in which the failure began, or else the first. relive
 * refuses a choice that fits none or several.
 * @param {Process[]} processes
 * @param {Launch["process"]} choice
 * @returns {Process | undefined}
 */
function chosenProcess(processes, choice) {
  if (choice === undefined || choice === "failed") {
    return processes.find((it) => it.failed) ?? lastProgram(processes, processes[0]);
  }
  if (/^\d+$/.test(String(choice))) return lastProgram(processes, processes.find((it) => it.number === Number(choice)));
  // cargo appends a hash to the name of a test.
  const names = (/** @type {string} */ file) => [file, file.replace(/-[0-9a-f]{16}$/, "")];
  return processes.find((it) => !it.origin.startsWith("fork") && names(basename(it.program ?? "")).includes(String(choice)));
}

/**
 * The server debugs the last program that a process executes.
 * @param {Process[]} processes
 * @param {Process | undefined} first
 * @returns {Process | undefined}
 */
function lastProgram(processes, first) {
  const next = processes.find((it) => it.parent === first?.number && it.origin.startsWith("exec"));
  return next ? lastProgram(processes, next) : first;
}

class Session {
  #editor = new Connection(process.stdin, process.stdout);
  /** @type {{ gdb: Connection, mover: Mover } | undefined} */
  #debugger;
  /** @type {unknown} Why gdb could not be started. Editors show the error of a launch, but not all show an earlier one. */
  #fault;
  /** @type {import("./moves.cjs").Stop | undefined} */
  #firstStop;
  /** While the adapter moves by itself, the editor hears nothing of the stops and breakpoints that this takes. */
  #isMoving = true;
  #isEnding = false;
  #programs;

  /** @param {{ relive: string, gdb: string }} programs */
  constructor(programs) {
    this.#programs = programs;
    this.#editor.on("request", (/** @type {Request} */ request) => {
      this.#handle(request).catch((error) => this.#refuse(request, error.message));
    });
  }

  /**
   * @param {string} event
   * @param {object} [body]
   */
  #tell(event, body) {
    this.#editor.send({ type: "event", event, body });
  }

  /**
   * @param {string} category
   * @param {string} output
   */
  #print(category, output) {
    this.#tell("output", { category, output });
  }

  /**
   * @param {Request} request
   * @param {Partial<Response>} [response]
   */
  #answer({ seq, command }, response) {
    this.#editor.send({ success: true, ...response, type: "response", request_seq: seq, command });
  }

  /**
   * @param {Request} request
   * @param {string} message
   */
  #refuse(request, message) {
    this.#answer(request, { success: false, message });
  }

  /** @param {Request} request */
  async #handle(request) {
    const { command, arguments: parameters } = request;
    if (command === "initialize") return this.#initialize(request);
    if (command === "disconnect") return this.end(request);
    if (!this.#debugger) throw this.#fault ?? new Error("The first request must be initialize.");
    const { gdb, mover } = this.#debugger;
    if (command === "launch") return this.#launch(request, gdb, mover);
    if (command === "configurationDone") {
      this.#answer(request);
      this.#isMoving = false;
      return this.#tell("stopped", this.#firstStop);
    }
    if (command === "pause") mover.isPaused = true;
    if (command === "stepBack" && parameters.granularity !== "instruction") {
      // A step by lines through code without source would show the user nothing new.
      const call = await mover.callIntoLibrary(parameters.threadId);
      if (call) return this.#leaveLibrary(request, mover, call);
    }
    gdb.request(command, parameters, (response) => {
      if (command === "stackTrace") response.body?.stackFrames.forEach(dimWithoutSource);
      this.#answer(request, response);
    });
  }

  /** @param {Request} request */
  async #initialize(request) {
    try {
      const child = await startGdb(this.#programs.gdb);
      const gdb = new Connection(child.stdout, child.stdin);
      child.stderr.setEncoding("utf8").on("data", (output) => this.#print("stderr", output));
      child.once("close", (status, signal) => this.#giveUp(ending("gdb", status, signal)));
      gdb.on("event", (event) => this.#pass(event));
      this.#debugger = { gdb, mover: new Mover(gdb) };
      this.#answer(request, { body: { ...(await gdb.ask("initialize", request.arguments)), ...WITHHELD } });
    } catch (error) {
      [this.#debugger, this.#fault] = [undefined, error];
      this.#answer(request, { body: {} });
    }
  }

  /**
   * Passes an event of gdb on to the editor.
   * @param {Event} event
   */
  #pass({ event, body }) {
    if (event === "initialized" || this.#isEnding) return;
    // The program has ended, so gdb and relive may end too.
    if (event === "terminated") this.#isEnding = true;
    if (event === "output") {
      // The program's output comes from relive, so this is gdb's own, or a message of relive's server.
      if (!this.#isMoving || body.output.startsWith("relive: ")) this.#tell(event, { ...body, category: "console" });
    } else if (!this.#isMoving || !["stopped", "continued", "breakpoint"].includes(event)) {
      this.#tell(event, body);
    }
  }

  /**
   * @param {Request} request
   * @param {Mover} mover
   * @param {import("./moves.cjs").Call} call
   */
  async #leaveLibrary(request, mover, call) {
    this.#answer(request);
    this.#isMoving = true;
    try {
      this.#tell("stopped", await mover.returnTo(call));
    } catch (error) {
      this.#giveUp(`gdb could not step back: ${/** @type {Error} */ (error).message}`);
    }
    this.#isMoving = false;
  }

  /**
   * @param {Request} request
   * @param {Connection} gdb
   * @param {Mover} mover
   */
  async #launch(request, gdb, mover) {
    const launch = readLaunch(request.arguments ?? {});
    const processes = await listProcesses(this.#programs.relive, launch);
    const chosen = chosenProcess(processes, launch.process);
    const isChild = chosen?.failed && chosen !== lastProgram(processes, processes[0]);
    const served = { process: isChild ? chosen.number : undefined, ...launch };
    const { target, server } = await startServer(this.#programs.relive, served, this.#print.bind(this));
    if (!launch.trace) this.#print("console", NO_TRACE);
    // gdb would notice only at its next command.
    server.once("exit", (status, signal) => status !== 0 && this.#giveUp(ending("relive", status, signal)));
    // gdb asks the server for the program. From gdb 16 on, it attaches only after the second request.
    await Promise.all([gdb.ask("attach", { target }), gdb.ask("configurationDone")]);
    // The way to the failure can be long, and from now on the user can pause it.
    this.#answer(request);
    try {
      this.#firstStop = await mover.goToFirstStop(chosen);
      // VS Code shows the cause beside the source only if that is the innermost frame's.
      if (this.#firstStop.text) this.#print("console", `${this.#firstStop.text}\n`);
      if (!(await mover.isInSource())) this.#print("console", NO_SOURCE);
    } catch (error) {
      return this.#giveUp(`gdb could not reach the first stop: ${/** @type {Error} */ (error).message}`);
    }
    // Only now does the editor send its breakpoints, so none of them was in the way.
    this.#tell("initialized");
  }

  /** @param {string} why */
  #giveUp(why) {
    if (this.#isEnding) return;
    this.#print("important", `${why} Try \`relive replay --gdb\` in a terminal.\n`);
    this.#tell("terminated");
    this.end();
  }

  /** @param {Request} [request] It is answered last, because the editor then kills the adapter. */
  async end(request) {
    this.#isEnding = true;
    await endAll();
    if (request) this.#answer(request);
    process.stdout.write("", () => process.exit());
  }
}

/**
 * @param {string} program
 * @param {number | null} status
 * @param {string | null} signal
 */
function ending(program, status, signal) {
  return signal ? `${program} was killed by ${signal}.` : `${program} has exited with status ${status}.`;
}

/**
 * Makes the editor select the program's own frame, and not open a file that is missing.
 * @param {import("./moves.cjs").Frame} frame
 */
function dimWithoutSource(frame) {
  if (hasSource(frame)) return;
  frame.presentationHint = "subtle";
  if (frame.source) frame.source.presentationHint = "deemphasize";
}

const [relive = "relive", gdb = "gdb"] = process.argv.slice(2);
const session = new Session({ relive, gdb });
process.stdin.on("end", () => session.end());
for (const signal of ["SIGTERM", "SIGINT", "SIGHUP"]) process.on(signal, () => session.end());
