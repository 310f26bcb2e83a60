-- The library struct, with the sizes and the byte order of a 64-bit little-endian machine.

local flo = ...
local error, tonumber, unpack = error, tonumber, unpack
local find, gmatch, lower = string.find, string.gmatch, string.lower
local reverse, sub = string.reverse, string.sub
local concat, min, modf = table.concat, math.min, math.modf
local bad_argument, string_at = flo.bad_argument, flo.string_at

local SIZES = { b = 1, B = 1, h = 2, H = 2, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, s = 0 }
local COUNTED = { i = 4, I = 4, c = 1, ["!"] = 8 }
local INTEGER_BYTES_MAX = 32

local function is_power_of_two(number)
  return math.frexp(number) == 0.5
end

-- A function that takes the offset so far, and returns the next field: its letter, its size, the
-- padding before it, and whether it is little-endian.
local function fields(layout)
  local following, is_little, alignment = gmatch(layout, "(.)(%d*)"), true, 1
  return function(offset)
    for letter, digits in following do
      local size = COUNTED[letter] and (tonumber(digits) or COUNTED[letter]) or SIZES[letter]
      if not size and not find(letter, "[<> ]") then
        bad_argument(1, "invalid format option '" .. letter .. "'")
      elseif digits ~= "" and not COUNTED[letter] then
        bad_argument(1, "invalid format option '" .. sub(digits, 1, 1) .. "'")
      elseif size and size >= 2 ^ 31 then
        error("integral size overflow")
      elseif lower(letter) == "i" and size > INTEGER_BYTES_MAX then
        error("integral size " .. size .. " is larger than limit of " .. INTEGER_BYTES_MAX)
      elseif letter == "!" then
        if not is_power_of_two(size) then error("alignment " .. size .. " is not a power of 2") end
        alignment = size
      elseif size then
        local unit = (size == 0 or letter == "c") and 1 or min(size, alignment)
        return letter, size, flo.bit_and(unit - flo.bit_and(offset, unit - 1), unit - 1), is_little
      elseif letter ~= " " then
        is_little = letter == "<"
      end
    end
  end
end

local function pack_field(letter, size, is_little, place, ...)
  if letter == "c" or letter == "s" then
    local text = string_at(place, ...)
    if #text < size then bad_argument(place + 1, "string too short") end
    return letter == "s" and text .. "\0" or size == 0 and text or sub(text, 1, size)
  end
  local number, text = flo.number_at(place, ...), nil
  if letter == "f" or letter == "d" then
    text = flo.pack_float(number, size)
  else
    text = flo.pack_integer(number - number == 0 and modf(number) or 0, min(size, 8))
    text = string.rep("\0", size - 8) .. text
  end
  return is_little and reverse(text) or text
end

local struct = {}

function struct.pack(...)
  local field, parts, offset, place = fields(string_at(1, ...)), {}, 0, 1
  while true do
    local letter, size, padding, is_little = field(offset)
    if not letter then return concat(parts) end
    if letter ~= "x" then place = place + 1 end
    local text = letter == "x" and "\0" or pack_field(letter, size, is_little, place, ...)
    parts[#parts + 1] = string.rep("\0", padding) .. text
    offset = offset + padding + #text
  end
end

local function unpack_number(letter, text)
  if letter == "f" or letter == "d" then return flo.float_of(text) end
  text = sub(text, -8)
  return #text == 0 and 0 or flo.unpack_integer(text, 1, #text, letter == lower(letter))
end

function struct.unpack(...)
  local field, data, values = fields(string_at(1, ...)), string_at(2, ...), {}
  local offset = flo.integer_at(3, 1, ...) - 1
  if offset < 0 then bad_argument(3, "offset must be 1 or greater") end
  while true do
    local letter, size, padding, is_little = field(offset)
    if not letter then break end
    offset = offset + padding
    if letter == "c" and size == 0 then
      size = tonumber(values[#values] or false) or error("format 'c0' needs a previous size")
      values[#values] = nil
    elseif letter == "s" and offset <= #data then
      size = (find(data, "\0", offset + 1, true) or error("unfinished string in data")) - offset
    end
    if size < 0 or offset + size > #data then bad_argument(2, "data string too short") end
    local text = sub(data, offset + 1, offset + size - (letter == "s" and 1 or 0))
    if letter == "c" or letter == "s" then
      values[#values + 1] = text
    elseif letter ~= "x" then
      values[#values + 1] = unpack_number(letter, is_little and reverse(text) or text)
    end
    offset = offset + size
  end
  values[#values + 1] = offset + 1
  return flo.pass(unpack(values))
end

function struct.size(...)
  local field, offset = fields(string_at(1, ...)), 0
  while true do
    local letter, size, padding = field(offset)
    if not letter then return offset end
    if letter == "s" then bad_argument(1, "option 's' has no fixed size") end
    if letter == "c" and size == 0 then bad_argument(1, "option 'c0' has no fixed size") end
    offset = offset + padding + size
  end
end

flo.globals.struct = flo.read_only(struct)
