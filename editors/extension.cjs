// The part of the extension that runs in VS Code. It reads the settings, and chooses the debug adapter.
const vscode = require("vscode");
const { withHome } = require("./configuration.cjs");
const { GDB_ARGUMENTS, checkGdb } = require("./programs.cjs");

/**
 * @param {vscode.WorkspaceFolder | undefined} folder
 * @param {vscode.DebugConfiguration} given
 * @returns {vscode.DebugConfiguration}
 */
function resolveDebugConfiguration(folder, given) {
  // Without a launch.json, the configuration is empty.
  const chosen = given.request ? given : { ...given, name: "Replay the latest trace", type: "relive", request: "launch" };
  return chosen.request === "launch" ? { ...chosen, cwd: chosen.cwd || folder?.uri.fsPath } : chosen;
}

/**
 * @param {vscode.DebugSession} session
 * @returns {Promise<vscode.DebugAdapterExecutable>}
 */
async function createDebugAdapterDescriptor(session) {
  const settings = vscode.workspace.getConfiguration("relive", session.workspaceFolder);
  const relive = settings.get("path", "") || "relive";
  const gdb = settings.get("gdbPath", "") || "gdb";
  if (session.configuration.request === "attach") {
    await checkGdb(gdb);
    return new vscode.DebugAdapterExecutable(withHome(gdb), GDB_ARGUMENTS);
  }
  // The editor's own Node.js runs the adapter, so the user needs none.
  const words = [require.resolve("./adapter.cjs"), relive, gdb];
  return new vscode.DebugAdapterExecutable(process.execPath, words, { env: { ELECTRON_RUN_AS_NODE: "1" } });
}

/** @param {vscode.ExtensionContext} context */
function activate(context) {
  context.subscriptions.push(
    vscode.debug.registerDebugConfigurationProvider("relive", { resolveDebugConfiguration }),
    vscode.debug.registerDebugAdapterDescriptorFactory("relive", { createDebugAdapterDescriptor }),
  );
}

module.exports = { activate };
