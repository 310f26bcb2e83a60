-- JSON as the library cjson reads and writes it with its default settings.

local flo = ...
local error, next, rawget, select, tonumber, type = error, next, rawget, select, tonumber, type
local byte, char, find, format = string.byte, string.char, string.find, string.format
local gsub, lower, match, sub = string.gsub, string.lower, string.match, string.sub
local concat, floor = table.concat, math.floor

local DEPTH_MAX = 1000
local SLICE_BYTES = 65536

local null = newproxy(true)
getmetatable(null).__tostring = function() return "userdata: (nil)" end
getmetatable(null).__metatable = false

local ESCAPES = { ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\127"] = "\\u007f" }
local UNESCAPES = { ['"'] = '"', ["\\"] = "\\", ["/"] = "/" }
for code = 0, 31 do ESCAPES[char(code)] = format("\\u%04x", code) end
for letter, sign in next, { b = "\b", f = "\f", n = "\n", r = "\r", t = "\t" } do
  ESCAPES[sign], UNESCAPES[letter] = "\\" .. letter, sign
end

local function quoted(text)
  if #text <= SLICE_BYTES then return '"' .. gsub(text, '[%c"\\/]', ESCAPES) .. '"' end
  local slices = {}
  for at = 1, #text, SLICE_BYTES do
    flo.check_time()
    slices[#slices + 1] = gsub(sub(text, at, at + SLICE_BYTES - 1), '[%c"\\/]', ESCAPES)
  end
  return '"' .. concat(slices) .. '"'
end

local function number_text(number)
  if number - number ~= 0 then error("Cannot serialise number: must not be NaN or Inf") end
  return format("%.14g", number)
end

-- 0 for a table that is written as an object.
local function array_length(value)
  local most, count = 0, 0
  for key in next, value do
    if type(key) ~= "number" or key < 1 or floor(key) ~= key then return 0 end
    if key > most then most = key end
    count = count + 1
  end
  if most > 10 and most > 2 * count then
    error("Cannot serialise table: excessively sparse array")
  end
  return most
end

local function encode(value, depth)
  local kind = type(value)
  if kind == "string" then return (quoted(value)) end
  if kind == "number" then return (number_text(value)) end
  if kind == "boolean" then return value and "true" or "false" end
  if value == nil or value == null then return "null" end
  if kind ~= "table" then error("Cannot serialise " .. kind .. ": type not supported") end
  if depth > DEPTH_MAX then error("Cannot serialise, excessive nesting (" .. depth .. ")") end
  local parts, count = {}, array_length(value)
  if count > 0 then
    for at = 1, count do parts[at] = encode(rawget(value, at), depth + 1) end
    return "[" .. concat(parts, ",") .. "]"
  end
  for key, item in next, value do
    kind = type(key)
    if kind ~= "string" and kind ~= "number" then
      error("Cannot serialise " .. kind .. ": table key must be a number or string")
    end
    count = count + 1
    key = kind == "string" and quoted(key) or '"' .. number_text(key) .. '"'
    parts[count] = key .. ":" .. encode(item, depth + 1)
  end
  return "{" .. concat(parts, ",") .. "}"
end

local function utf8(code)
  if code < 0x80 then return char(code) end
  local tail, room = "", 0x40
  repeat
    tail, code, room = char(0x80 + code % 64) .. tail, floor(code / 64), room / 2
  until code < room
  return char(256 - 2 * room + code) .. tail
end

-- The character of \u at `at`, and the position after it.
local function unicode_at(text, at)
  local code = tonumber(match(text, "^\\u(%x%x%x%x)", at) or "", 16)
  if not code then return nil end
  if code < 0xD800 or code > 0xDFFF then return utf8(code), at + 6 end
  local low = tonumber(match(text, "^\\u([dD][c-fC-F]%x%x)", at + 6) or "", 16)
  if code > 0xDBFF or not low then return nil end
  return utf8(0x10000 + (code - 0xD800) * 1024 + low - 0xDC00), at + 12
end

-- A token is its name, its start, the position after it, and its value. A mistake has its
-- description for a name.
local function string_token(text, start)
  local _, last, plain = find(text, '^([^"\\%z]*)"', start + 1)
  if last then return "T_STRING", start, last + 1, plain end
  local parts, at = {}, start + 1
  while true do
    local stop = find(text, '["\\%z]', at) or #text + 1
    parts[#parts + 1] = sub(text, at, stop - 1)
    local sign, letter = byte(text, stop), sub(text, stop + 1, stop + 1)
    if sign == 34 then return "T_STRING", start, stop + 1, concat(parts) end
    if sign ~= 92 then return "unexpected end of string", stop end
    if letter == "u" then
      plain, at = unicode_at(text, stop)
      if not plain then return "invalid unicode escape code", stop end
    else
      plain, at = UNESCAPES[letter], stop + 2
      if not plain then return "invalid escape code", stop end
    end
    parts[#parts + 1] = plain
  end
end

-- The longest beginning that C's strtod reads.
local function number_token(text, start)
  local word = match(text, "^[%w.+-]*", start)
  local number = tonumber(word)
  if number then return "T_NUMBER", start, start + #word, number end
  for length = #word - 1, 1, -1 do
    number = tonumber(sub(word, 1, length))
    if number then return "T_NUMBER", start, start + length, number end
  end
  return "invalid number", start
end

local SIGNS = {
  [0] = "T_END", [44] = "T_COMMA", [58] = "T_COLON", [91] = "T_ARR_BEGIN", [93] = "T_ARR_END",
  [123] = "T_OBJ_BEGIN", [125] = "T_OBJ_END",
}
local BLANKS = { [9] = true, [10] = true, [13] = true, [32] = true }

local function token(text, at)
  local sign = byte(text, at) or 0
  if BLANKS[sign] then
    at = find(text, "[^ \t\r\n]", at) or #text + 1
    sign = byte(text, at) or 0
  end
  if sign == 34 then return string_token(text, at) end
  local name = SIGNS[sign]
  if name then return name, at, at + 1 end
  if (sign >= 48 and sign <= 57) or sign == 45 or sign == 43 then return number_token(text, at) end
  local word = sub(text, at, at + 3)
  if word == "true" then return "T_BOOLEAN", at, at + 4, true end
  if word == "null" then return "T_NULL", at, at + 4, null end
  if sub(text, at, at + 4) == "false" then return "T_BOOLEAN", at, at + 5, false end
  word = lower(sub(word, 1, 3))
  if word == "inf" or word == "nan" then return number_token(text, at) end
  return "invalid token", at
end

local function expected(what, name, start)
  error(format("Expected %s but found %s at character %d", what, name, start))
end

-- The value that begins with a token, and the position after it.
local function decode(text, depth, name, start, at, value)
  if value ~= nil then return value, at end
  local is_array = name == "T_ARR_BEGIN"
  if not is_array and name ~= "T_OBJ_BEGIN" then expected("value", name, start) end
  if depth > DEPTH_MAX then
    error(format("Found too many nested data structures (%d) at character %d", depth, start))
  end
  local result, count, closing = {}, 0, is_array and "T_ARR_END" or "T_OBJ_END"
  name, start, at, value = token(text, at)
  if name == closing then return result, at end
  while true do
    count = count + 1
    local key = count
    if not is_array then
      if name ~= "T_STRING" then expected("object key string", name, start) end
      key, name, start, at = value, token(text, at)
      if name ~= "T_COLON" then expected("colon", name, start) end
      name, start, at, value = token(text, at)
    end
    if value == nil then value, at = decode(text, depth + 1, name, start, at) end
    result[key] = value
    name, start, at = token(text, at)
    if name == closing then return result, at end
    if name ~= "T_COMMA" then
      expected(is_array and "comma or array end" or "comma or object end", name, start)
    end
    name, start, at, value = token(text, at)
  end
end

local cjson = { null = null, _NAME = "cjson", _VERSION = "2.1.0" }

function cjson.encode(...)
  if select("#", ...) ~= 1 then flo.bad_argument(1, "expected 1 argument") end
  return (encode(..., 1))
end

function cjson.decode(...)
  if select("#", ...) ~= 1 then flo.bad_argument(1, "expected 1 argument") end
  local text = flo.string_at(1, ...)
  if #text >= 2 and (byte(text, 1) == 0 or byte(text, 2) == 0) then
    error("JSON parser does not support UTF-16 or UTF-32")
  end
  local value, at = decode(text, 1, token(text, 1))
  local name, start = token(text, at)
  if name ~= "T_END" then expected("the end", name, start) end
  return value
end

flo.globals.cjson = flo.read_only(cjson)
