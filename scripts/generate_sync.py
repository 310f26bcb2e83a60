"""`make generate`: writes the blocking client, flo/sync, from the source of the asynchronous one.

Each public method of a class in CLASSES gets a twin with the same signature and docstring that
hands the call to `flo.sync._runner`. A construct that this program does not know stops it: better
than a twin that does something else.

It also writes the methods of flo/functions/blocking.py that only forward to the asynchronous
context of a durable function.
"""

import ast
import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeAlias

ROOT = Path(__file__).parents[1]


@dataclass(frozen=True)
class Row:
    """One class of the asynchronous client, and the module of its blocking twin."""

    module: str
    name: str
    twin: str


CLASSES = (
    Row("flo.client", "FloClient", "flo.sync._client"),
    Row("flo.kv", "KVOperations", "flo.sync._kv"),
    Row("flo.kv_serializable", "SerializableTransaction", "flo.sync._kv_serializable"),
    Row("flo.kv_txn", "Transaction", "flo.sync._kv_txn"),
    Row("flo.kv_txn_block", "TransactionBlock", "flo.sync._kv_txn_block"),
    Row("flo.lock", "Lock", "flo.sync._lock"),
    Row("flo.election", "Election", "flo.sync._election"),
    Row("flo.namespaces", "NamespaceOperations", "flo.sync._namespaces"),
    Row("flo.keys", "KeyOperations", "flo.sync._keys"),
    Row("flo.actions", "ActionOperations", "flo.sync._actions"),
    Row("flo._action_tasks", "WorkerOperations", "flo.sync._action_tasks"),
    Row("flo.workflows", "WorkflowOperations", "flo.sync._workflows"),
    Row("flo.queue", "QueueOperations", "flo.sync._queue"),
    Row("flo.streams", "StreamOperations", "flo.sync._streams"),
    Row("flo.functions.run", "Run", "flo.sync._run"),
    Row("flo.functions.runs", "RunOperations", "flo.sync._runs"),
    Row("flo.functions.schedules", "ScheduleOperations", "flo.sync._schedules"),
    Row("flo.functions.secrets", "SecretOperations", "flo.sync._secrets"),
    Row("flo.functions.entities", "EntityOperations", "flo.sync._entities"),
    Row("flo.functions.projections", "ProjectionOperations", "flo.sync._projections"),
    Row(
        "flo.functions.subscription_groups",
        "SubscriptionGroupOperations",
        "flo.sync._subscription_groups",
    ),
)

WRITTEN = (
    Row("flo.worker", "QueueWorker", "flo.sync._worker"),
    Row("flo.worker", "StreamWorker", "flo.sync._worker"),
    Row("flo.functions.worker", "FunctionWorker", "flo.sync._worker"),
    Row("flo.functions._sourcing.subscription", "Subscription", "flo.sync._subscription"),
)
"""Twins that are not generated."""

RUN_BY = {"connect": "open", "reconnect": "open", "close": "close"}
"""Methods that begin or end the client's thread, and what of the runner runs them."""

DIRECT = {
    "FloClient": "start",
    "KVOperations": """counter delete exists expire get history incr json_del json_get json_set mget
        persist put scan touch ttl""",
    "QueueOperations": "ack enqueue info nack peek touch",
    "StreamOperations": "append group_ack group_nack group_touch info read",
}
"""Methods that begin in the caller's thread. `Runner.direct` says what they may do."""

ITERATE_BY = {"consume": "iterate_work"}
"""Iterators that SIGTERM ends in good order, and what of the runner does that."""

