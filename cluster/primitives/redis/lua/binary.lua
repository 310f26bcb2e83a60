-- Numbers as bits and bytes: the library bit, and what cmsgpack and struct share.

local flo = ...
local byte, char, format = string.byte, string.char, string.format
local sub, upper = string.sub, string.upper
local floor, select, number_at = math.floor, select, flo.number_at

-- Big-endian, in two's complement.
function flo.pack_integer(number, size)
  local text = ""
  for _ = 1, size do
    local rest = floor(number / 256)
    text, number = char(number - rest * 256) .. text, rest
  end
  return text
end

function flo.unpack_integer(text, at, size, is_signed)
  local high = byte(text, at)
  if is_signed and high > 127 then high = high - 256 end
  if size == 8 then -- In two halves, so that the sum is rounded once.
    local a, b, c, d, e, f, g = byte(text, at + 1, at + 7)
    return (((high * 256 + a) * 256 + b) * 256 + c) * 2 ^ 32 + (((d * 256 + e) * 256 + f) * 256 + g)
  end
  for place = at + 1, at + size - 1 do high = high * 256 + byte(text, place) end
  return high
end

function flo.pack_float(number, size)
  if number == 0 and 1 / number < 0 then return "\128" .. flo.pack_integer(0, size - 1) end
  return flo.float_bytes(number, size) or flo.stop("memory")
end

local WORD, ROUNDER = 2 ^ 32, 2 ^ 52 + 2 ^ 51

local function word_at(place, ...)
  local number = number_at(place, ...) + ROUNDER
  if number >= 2 ^ 52 and number < 2 ^ 53 then return number % WORD end
  return flo.unpack_integer(flo.pack_float(number, 8), 5, 4)
end

local function signed(word)
  return word >= WORD / 2 and word - WORD or word
end

local function folding(combine)
  return function(...)
    local word = word_at(1, ...)
    for place = select("#", ...), 2, -1 do word = combine(word, word_at(place, ...)) end
    return signed(word)
  end
end

local function shifting(shift)
  return function(...) return signed(shift(word_at(1, ...), 2 ^ (word_at(2, ...) % 32))) end
end

local function rotate_left(word, factor)
  return word * factor % WORD + floor(word * factor / WORD)
end

local bit = {
  band = folding(flo.bit_and),
  bor = folding(flo.bit_or),
  bxor = folding(flo.bit_xor),
  lshift = shifting(function(word, factor) return word * factor % WORD end),
  rshift = shifting(function(word, factor) return floor(word / factor) end),
  arshift = shifting(function(word, factor) return floor(signed(word) / factor) end),
  rol = shifting(rotate_left),
  ror = shifting(function(word, factor) return rotate_left(word, WORD / factor) end),
}

function bit.tobit(...)
  return signed(word_at(1, ...))
end

function bit.bnot(...)
  return signed(WORD - 1 - word_at(1, ...))
end

function bit.bswap(...)
  return flo.unpack_integer(string.reverse(flo.pack_integer(word_at(1, ...), 4)), 1, 4, true)
end

function bit.tohex(...)
  local text = format("%08x", word_at(1, ...))
  local digits = select("#", ...) > 1 and signed(word_at(2, ...)) or 8
  if digits < 0 then text, digits = upper(text), -digits end
  return digits >= 8 and text or sub(text, 9 - digits)
end

flo.globals.bit = flo.read_only(bit)
