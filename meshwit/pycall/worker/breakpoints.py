"""Makes `breakpoint()` in a call say how to debug it. A worker process has no terminal for a prompt."""

import inspect
import os
import reprlib
import sys
from typing import Any


def explain_breakpoint(*arguments: Any, **named: Any) -> Any:
    """Serve as `sys.breakpointhook`. Raises RuntimeError, unless `PYTHONBREAKPOINT` chooses something else than pdb."""
    if os.environ.get("PYTHONBREAKPOINT", "") not in ("", "pdb.set_trace"):
        return sys.__breakpointhook__(*arguments, **named)
    frame = sys._getframe(1)
    names, _, _, values = inspect.getargvalues(frame)
    shown = ", ".join(f"{name}={reprlib.repr(values[name])}" for name in names if name in values)
    raise RuntimeError(
        f"breakpoint() was reached in {frame.f_code.co_name}({shown}), in a worker process without a terminal. "
        "To get a prompt, call your function with this item directly. To skip breakpoints, set PYTHONBREAKPOINT=0"
    )