CALLS_BACK = {
    "SerializableTransaction.items": ("flo.sync._kv_txn_items", "self._wrapped._range(prefix)"),
    "KVOperations.transact": (
        "flo.sync._kv_transact",
        "lambda: self._wrapped._attempts(routing_key, timeout_ms), function",
    ),
    "KVOperations.put_many": (
        "flo.sync._kv_batches",
        "self._wrapped._batch_writer(timeout_ms, keywords), items",
    ),
    "KVOperations.items": (
        "flo.sync._kv_batches",
        "self._wrapped._pages(prefix, timeout_ms, keywords, values=True)",
    ),
    "KVOperations.keys": (
        "flo.sync._kv_batches",
        "self._wrapped._pages(prefix, timeout_ms, keywords, values=False)",
    ),
}
"""Methods that do a part of their work in the caller's thread, such as the program's code: the
module with a function of the method's name, and its arguments after the runner."""

ANY_THREAD = {
    "check",
    "election",
    "get_namespace",
    "health",
    "lock",
    "transaction",
    "with_namespace",
}
"""Plain methods that any thread may call; others are called in the loop's thread."""

ONE_PROCESS = {"Transaction", "TransactionBlock"}
"""Classes whose objects a forked child must not use once the parent has."""

NO_TWIN = {"new_action_worker", "new_endpoint"}
"""Methods that give something which only works in an event loop."""

REWRITES = (
    (r"\bawait ", ""),
    (r"\basync (with|for|def)\b", r"\1"),
    (r"^( *)asyncio\.run\((.*)\)$", r"\1\2"),
    (r"\bfrom flo import FloClient$", "from flo.sync import FloClient"),
)
"""What makes a docstring, with its examples, one of a blocking method."""

DOCSTRINGS = {
    "FloClient": """A client of one cluster, for programs without an event loop.

One client serves a whole program: any number of threads may call it at once, over a few
connections per node. It finds the leaders, reconnects, and retries calls within their timeout;
a retried write still runs exactly once.

From `connect` to `close`, a separate thread holds its connections. Ctrl-C ends the waiting
call, and leaves the client usable. In a thread that runs an event loop, calls raise
WrongLoopError, except in a notebook's cell. In a forked process, the first call opens
connections for that process.

Example:
    with FloClient("localhost:9000,localhost:9001") as client:
        client.kv.put("greeting", b"hello")
""",
    "FloClient.lock": """Creates a cluster-wide exclusive lock, for use as a context manager.

Entering the block acquires the lock, which is then renewed automatically. If renewal fails,
`check` and the end of the block raise LockLostError. See docs/data/key-value.md#locks for
the guarantees.

Args:
    name: The lock's name.
    ttl: Time until a dead holder's lock expires: seconds (default 30), or text such as
        "30s"; 0.1 s to a day.
    wait: Seconds to wait for the lock before LockNotAcquiredError; 0 does not wait.
        Default: no limit.
    owner: The holder's name, shown to others. Default: host name and process id.

Raises:
    ValidationError: `ttl` or `wait` is invalid.

Example:
    with client.lock("report", ttl="30s", wait="10s") as lock:
        lock.check()  # before each step that needs the lock
        client.kv.put("report:by", str(lock.token).encode())
""",
    "Lock.acquire": """Acquires the lock, and renews it until `release`.

Call `release` even if the lock was lost, and `check` before each step that needs the lock.
Prefer `with`, which always releases the lock.

Returns:
    True, or False if the lock did not become free within its `wait` time.

Raises:
    FloError: The cluster was unreachable in that time. The lock may have been acquired, and
        then stays held until its time to live ends.

Example:
    lock = client.lock("report", wait=0)
    if lock.acquire():
        lock.release()
""",
    "FloClient.close": """Closes all connections, and stops the client's thread.

Calling it again does nothing. Calls in progress in other threads raise NotConnectedError.
In a forked process, the parent's connections stay open.

Example:
    client = FloClient("localhost:9000")
    client.connect()
    client.close()
""",
}
"""Where the asynchronous text would not be true."""

CONTEXT = Row("flo.functions.context", "Context", "flo.functions.blocking")
"""Its twin is generated below CONTEXT_MARK, except for the methods that are defined above it."""

CONTEXT_MARK = "# `make generate` writes the rest of this file from context.py: do not edit below."

