-- MessagePack as the library cmsgpack reads and writes it: without binary and extension types.

local flo = ...
local error, next, select, type, unpack = error, next, select, type, unpack
local byte, char, format, sub = string.byte, string.char, string.format, string.sub
local concat, floor = table.concat, math.floor
local pack_integer, unpack_integer, float_of = flo.pack_integer, flo.unpack_integer, flo.float_of

local DEPTH_MAX = 16 -- A deeper table is written as nil.
local MISSING = "Missing bytes in input."

local function pack_number(number)
  if floor(number) ~= number or number >= 2 ^ 63 or number < -2 ^ 63 then
    local short = flo.pack_float(number, 4)
    return float_of(short) == number and "\202" .. short or "\203" .. flo.pack_float(number, 8)
  end
  if number >= -32 and number < 128 then return char(number % 256) end
  local code, size, reach = 0xCC, 1, number + 1
  if number < 0 then code, reach = 0xD0, -2 * number end
  while reach > 256 ^ size do code, size = code + 1, 2 * size end
  return char(code) .. pack_integer(number, size)
end

local function head(count, short_code, short_end, code)
  if count < short_end then return char(short_code + count) end
  if count < 65536 then return char(code) .. pack_integer(count, 2) end
  return char(code + 1) .. pack_integer(count, 4)
end

local function pack(value, depth, parts)
  local kind, at = type(value), #parts + 1
  if kind == "string" then
    local length = #value
    parts[at] = length >= 32 and length < 256 and char(0xD9, length) or head(length, 0xA0, 32, 0xDA)
    parts[at + 1] = value
  elseif kind == "number" then
    parts[at] = pack_number(value)
  elseif kind == "boolean" then
    parts[at] = value and "\195" or "\194"
  elseif kind ~= "table" or depth == DEPTH_MAX then
    parts[at] = "\192"
  else
    local count, most = 0, 0
    for key in next, value do
      count = count + 1
      if type(key) ~= "number" or key < 1 or floor(key) ~= key then key = 1 / 0 end
      if key > most then most = key end
    end
    if most == count then
      parts[at] = head(count, 0x90, 16, 0xDC)
      for place = 1, count do pack(value[place], depth + 1, parts) end
    else
      parts[at] = head(count, 0x80, 16, 0xDE)
      for key, item in next, value do
        pack(key, depth + 1, parts)
        pack(item, depth + 1, parts)
      end
    end
  end
end

-- What follows a code from 0xCA on, and the bytes of its number.
local KINDS, SIZES = {}, {}
for kind, sizes in next, {
  float = { [0xCA] = 4, [0xCB] = 8 },
  unsigned = { [0xCC] = 1, [0xCD] = 2, [0xCE] = 4 },
  signed = { [0xCF] = 8, [0xD0] = 1, [0xD1] = 2, [0xD2] = 4, [0xD3] = 8 },
  string = { [0xD9] = 1, [0xDA] = 2, [0xDB] = 4 },
  array = { [0xDC] = 2, [0xDD] = 4 },
  map = { [0xDE] = 2, [0xDF] = 4 },
} do
  for code, size in next, sizes do KINDS[code], SIZES[code] = kind, size end
end

-- The value at a position, and the position after it.
local function read(text, at)
  local code = byte(text, at) or error(MISSING)
  local kind, count
  at = at + 1
  if code < 0x80 then return code, at
  elseif code < 0x90 then kind, count = "map", code - 0x80
  elseif code < 0xA0 then kind, count = "array", code - 0x90
  elseif code < 0xC0 then kind, count = "string", code - 0xA0
  elseif code == 0xC0 then return nil, at
  elseif code == 0xC2 or code == 0xC3 then return code == 0xC3, at
  elseif code >= 0xE0 then return code - 256, at
  else
    local size = SIZES[code] or error("Bad data format in input.")
    if at + size - 1 > #text then error(MISSING) end
    kind = KINDS[code]
    if kind == "float" then return float_of(sub(text, at, at + size - 1)), at + size end
    count, at = unpack_integer(text, at, size, kind == "signed"), at + size
    if kind == "signed" or kind == "unsigned" then return count, at end
  end
  if kind == "string" then
    if at + count - 1 > #text then error(MISSING) end
    return sub(text, at, at + count - 1), at + count
  end
  local result = {}
  for place = 1, count do
    local key, value = place, nil
    if kind == "map" then key, at = read(text, at) end
    value, at = read(text, at)
    result[key] = value
  end
  return result, at
end

-- With a limit or an offset, the first result is the next offset, or -1.
local function read_some(text, limit, offset)
  if offset < 0 or limit < 0 then
    error(format("Invalid request to unpack with offset of %d and limit of %d.", offset, #text))
  elseif offset > #text then
    error(format("Start offset %d greater than input length %d.", offset, #text))
  end
  local values, count, at, is_all = {}, 0, offset + 1, limit == 0 and offset == 0
  while at <= #text and (is_all or count < limit) do
    count = count + 1
    values[count], at = read(text, at)
  end
  if is_all then return unpack(values, 1, count) end
  return at > #text and -1 or at - 1, unpack(values, 1, count)
end

local cmsgpack = { _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }
local integer_at, pass, string_at = flo.integer_at, flo.pass, flo.string_at

function cmsgpack.pack(...)
  local count, values, parts = select("#", ...), { ... }, {}
  if count == 0 then flo.bad_argument(0, "MessagePack pack needs input.") end
  for at = 1, count do pack(values[at], 0, parts) end
  return concat(parts)
end

function cmsgpack.unpack(...)
  return pass(read_some(string_at(1, ...), 0, 0))
end

function cmsgpack.unpack_one(...)
  return pass(read_some(string_at(1, ...), 1, integer_at(2, 0, ...)))
end

function cmsgpack.unpack_limit(...)
  return pass(read_some(string_at(1, ...), integer_at(2, nil, ...), integer_at(3, 0, ...)))
end

flo.globals.cmsgpack = flo.read_only(cmsgpack)
