# Adds the requests behind an editor's step-back buttons to gdb's debug adapter. docs/gdb.md has the set-up.
#
# gdb runs all scripts in one namespace, so this one binds nothing there, not even a docstring.


def _relive_install() -> None:
    from importlib import import_module

    import gdb

    # These modules exist from gdb 14 on, and have no type stubs.
    events = import_module("gdb.dap.events")
    server = import_module("gdb.dap.server")
    state = import_module("gdb.dap.state")

    def move(command: str) -> None:
        # Only gdb 14 must be told why it will stop.
        kinds = getattr(events, "StopKinds", None)
        events.exec_and_expect_stop(command, *([kinds.STEP] if kinds else []))

    def step_back(
        *, threadId: int, granularity: str = "statement", **_: object
    ) -> None:
        state.set_thread(threadId)
        move("reverse-nexti" if granularity == "instruction" else "reverse-next")

    def reverse_continue(*, threadId: int, **_: object) -> None:
        state.set_thread(threadId)
        move("reverse-continue")

    server.capability("supportsStepBack")(
        server.request("stepBack", response=False)(step_back)
    )
    server.request("reverseContinue", response=False)(reverse_continue)
    # relive's server is on this machine, so the libraries need not pass through it.
    gdb.execute("set sysroot")


_relive_install()
del _relive_install