CONTEXT_ANY_THREAD = {"options", "set_outcome"}
"""Plain methods of the context that the function's thread calls; its branch calls the others."""

_HEADER = '''"""{title}

Generated by scripts/generate_sync.py from {source}: do not edit.
`make generate` writes it anew.
"""

'''

_ROOT_METHODS = """
    def __enter__(self) -> "{name}":
        return self.connect()

    def __exit__(self, *_: object) -> None:
        self.close()

    def _bind(self, runner: Runner) -> None:
        self._runner = runner
{members}

    def _view(self, wrapped: Async{name}) -> "{name}":
        if wrapped is self._wrapped:
            return self
        view = copy(self)
        view._wrapped = wrapped
        view._bind(self._runner.view())
        return view
"""

_CONTEXT_METHODS = """
    def __enter__(self) -> {entered}:
        {enter}

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._runner.run(self._wrapped.__aexit__(kind, error, traceback))
"""

_MEMBER_INIT = """
    def __init__(self, wrapped: Async{name}, runner: Runner) -> None:
        self._wrapped = wrapped
        self._runner = {runner}
"""

_FACTORY = """
    @classmethod
{signature}
{doc}
        client = cls.__new__(cls)
        client._wrapped = Async{name}.{method}({arguments})
        client._bind(Runner(client=client._wrapped, is_lazy=True))
        client._runner.open_directory()
        return client"""

Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef


class GenerateError(Exception):
    """The source has something that this program does not know how to make blocking."""


