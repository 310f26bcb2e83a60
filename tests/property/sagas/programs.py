"""Writes random sagas as source text, since the runtime looks at their bytecode."""

from itertools import count

FORMS = ("declared", "before", "after")
SECONDS = (0.01, 0.2, 1.0, 2.5)
_LEAVES = ("step",) * 5 + ("job", "job", "map", "sleep", "fail")
_NESTED = ("gather", "group", "first", "child", "caught") * 2
_JOBS = """
@app.function(**jobs)
def blocking_job(label: str) -> str:
    if label.endswith("!"):
        raise NonRetryableError("declined")
    return bank.charge(label)

@app.function(**jobs)
async def async_job(label: str) -> str:
    return await (bank.decline(0.5) if label.endswith("!") else bank.transaction(label, 1))
"""


class Program:
    """`source` defines the function `main`. Each charge has an undo in one of the `forms`."""

    def __init__(self, rng, forms, *, has_variants=False):
        self._has_variants = has_variants
        self._rng, self._forms, self._numbers = rng, forms, count()
        self.source = _JOBS
        ending = rng.choice(("await ctx.step(bank.decline, 0)", "await ctx.sleep(3)"))
        self._define("main", [*self._block(2), ending], "@app.function(**options, **limits)")

    def _define(self, name, lines, decorator=""):
        body = "".join(f"    {line}\n" for line in lines)
        self.source += f"\n{decorator}\nasync def {name}(ctx: Context, at: str) -> None:\n{body}"
        return name

    def _block(self, depth):
        return [line for _ in range(self._rng.randint(1, 2)) for line in self._statement(depth)]

    def _helper(self, depth, decorator=""):
        return self._define(f"part{next(self._numbers)}", self._block(depth - 1), decorator)

    def _statement(self, depth):
        rng = self._rng
        kind = rng.choice(_LEAVES + _NESTED * depth)
        if kind == "sleep":
            return [f"await ctx.sleep({rng.choice(SECONDS)})"]
        if kind == "fail":
            return [f"await ctx.step(bank.decline, {rng.choice(SECONDS)})"]
        if kind == "caught":
            call = f"    await {self._helper(depth)}(ctx, at)"
            return ["try:", call, "except* (StepError, WaitTimeoutError):", "    pass"]
        if kind not in ("gather", "group", "first"):
            return self._effect(kind, depth)
        parts = [f"{self._helper(depth)}(ctx, at)" for _ in range(2)]
        if rng.random() < 0.4:
            rival = rng.choice(("ctx.sleep({})", "ctx.step(bank.decline, {})"))
            parts.append(rival.format(rng.choice(SECONDS)))
        if kind == "group":
            tasks = [f"    group.create_task({each})" for each in parts]
            return ["async with asyncio.TaskGroup() as group:", *tasks]
        return [f"await {'ctx.first' if kind == 'first' else 'asyncio.gather'}({', '.join(parts)})"]

    def _effect(self, kind, depth):
        rng, label = self._rng, f"at + '{next(self._numbers)}/'"
        form, options = rng.choice(self._forms), "timeout=0.6, " * (rng.random() < 0.2)
        job, undo = rng.choice(("blocking_job", "async_job")), "bank.refund_key"
        after = [f"bank.refund_label, {label}"]
        if kind == "step":
            # A step's own timeout cancels async code, so nobody could wait for its request.
            code = rng.choice(("transaction", "flaky", "transaction" if options else "request"))
            awaited = f"step(bank.{code}, {label}, {rng.choice(SECONDS)})"
            call = rng.choice((f"step(bank.charge, {label})", awaited))
            after += ["bank.refund_receipt, result", "bank.refund_key"]
        elif kind == "job":
            call = f"call({job}, {label})"
            after.append("bank.refund_receipt, result")
        elif kind == "map":
            ends = [f"{at}{'!' * (rng.random() < 0.2)}" for at in range(3)]
            call = f"map({job}, [{label} + each for each in {ends}], limit=2)"
        else:
            call = f"call({self._helper(depth, '@app.function(**options)')}, {label})"
            undo = "bank.refund_label"
        variant = self._has_variants and rng.choice(("key", "loop", "join", "lost reply"))
        if variant == "key" and kind == "job":
            call = f"call({job}, {label}, key={label})"
        elif variant == "lost reply" and kind == "step":
            call = f"step(bank.lose_reply, {label})"
        elif variant == "join" and form == "after" and kind == "step":
            rival = rng.choice(("ctx.sleep(1)", "ctx.step(bank.decline, 1)"))
            work = f"result, _ = await asyncio.gather(ctx.{call}, {rival})"
            return [work, "ctx.compensate(bank.refund_receipt, result)"]
        lines = self._with_undo(form, options, call, label=label, undo=undo, after=after)
        if variant == "loop":
            body = [f"    {each}".replace(label, f"{label} + turn") for each in lines]
            return ["for turn in 'ab':", *body]
        return lines

    def _with_undo(self, form, options, call, *, label, undo, after):
        if form == "declared":
            return [f"await ctx.options({options}undo={undo}).{call}"]
        work = f"result = await ctx.options({options}).{call}"
        if form == "before":
            return [f"ctx.compensate(bank.refund_label, {label})", work]
        return [work, f"ctx.compensate({self._rng.choice(after)})"]
