-- What Python calls: compiles scripts, and runs them.

local flo = ...
local load, rawget, sethook, tostring = load, rawget, debug.sethook, tostring
local pcall, select, type, unpack = pcall, select, type, unpack
local globals, protect, write_reply = flo.globals, flo.protect, flo.write_reply

local PIECE_BYTES = 512
local compiled = {} -- by SHA

-- Returns bytecode, or nil and a mistake or a limit. The compiler takes quadratic time for some
-- texts, so it gets them in pieces. The first is a blank, so that no text counts as bytecode.
function flo.compile(text)
  local at, is_late
  local chunk, problem = load(function()
    is_late = is_late or flo.is_late()
    if is_late then return nil end
    local piece = at and string.sub(text, at, at + PIECE_BYTES - 1) or " "
    at = at and at + PIECE_BYTES or 1
    return piece
  end, "@user_script")
  if is_late then return nil, "time" end
  if chunk then return string.dump(chunk), nil end
  return nil, problem
end

-- Returns a mistake, if Lua's check of bytecode finds one.
function flo.install(sha, bytecode)
  local chunk, problem = loadstring(bytecode)
  compiled[sha] = chunk and setfenv(chunk, globals._G)
  return problem
end

function flo.forget_scripts()
  compiled = {}
  flo.tidy(true)
end

local function failure_reply(problem, sha)
  local suffix = flo.line and " script: " .. sha .. ", on @user_script:" .. flo.line .. "." or ""
  if type(problem) ~= "table" then return flo.error_reply("ERR " .. tostring(problem), suffix) end
  local text = rawget(problem, "err")
  local is_text = type(text) == "string" or type(text) == "number"
  return flo.error_reply(is_text and text .. "" or "ERR unknown error", suffix)
end

-- Without a number of keys, the keys and the arguments are two arrays in RESP.
local function run(sha, text_kb, resp3, key_count, ...)
  flo.begin(text_kb)
  local keys, arguments = ...
  if key_count then
    keys, arguments = { ... }, { select(key_count + 1, ...) }
    keys = { unpack(keys, 1, key_count) }
  else
    keys, arguments = flo.read_reply(keys), flo.read_reply(arguments)
  end
  globals.KEYS, globals.ARGV = keys, arguments
  local ok, result = protect(compiled[sha])
  local reply = ok and write_reply(result, resp3) or failure_reply(result, sha)
  sethook()
  return reply
end

-- Returns the reply, or nil and the limit that the script has reached.
function flo.run(...)
  flo.resp3, flo.stopped, flo.random_high, flo.line = false, false, false, false
  local ok, reply = pcall(run, ...)
  sethook()
  globals.KEYS, globals.ARGV = false, false
  if ok then return reply, nil end
  return nil, flo.stopped or reply
end
