-- Errors, and what catches them. The libraries are written in Lua, but their errors read like
-- those of C functions: with the line of the script, and the name under which it has called them.

local flo = ...
local error, getinfo, rawget, select, tonumber = error, debug.getinfo, rawget, select, tonumber
local type, unpack, xpcall = type, unpack, xpcall
local find, format, match, sub = string.find, string.format, string.match, string.sub
local stop = flo.stop

local LEVELS_MAX = 2500 -- above the depth of any library

function flo.bad_argument(number, problem)
  error(format("bad argument #%d to '?' (%s)", number, problem))
end

local function expected(what, number, ...)
  local got = select("#", ...) < number and "no value" or type((select(number, ...)))
  flo.bad_argument(number, what .. " expected, got " .. got)
end

-- These return one of the arguments, converted as C functions do.
function flo.string_at(number, ...)
  local value = select(number, ...)
  if type(value) == "string" then return value end
  return type(value) == "number" and value .. "" or expected("string", number, ...)
end

function flo.number_at(number, ...)
  return tonumber((select(number, ...)) or false) or expected("number", number, ...)
end

function flo.integer_at(number, default, ...)
  if default and select(number, ...) == nil then return default end
  local value = flo.number_at(number, ...)
  if not (value > -2 ^ 31 and value < 2 ^ 31) then flo.bad_argument(number, "out of range") end
  return value - value % (value < 0 and -1 or 1)
end

local function is_overflow(problem)
  return sub(problem, -14) == "stack overflow" or problem == "error in error handling"
end

-- The script's innermost line, unless a protected call is nearer, and the frame that it has called.
local function caller()
  local called
  for level = 3, LEVELS_MAX do
    local frame = getinfo(level, "Slnf")
    if not frame or frame.func == xpcall then break end
    if frame.source == "@user_script" then return frame.currentline, called end
    called = frame
  end
end

local function as_called(problem, called)
  local number, rest = match(problem, "^bad argument #(%d+) to '[^']*'(.*)")
  if not number then return problem end
  local name = called and called.name or "?"
  if called and called.namewhat == "method" then number = number - 1 end
  return "bad argument #" .. number .. " to '" .. name .. "'" .. rest
end

local function locate(problem)
  local is_text = type(problem) == "string"
  if flo.stopped or (is_text and is_overflow(problem)) then return problem end
  local line, called = caller()
  flo.line = line
  local _, last = find(is_text and problem or "", "^flo:%d+: ")
  if not last then return problem end
  problem = as_called(sub(problem, last + 1), called)
  -- The interpreter itself adds no line while a C function runs.
  local is_bare = find(problem, "^attempt to compare") or find(problem, "^table index is")
  return line and not is_bare and "user_script:" .. line .. ": " .. problem or problem
end

-- An overflow is a limit too: where the stack is full, the hook cannot run.
local function pass_limits(ok, ...)
  if ok then return ok, ... end
  local problem = ...
  if flo.stopped then stop(flo.stopped) end
  if problem == "not enough memory" then stop("memory") end
  if type(problem) == "string" and is_overflow(problem) then stop("depth") end
  return false, problem
end

function flo.protect(body)
  return pass_limits(xpcall(body, locate))
end
local protect = flo.protect

local function with_text(ok, ...)
  local text = not ok and type((...)) == "table" and rawget(..., "err")
  if type(text) == "string" or type(text) == "number" then return false, text end
  return ok, ...
end

function flo.pcall(...)
  local count, words = select("#", ...), { ... }
  if count == 0 then flo.bad_argument(1, "value expected") end
  return with_text(protect(function()
    local body = words[1]
    if type(body) ~= "function" and not flo.is_callable(body) then
      error("attempt to call a " .. type(body) .. " value", 0)
    end
    return flo.pass(body(unpack(words, 2, count)))
  end))
end

-- Keeps the caller's frame, which a tail call would drop.
function flo.pass(...)
  return ...
end

function flo.is_callable(value)
  local meta = debug.getmetatable(value)
  return meta and rawget(meta, "__call")
end

-- The handler runs after the stack is unwound: before that, hooks may be off.
local function handled(handler, ok, ...)
  if ok then return ok, ... end
  local problem = ...
  local is_handled, result = protect(function() return (handler(problem)) end)
  if is_handled then return false, result end
  return false, "error in error handling"
end

function flo.xpcall(...)
  if select("#", ...) < 2 then flo.bad_argument(2, "value expected") end
  local body, handler = ...
  return handled(handler, protect(body))
end
