"""Drives gdb's debug adapter as an editor does, and prints the line after each button. The argument is its folder."""

import json
import subprocess
import sys
from pathlib import Path

folder = Path(sys.argv[1])
declared = json.loads((folder / "package.json").read_text())["contributes"][
    "debuggers"
][0]
words = [declared["runtime"], *declared["runtimeArgs"], folder / declared["program"]]
adapter = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def send(command, **arguments):
    body = json.dumps(
        {"seq": 1, "type": "request", "command": command, "arguments": arguments}
    )
    adapter.stdin.write(f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
    adapter.stdin.flush()


def receive(name):
    while True:
        length = int(adapter.stdout.readline().split()[1])
        message = json.loads(adapter.stdout.read(length + 2))
        assert message.get("success", True), message
        if name in (message.get("event"), message.get("command")):
            return message.get("body")


send("initialize", adapterID="gdb")
print("supportsStepBack", receive("initialize").get("supportsStepBack"))
send("attach", program="./program", target="./socket")
send(
    "setFunctionBreakpoints", breakpoints=[{"name": "add", "condition": "amount == 1"}]
)
send("configurationDone")
thread = receive("stopped")["threadId"]
for button in ["continue", "next", "next", "stepBack", "reverseContinue"]:
    send(button, threadId=thread)
    thread = receive("stopped")["threadId"]
    send("stackTrace", threadId=thread, levels=1)
    print(button, receive("stackTrace")["stackFrames"][0]["line"])
send("disconnect")
adapter.communicate()
