# Leaves the frames of relive's runtime out of gdb's backtraces.
#
# gdb runs all scripts in one namespace, so this one binds nothing there, not even a docstring.


def _relive_install() -> None:
    from collections.abc import Iterator
    from typing import Protocol, TypeVar

    import gdb

    class Decorator(Protocol):
        def inferior_frame(self) -> gdb.Frame: ...

    Frame = TypeVar("Frame", bound=Decorator)

    class HideRuntime:
        """A frame filter. The gdb server lists the runtime as a library with the name below."""

        name: str = "relive"
        priority: int = 100
        enabled: bool = True

        def filter(self, iterator: Iterator[Frame]) -> Iterator[Frame]:
            for frame in iterator:
                library = gdb.solib_name(frame.inferior_frame().pc()) or ""
                if not library.endswith("/relive-runtime"):
                    yield frame

    gdb.frame_filters[HideRuntime.name] = HideRuntime()


_relive_install()
del _relive_install
