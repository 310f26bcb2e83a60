-- Ends a script at its limits.
--
-- Counting instructions does not bound time: one that joins, compares or converts strings works as
-- long as they are. So the hook looks at the memory every few instructions, and at the clock the
-- more often, the larger an object may be. The collector runs only from here, so growth between
-- two looks bounds the size of what was made, and it never runs while Python pushes a value.

local flo = ...
local collectgarbage, error, gcinfo, sethook = collectgarbage, error, gcinfo, debug.sethook
local floor, max, min = math.floor, math.max, math.min
local is_late, memory_kb, scale = flo.is_late, flo.memory_kb, flo.scale

local MEMORY_KB = flo.MEMORY_BYTES_MAX / 1024
local SMALL_KB, LARGE_KB, HUGE_KB = 32, 512, 2048
local KB_PER_CHECK = 1024 -- ticks between two checks, times the size of the largest object
local STEPPED_KB, STEP_KB = 8192, 128
local CONVERSION_STEP = 2048
local TICK_COST, CHECK_TAIL = 10, 2 -- instructions of the hook, which Lua counts too

local instructions, step, ticks, ticks_left = 0, 0, 0, 0
local largest, seen, mark, base, start, collect_at = SMALL_KB, 0, 0, 0, 0, 0
local tick

function flo.stop(reason)
  sethook()
  flo.stopped = flo.stopped or reason
  error(reason, 0)
end
local stop = flo.stop

function flo.check_time()
  if is_late() then stop("time") end
end

-- A million strings take half a second, so a large heap is collected in steps, with rests.
local function collect()
  if gcinfo() < STEPPED_KB then
    collectgarbage("collect")
  else
    while not collectgarbage("step", STEP_KB) do
      collectgarbage("stop")
      flo.rest()
    end
  end
  collectgarbage("stop")
  return gcinfo()
end

local function pace(now, size)
  seen, mark = now, now + SMALL_KB / 2
  step = size > HUGE_KB and 2 or size > LARGE_KB and 8 or 16
  ticks = size > LARGE_KB and 1 or floor(KB_PER_CHECK / size)
  ticks_left = ticks
  return step + (ticks == 1 and CHECK_TAIL or TICK_COST)
end

local function check()
  instructions = instructions + (ticks - ticks_left) * step
  local most = flo.INSTRUCTIONS_MAX
  if instructions > most and instructions > most * scale() then stop("instructions") end
  if is_late() then stop("time") end
  local now = gcinfo()
  local grown = now - seen
  if now > collect_at or (grown > LARGE_KB and grown > largest) then
    now = collect()
    local limit = start + memory_kb()
    if now > limit then stop("memory") end -- Python may have raised the allocator's limit.
    grown = min(grown, now - base)
    collect_at = min(limit, now + max(1024, (limit - now) / 3))
  end
  if grown > largest then largest = grown end
  sethook(tick, "", pace(now, largest))
end

function tick()
  ticks_left = ticks_left - 1
  if ticks_left <= 0 or gcinfo() > mark then check() end
end

-- For Flo's conversion of many items. Only the clock is watched, since looks every few instructions
-- would take ten times as long as the work, and the allocator limits the memory.
function flo.convert(conversion, ...)
  sethook(flo.check_time, "", CONVERSION_STEP)
  local result = conversion(...)
  check()
  return result
end

-- The script's constants may be as long as its text.
function flo.begin(text_kb)
  local now = gcinfo()
  largest = max(largest, now - seen, text_kb)
  instructions, start, collect_at = 0, now, now + MEMORY_KB / 3
  sethook(tick, "", pace(now, largest))
end

-- Between scripts. Until it is collected, a large string can be made again without any growth.
function flo.tidy(is_forced)
  if is_forced or largest > LARGE_KB or gcinfo() > 2 * base + 256 then
    flo.forget_patterns()
    repeat -- Lua's own buffers only halve each time, and would hide growth later.
      local before = gcinfo()
      base = collect()
    until before - base < SMALL_KB
    seen, largest = base, SMALL_KB
  end
end
