"""Launches traces with the extension's debug adapter as an editor does, and checks what the editor would show.

It works in the current folder. RELIVE names relive, and GDB another gdb than conda-forge's.
"""

import ctypes
import json
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCE = ROOT / "guests/debugger/failing.c"
RELIVE = os.environ["RELIVE"]
GDB = os.environ.get("GDB", ROOT / "target/tools/conda/bin/gdb")
PR_SET_CHILD_SUBREAPER = 36


class Editor:
    def __init__(self, relive, gdb):
        words = ["node", ROOT / "editors/adapter.cjs", relive, gdb]
        pipe = subprocess.PIPE
        self.adapter = subprocess.Popen(words, stdin=pipe, stdout=pipe)
        self.output = ""
        self.stop = None

    def read(self):
        header = self.adapter.stdout.readline()
        assert header, f"the adapter has ended after {self.output}"
        message = json.loads(self.adapter.stdout.read(int(header.split()[1]) + 2))
        if message.get("event") == "output":
            self.output += message["body"]["output"]
        return message

    def receive(self, name):
        while True:
            message = self.read()
            if name == message.get("event", message.get("command")):
                return message
            assert message.get("event") not in ("stopped", "terminated"), self.output

    def request(self, command, **arguments):
        body = json.dumps(
            {"seq": 1, "type": "request", "command": command, "arguments": arguments}
        )
        self.adapter.stdin.write(f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
        self.adapter.stdin.flush()
        return self.receive(command)

    def ask(self, command, **arguments):
        response = self.request(command, **arguments)
        assert response["success"], response
        return response.get("body")

    def place(self):
        """Waits for a stop, and returns the frame that the editor selects."""
        self.stop = self.receive("stopped")["body"]
        frames = self.ask("stackTrace", threadId=self.stop["threadId"])["stackFrames"]
        own = next(it for it in frames if it.get("presentationHint") != "subtle")
        return f"{own['name']} {own['line']}" + ("" if own == frames[0] else " calls")

    def launch(self, *lines, **configuration):
        self.ask("launch", **configuration)
        self.receive("initialized")
        breakpoints = [{"line": line} for line in lines]
        source = {"path": str(SOURCE)}
        self.ask("setBreakpoints", source=source, breakpoints=breakpoints)
        self.ask("configurationDone")
        return self.place()

    def press(self, button):
        self.ask(button, threadId=self.stop["threadId"])
        return self.place()


@contextmanager
def session(relive=RELIVE, gdb=GDB, disconnects=True):
    editor = Editor(relive, gdb)
    editor.ask("initialize", adapterID="relive", linesStartAt1=True)
    yield editor
    if disconnects:
        editor.ask("disconnect")
    editor.adapter.stdin.close()
    assert editor.adapter.wait() == 0
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return
    raise AssertionError("the adapter has left a process behind")


def expect(actual, wanted):
    assert actual == wanted, f"{actual!r} instead of {wanted!r}"


def record(trace, *command):
    words = [RELIVE, "record", "-q", f"--output={trace}", *command]
    subprocess.run(words, capture_output=True, check=False)


def a_crash_is_reached_past_breakpoints():
    trace = '-it\'s $a; "crash"'
    record(trace, "./program", "crash")
    with session() as editor:
        expect(editor.launch(32, trace=trace), "pay 25")
        expect(editor.stop["text"], "The program is killed by SIGSEGV.")
        expect(editor.press("stepBack"), "pay 24")
        expect(editor.press("reverseContinue"), "main 32")
        assert "paying 8 to eve\n" in editor.output, editor.output
        expect(editor.press("continue"), "pay 25")


def a_step_back_leaves_the_library_after_an_assertion():
    record("abort", "./program", "abort")
    with session() as editor:
        expect(editor.launch(trace="abort"), "main 34 calls")
        expect(editor.press("stepBack"), "main 34")
        expect(editor.press("stepBack"), "main 33")


def a_failing_status_stops_at_the_end_of_main():
    record("exit", "./program", "exit")
    with session() as editor:
        expect(editor.launch(trace="exit"), "main 36")
        expect(editor.stop["text"], "The program exits with status 1.")


def a_passing_run_stops_at_main_and_ends_with_the_editor():
    record("pass", "./program")
    with session(disconnects=False) as editor:
        expect(editor.launch(trace="pass"), "main 30")


def the_failed_process_is_the_default():
    record("tree", "sh", "-c", "./program && ./program crash; exit 3")
    with session() as editor:
        expect(editor.launch(trace="tree"), "pay 25")
    with session() as editor:
        expect(editor.launch(trace="tree", process=1), "main 30")


def an_empty_key_has_its_default_and_a_tilde_is_home():
    os.environ["HOME"] = os.getcwd()
    with session() as editor:
        place = editor.launch(trace="~/exit", rank=None, process="", cwd="/")
        expect(place, "main 36")
        assert "latest" not in editor.output, editor.output
    subprocess.run([RELIVE, "record", "-q", "./program"], check=True)
    with session() as editor:
        expect(editor.launch(trace="", cwd="~"), "main 30")
        assert "This is the latest trace" in editor.output, editor.output


def stub(name, script):
    Path(name).write_text(f"#!/bin/sh\n{script}\n")
    Path(name).chmod(0o755)
    return f"./{name}"


def each_refusal_has_a_cause_and_a_remedy():
    record("bare", "--order-only", "./program")
    old = stub("old", "echo 'GNU gdb (GDB; SUSE Linux Enterprise 15.5) 12.1'")
    minimal = stub("minimal", "echo 'GNU gdb (GDB) 16.3'; test $1 = --version")
    for programs, configuration, parts in [
        ({"relive": "./none"}, {}, ['"./none" was not found', "relive.path"]),
        ({"gdb": "./none"}, {}, ['"./none" was not found', "relive.gdbPath"]),
        ({"gdb": old}, {}, ["gdb 12 is too old", "Install gdb 14"]),
        ({"gdb": minimal}, {}, ["lacks Python", "relive.gdbPath"]),
        ({}, {"trace": "none"}, ["none: no such trace", "relive ls"]),
        ({}, {"trace": "bare"}, ["recorded inputs", "without --order-only"]),
        ({}, {"trace": "bare", "process": "x"}, ["none runs x", "relive ps"]),
        ({}, {"Trace": "bare"}, ['unknown key "Trace"', 'Write "trace"']),
        ({}, {"trace": True}, ['"trace" is true', "a path or a name"]),
        ({}, {"rank": [1]}, ['"rank" is [1]', "a number"]),
        ({}, {"cwd": "none"}, ['no folder "none"', '"cwd"']),
    ]:
        with session(**programs) as editor:
            message = editor.request("launch", **configuration)["message"]
            assert all(part in message for part in parts), message
            expect(editor.output, "")


# A process that the adapter leaves behind becomes a child of this one.
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
subprocess.run(["gcc", "-g", SOURCE, "-o", "program"], check=True)
a_crash_is_reached_past_breakpoints()
a_step_back_leaves_the_library_after_an_assertion()
a_failing_status_stops_at_the_end_of_main()
a_passing_run_stops_at_main_and_ends_with_the_editor()
the_failed_process_is_the_default()
an_empty_key_has_its_default_and_a_tilde_is_home()
each_refusal_has_a_cause_and_a_remedy()