@dataclass
class _Twin:
    """One class on its way."""

    row: Row
    rows: tuple[Row, ...]
    tree: ast.Module
    used: set[str] = field(default_factory=set[str])
    """Names that signatures mention."""

    @property
    def definition(self) -> ast.ClassDef:
        for node in self.tree.body:
            if isinstance(node, ast.ClassDef) and node.name == self.row.name:
                return node
        raise GenerateError(f"{self.row.module} has no class {self.row.name}")

    def source(self) -> str:
        cls = self.definition
        methods = [node for node in cls.body if isinstance(node, Function)]
        is_root = any(method.name == "connect" for method in methods)
        variable = _variable(cls)
        if cls.bases and not variable:
            raise GenerateError(f"{cls.name} inherits methods: define them in the class")
        self.used |= {"Generic", variable} if variable else set()
        name = f"{cls.name}[{variable}]" if variable else cls.name
        bases = f"(Generic[{variable}])" if variable else ""
        lines = [f"class {cls.name}{bases}:", _doc(self._docstring(cls), 1)]
        runner = "runner.pinned()" if cls.name in ONE_PROCESS else "runner"
        member_init = _MEMBER_INIT.format(name=name, runner=runner)
        lines.append(self._root_init(methods) if is_root else member_init)
        public = [each for each in methods if not each.name.startswith("_")]
        # In the class, `list` means a method of this name from there on.
        public.sort(key=lambda method: method.name == "list")
        lines += [self._method(each) for each in public if each.name not in NO_TWIN]
        if is_root:
            lines.append(_ROOT_METHODS.format(name=cls.name, members=self._members(cls)))
        for method in methods:
            if method.name == "__aenter__" and not is_root:
                lines.append(self._context_methods(method))
        body = "\n".join(lines)
        title = f"The blocking twin of `{self.row.module}.{self.row.name}`."
        header = _HEADER.format(title=title, source=self.row.module.replace(".", "/") + ".py")
        if "def list(" in body:  # From Python 3.14 on, annotations would see that method.
            body = re.sub(r"(?<![\w.])list\[", "builtins.list[", body)
        return _formatted(header + self._imports(body) + "\n\n" + body)

    def _root_init(self, methods: list[Function]) -> str:
        (init,) = (method for method in methods if method.name == "__init__")
        return (
            f"{self._signature(init)}\n{_doc(self._docstring(init), 2)}\n"
            f"        self._wrapped = Async{self.row.name}({_arguments(init.args)})\n"
            "        self._bind(Runner(client=self._wrapped))\n"
        )

    def _members(self, cls: ast.ClassDef) -> str:
        """The attributes that hold other classes of the table."""
        found: list[str] = []
        for node in ast.walk(cls):
            match node:
                case (
                    ast.Assign(
                        targets=[ast.Attribute(value=ast.Name(id="self"), attr=attribute)],
                        value=ast.Call(func=ast.Name(id=name)),
                    )
                    | ast.AnnAssign(
                        target=ast.Attribute(value=ast.Name(id="self"), attr=attribute),
                        value=ast.Call(func=ast.Name(id=name)),
                    )
                ) if any(name == row.name for row in self.rows):
                    self.used.add(name)
                    made = f"{name}(self._wrapped.{attribute}"
                    found.append(f"        self.{attribute}: {name} = {made}")
                case _:
                    pass
        return "\n".join(f"{each}, runner)" for each in found)

    def _method(self, method: Function) -> str:
        decorators = [ast.unparse(each) for each in method.decorator_list]
        where = f"{self.row.name}.{method.name}"
        if decorators == ["overload"]:
            self.used.add("overload")
            return f"\n    @overload\n{self._signature(method)} ..."
        if decorators == ["classmethod"]:
            return _FACTORY.format(
                signature=self._signature(method),
                doc=_doc(self._docstring(method), 2),
                name=self.row.name,
                method=method.name,
                arguments=_arguments(method.args),
            )
        if decorators not in ([], ["property"]):
            raise GenerateError(f"{where} is decorated with {decorators}")
        lines = ["", *(f"    @{each}" for each in decorators), self._signature(method)]
        lines.append(_doc(self._docstring(method), 2))
        if where in CALLS_BACK:
            lines[1] = re.sub(r"Awaitable\[(\w+)\]", r"\1", lines[1])
            self.used.discard("Awaitable")
            lines.append(f"        return {method.name}(self._runner, {CALLS_BACK[where][1]})")
            return "\n".join(lines)
        given = "" if decorators else f"({_arguments(method.args)})"
        call = f"self._wrapped.{method.name}{given}"
        if _items(method) is not None:
            call = f"self._runner.{ITERATE_BY.get(method.name, 'iterate')}({call})"
        elif method.name in DIRECT.get(self.row.name, "").split():
            call = f"self._runner.direct({call})"
        elif isinstance(method, ast.AsyncFunctionDef):
            call = f"self._runner.{RUN_BY.get(method.name, 'run')}({call})"
        elif not decorators and method.name not in ANY_THREAD:
            given = "" if given == "()" else "lambda: "
            call = f"self._runner.call({given}{call if given else call.removesuffix('()')})"
        returned = "" if method.returns is None else ast.unparse(method.returns).strip("'")
        if any(word in returned for word in ("Awaitable", "Coroutine", "Future", "Task")):
            raise GenerateError(f"{where} returns {returned}: make it an `async def`")
        returned = returned.partition("[")[0]
        if returned == self.row.name:
            call = f"self._view({call})"
        elif any(returned == row.name for row in self.rows):
            call = f"{returned}({call}, self._runner)"
        lines.append(f"        {call}" if returned == "None" else f"        return {call}")
        return "\n".join(lines)

    def _context_methods(self, enter: Function) -> str:
        """Of a class whose block gets itself, or a thing of another class of the table."""
        entered = "" if enter.returns is None else ast.unparse(enter.returns).strip("'")
        run = "self._runner.run(self._wrapped.__aenter__())"
        if entered == self.row.name:
            return _CONTEXT_METHODS.format(
                entered=f'"{entered}"', enter=f"{run}\n        return self"
            )
        if not any(entered == row.name for row in self.rows):
            raise GenerateError(f"{self.row.name}.__aenter__ returns {entered}")
        self.used.add(entered)
        given = f"return {entered}({run}, self._runner)"
        return _CONTEXT_METHODS.format(entered=entered, enter=given)

    def _signature(self, method: Function) -> str:
        arguments, returns = method.args, method.returns
        if arguments.posonlyargs or returns is None:
            raise GenerateError(f"{self.row.name}.{method.name}: unknown kind of signature")
        items = _items(method)
        for node in (arguments, returns if items is None else items):
            self.used |= {each.id for each in ast.walk(node) if isinstance(each, ast.Name)}
        result = ast.unparse(returns)
        if items is not None:
            self.used.add("Iterator")
            result = f"Iterator[{ast.unparse(items)}]"
        return f"    def {method.name}({ast.unparse(arguments)}) -> {result}:"

    def _docstring(self, node: ast.ClassDef | Function) -> str:
        name = self.row.name
        if not isinstance(node, ast.ClassDef):
            name += f".{node.name}"
        given = DOCSTRINGS.get(name) or ast.get_docstring(node)
        if not given:
            raise GenerateError(f"{name} has no docstring")
        return _rewritten(given)

    def _imports(self, body: str) -> str:
        row = self.row
        lines = [
            f"from {row.module} import {row.name} as Async{row.name}",
            "from flo.sync._runner import Runner",
        ]
        for where, (module, _) in CALLS_BACK.items():
            if where.startswith(f"{row.name}."):
                lines.append(f"from {module} import {where.partition('.')[2]}")
        if "builtins." in body:
            lines.append("import builtins")
        if "copy(self)" in body:
            lines.append("from copy import copy")
        if "TracebackType" in body:
            lines.append("from types import TracebackType")
        twins = {each.name: each.twin for each in self.rows}
        known = {"Iterator": "collections.abc"} | _imported(self.tree, row.module)
        known |= twins
        names = sorted(name for name in self.used - {row.name} if name in known)
        lines += [f"from {known[name]} import {name}" for name in names]
        if "| SSLContext" in body:
            lines += ["from typing import TYPE_CHECKING", "if TYPE_CHECKING:"]
            lines.append("    from ssl import SSLContext")
        return "\n".join(lines)


