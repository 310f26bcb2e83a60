-- The library redis. Python gets only strings and numbers, and returns nil to end the script.

local flo = ...
local error, select, tonumber, type, unpack = error, select, tonumber, type, unpack
local byte, format, sub = string.byte, string.format, string.sub
local run_command, read_reply, stop = flo.run_command, flo.read_reply, flo.stop

local COMMAND_BYTES_MAX = flo.COMMAND_BYTES_MAX
local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"

-- The reply, and whether it is an error.
local function command(...)
  local count, words, bytes = select("#", ...), { ... }, 0
  if count == 0 then
    return { err = "ERR Please specify at least one argument for this redis lib call" }, true
  end
  for at = 1, count do
    local word = words[at]
    local kind = type(word)
    if kind == "string" then
      bytes = bytes + #word
    elseif kind == "number" then
      words[at] = format("%.17g", word)
    else
      return { err = "ERR Lua redis lib command arguments must be strings or integers" }, true
    end
  end
  if bytes > COMMAND_BYTES_MAX then stop("command") end
  local reply, is_encoded = run_command(flo.resp3, unpack(words))
  if is_encoded then return read_reply(reply), byte(reply) == 45 end
  if reply == true then return { ok = "OK" } end
  if reply == nil then stop("memory") end
  return reply
end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200,
}

local function fail(text)
  error({ err = "ERR " .. text })
end

function redis.call(...)
  local reply, is_error = command(...)
  if is_error then error(reply) end
  return reply
end

function redis.pcall(...)
  return (command(...))
end

function redis.status_reply(...)
  if select("#", ...) ~= 1 or type((...)) ~= "string" then return { err = WRONG_ARGUMENTS } end
  return { ok = ... }
end

function redis.error_reply(...)
  local text = ...
  if select("#", ...) ~= 1 or type(text) ~= "string" then return { err = WRONG_ARGUMENTS } end
  return flo.error_table(byte(text) == 45 and sub(text, 2) or text)
end

local function text_of(value)
  return (type(value) == "string" or type(value) == "number") and value .. "" or ""
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then fail("wrong number of arguments") end
  return flo.sha1hex(text_of(...)) or stop("memory")
end

function redis.log(...)
  if select("#", ...) < 2 then fail("redis.log() requires two arguments or more.") end
  local level = tonumber((...) or false) or fail("First argument must be a number (log level).")
  if not (level > -1 and level < 4) then fail("Invalid debug level.") end
  local words, line = { select(2, ...) }, ""
  for at = 1, select("#", ...) - 1 do
    line = sub(line .. (at > 1 and " " or "") .. text_of(words[at]), 1, flo.LOG_BYTES_MAX)
  end
  flo.log(line)
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then fail("redis.setresp() requires one argument.") end
  local version = math.floor(tonumber((...) or false) or 0)
  if version ~= 2 and version ~= 3 then fail("RESP version must be 2 or 3.") end
  flo.resp3 = version == 3
end

function redis.replicate_commands()
  return true
end

function redis.set_repl(...)
  if select("#", ...) ~= 1 or ... ~= redis.REPL_ALL then
    fail("redis.set_repl() takes only redis.REPL_ALL: Flo replicates every write")
  end
end

flo.globals.redis = flo.read_only(redis)
