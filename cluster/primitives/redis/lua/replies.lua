-- Converts replies in RESP to Lua's values, and back.

local flo = ...
local next, rawget, tonumber, type = next, rawget, tonumber, type
local byte, find, format = string.byte, string.find, string.format
local match, sub = string.match, string.sub
local concat, gsub, stop = table.concat, flo.patterns.gsub, flo.stop

local DEPTH_MAX = 1000
local MANY_BYTES, MANY_ITEMS = 65536, 4096

local function before_nul(text)
  return sub(text, 1, (find(text, "\0", 1, true) or 0) - 1)
end

local function one_line(text)
  return (gsub(text, "[\r\n]", " "))
end

local function without_line_end(text)
  local last = #text
  while byte(text, last) == 10 or byte(text, last) == 13 do last = last - 1 end
  return sub(text, 1, last)
end

-- An error as a script gets it: its first word is a code.
function flo.error_table(text)
  text = before_nul(text)
  local space = find(text, " ", 1, true)
  local message = match(sub(text, (space or 0) + 1), "^[\r\n]*(.*)")
  return { err = (space and sub(text, 1, space) or "ERR ") .. without_line_end(message) }
end

function flo.error_reply(text, suffix)
  text = before_nul(text)
  return "-" .. one_line(without_line_end(text .. suffix)) .. "\r\n"
end

local function read(reply, at)
  local _, last, kind, line = find(reply, "^(.)([^\r]*)..", at)
  at = last + 1
  if kind == "$" then
    local length = tonumber(line)
    if length < 0 then return false, at end
    return sub(reply, at, last + length), at + length + 2
  elseif kind == ":" then
    return tonumber(line), at
  elseif kind == "*" then
    local count, items = tonumber(line), {}
    for place = 1, count do
      local _, head_end, length = find(reply, "^%$(%d+)..", at)
      if head_end then -- The usual item, without a call.
        last = head_end + length
        items[place], at = sub(reply, head_end + 1, last), last + 3
      else
        items[place], at = read(reply, at)
      end
    end
    return count >= 0 and items, at
  elseif kind == "+" then
    return { ok = line }, at
  elseif kind == "-" then
    local failure = flo.error_table(line)
    failure.ignore_error_stats_update = true
    return failure, at
  elseif kind == "," then
    return { double = tonumber(line) }, at
  elseif kind == "%" or kind == "~" then
    local items = {}
    for _ = 1, tonumber(line) do
      local key, value = nil, true
      key, at = read(reply, at)
      if kind == "%" then value, at = read(reply, at) end
      items[key] = value
    end
    return { [kind == "%" and "map" or "set"] = items }, at
  end
  return nil, at -- The null of RESP3: no command replies its other types.
end

function flo.read_reply(reply)
  if #reply > MANY_BYTES then return flo.convert(read, reply, 1) end
  return (read(reply, 1))
end

local function bulk(text)
  return "$" .. #text .. "\r\n" .. text .. "\r\n"
end

local function field(value, name, kind)
  local found = rawget(value, name)
  return type(found) == kind and found
end

-- The reply for a table that stands for a single value.
local function special(value, resp3)
  local found = field(value, "err", "string")
  if found then return flo.error_reply(found, "") end
  found = field(value, "ok", "string")
  if found then return "+" .. one_line(before_nul(found)) .. "\r\n" end
  found = field(value, "double", "number")
  if found then
    found = format("%.17g", found)
    return resp3 and "," .. found .. "\r\n" or bulk(found)
  end
  found = field(value, "big_number", "string")
  if found then return resp3 and "(" .. one_line(found) .. "\r\n" or bulk(one_line(found)) end
  found = field(value, "verbatim_string", "table")
  if not found then return nil end
  local kind, text = field(found, "format", "string"), field(found, "string", "string")
  if not (kind and text) then return nil end
  if not resp3 then return bulk(text) end
  return "=" .. sub(bulk(sub(before_nul(kind) .. "   ", 1, 3) .. ":" .. text), 2)
end

local function scalar(value, kind, resp3)
  if kind == "string" then return "$" .. #value .. "\r\n" .. value .. "\r\n" end
  if kind == "number" then
    return format(":%d\r\n", value > -2 ^ 63 and value < 2 ^ 63 and value or -2 ^ 63)
  elseif kind == "boolean" and flo.resp3 then
    return resp3 and (value and "#t\r\n" or "#f\r\n") or (value and ":1\r\n" or ":0\r\n")
  end
  return value == true and ":1\r\n" or resp3 and "_\r\n" or "$-1\r\n"
end

local function write(value, resp3, depth)
  local kind = type(value)
  if kind ~= "table" then return scalar(value, kind, resp3) end
  if depth > DEPTH_MAX then stop("depth") end
  local reply = special(value, resp3)
  if reply then return reply end
  local map = field(value, "map", "table")
  local set, parts, count = not map and field(value, "set", "table"), {}, 0
  if map or set then
    for key, item in next, map or set do
      count = count + 1
      parts[count] = write(key, resp3, depth + 1) .. (map and write(item, resp3, depth + 1) or "")
    end
    if resp3 then return (map and "%" or "~") .. count .. "\r\n" .. concat(parts) end
    return "*" .. (map and 2 * count or count) .. "\r\n" .. concat(parts)
  end
  for place, item in ipairs(value) do parts[place] = write(item, resp3, depth + 1) end
  return "*" .. #parts .. "\r\n" .. concat(parts)
end

function flo.write_reply(value, resp3)
  local is_long = type(value) == "table" and #value > MANY_ITEMS
  if is_long then return flo.convert(write, value, resp3, 1) end
  return write(value, resp3, 1)
end