def _rewritten(docstring: str) -> str:
    for pattern, replacement in REWRITES:
        docstring = re.sub(pattern, replacement, docstring, flags=re.MULTILINE)
    return docstring.strip()


def _imported(tree: ast.Module, module: str) -> dict[str, str]:
    """Where each global name of a module comes from."""
    found: dict[str, str] = {}
    for node in tree.body:
        if isinstance(node, ast.ImportFrom) and node.module:
            found |= {alias.asname or alias.name: node.module for alias in node.names}
        elif isinstance(node, ast.Assign):
            found |= {each.id: module for each in node.targets if isinstance(each, ast.Name)}
        elif isinstance(node, ast.ClassDef):
            found[node.name] = module
    return found


def _variable(cls: ast.ClassDef) -> str:
    """The type variable of a generic class; empty for any other."""
    match cls.bases:
        case [ast.Subscript(value=ast.Name(id="Generic"), slice=ast.Name(id=name))]:
            return name
        case _:
            return ""


def _items(method: Function) -> ast.expr | None:
    """What an asynchronous iterator gives; None when the method returns none."""
    match method.returns:
        case ast.Subscript(value=ast.Name(id="AsyncGenerator"), slice=ast.Tuple(elts=[items, _])):
            return items
        case _:
            return None


def _arguments(arguments: ast.arguments) -> str:
    """The parameters, passed on as they are."""
    names = [each.arg for each in arguments.posonlyargs + arguments.args]
    passed = [name for name in names if name not in ("self", "cls")]
    if arguments.vararg is not None:
        passed.append(f"*{arguments.vararg.arg}")
    passed += [f"{each.arg}={each.arg}" for each in arguments.kwonlyargs]
    if arguments.kwarg is not None:
        passed.append(f"**{arguments.kwarg.arg}")
    return ", ".join(passed)


def _doc(text: str, level: int) -> str:
    indent = "    " * level
    end = f"\n{indent}" if "\n" in text else ""
    text = text.replace("\\", "\\\\")
    lines = "\n".join(f"{indent}{line}".rstrip() for line in text.splitlines())
    return f'{indent}"""{lines.lstrip()}{end}"""'


def _formatted(source: str) -> str:
    for command in (
        ("check", "--select", "I", "--fix", "--quiet"),
        ("format",),
    ):
        done = subprocess.run(
            [sys.executable, "-m", "ruff", *command, "--stdin-filename", "flo/sync/_x.py", "-"],
            input=source,
            capture_output=True,
            text=True,
            cwd=ROOT,
            check=False,
        )
        if done.returncode:
            raise GenerateError(f"ruff {command[0]}: {done.stderr}\n{source}")
        source = done.stdout
    return source


def generate(rows: tuple[Row, ...] = CLASSES, root: Path = ROOT) -> dict[Path, str]:
    """The text of each generated module, by its path below the root."""
    found: dict[Path, str] = {}
    for row in rows:
        tree = ast.parse((root / _path(row.module)).read_text())
        found[_path(row.twin)] = _Twin(row, rows + WRITTEN, tree).source()
    return found


def generate_context(root: Path = ROOT) -> dict[Path, str]:
    """The text of the blocking context's module, by its path below the root."""
    path = _path(CONTEXT.twin)
    written, mark, _ = (root / path).read_text().partition(CONTEXT_MARK)
    if not mark:
        raise GenerateError(f"{path} lacks the line: {CONTEXT_MARK}")
    defined = {method.name for method in _methods_in(written)}
    generated = [
        _context_method(method)
        for method in _methods_in((root / _path(CONTEXT.module)).read_text())
        if method.name not in defined and not method.name.startswith("_")
    ]
    return {path: _formatted("\n".join([written + mark, "", *generated]))}


def _methods_in(source: str) -> list[Function]:
    """The methods of the class Context in the text of a module."""
    cls = _Twin(CONTEXT, (), ast.parse(source)).definition
    return [node for node in cls.body if isinstance(node, Function)]


def _context_method(method: Function) -> str:
    """The blocking twin of a method of the context, with the same docstring."""
    decorators = [ast.unparse(each) for each in method.decorator_list]
    if decorators not in ([], ["overload"], ["property"]) or method.returns is None:
        raise GenerateError(f"Context.{method.name}: unknown kind of signature")
    returned, later = re.subn(r"^_Later\[(.*)\]$", r"\1", ast.unparse(method.returns))
    if re.search(r"\b(Async\w+|Awaitable|Coroutine|Future|Task|Run)\b", returned):
        raise GenerateError(f"Context.{method.name} returns {returned}: write its twin by hand")
    head = "".join(f"    @{each}\n" for each in decorators)
    head += f"    def {method.name}({ast.unparse(method.args)}) -> {returned}:"
    if decorators == ["overload"]:
        return f"{head} ..."
    call = f"self._wrapped.{method.name}" + ("" if decorators else f"({_arguments(method.args)})")
    request = call.removesuffix("()") if call.endswith("()") else f"lambda: {call}"
    if later or isinstance(method, ast.AsyncFunctionDef):
        call = f"self._wait({request})"
    elif not decorators and method.name not in CONTEXT_ANY_THREAD:
        call = f"self._ask({request})"
    if returned == "'Context'":
        call = f"Context({call})"
    doc = _doc(_rewritten(ast.get_docstring(method) or ""), 2)
    return f"{head}\n{doc}\n        {'' if returned in ('None', 'NoReturn') else 'return '}{call}"


def _path(module: str) -> Path:
    return Path(*module.split(".")).with_suffix(".py")


def main() -> None:
    for path, text in (generate() | generate_context()).items():
        (ROOT / path).write_text(text)


if __name__ == "__main__":
    main()
