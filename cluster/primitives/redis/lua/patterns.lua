-- string.find, match, gmatch and gsub. C runs a search only if its worst case is short, since
-- nothing can interrupt it; matcher.lua runs the others.

local flo = ...
local error, select, tonumber, type, unpack = error, select, tonumber, type, unpack
local find, gmatch, gsub, match = string.find, string.gmatch, string.gsub, string.match
local concat, getmetatable, sub = table.concat, debug.getmetatable, string.sub
local max, min = math.max, math.min
local check_time, integer_at, string_at = flo.check_time, flo.integer_at, flo.string_at

local QUICK_STEPS = 1e5 -- The hook comes soon enough after so many.
local CALL_STEPS = 20 -- of a replacement by a function or table
local HEAD_BYTES = 16
local shapes = {}

function flo.forget_patterns()
  shapes = {}
end

local function shape_of(pattern)
  local shape = shapes[pattern]
  if not shape then
    shape = flo.parse_pattern(pattern)
    shapes[pattern] = shape
  end
  return shape
end

local function suits_c(steps)
  if steps > flo.C_STEPS_MAX then return false end
  if steps > QUICK_STEPS then check_time() end
  return true
end

local function steps_of(shape, text)
  return shape.weight * (#text + 2) ^ shape.power
end

local function texts(...)
  local text, pattern = ...
  if type(text) == "string" and type(pattern) == "string" then return text, pattern end
  return string_at(1, ...), string_at(2, ...)
end

local function start_of(text, ...)
  local start = integer_at(3, 1, ...)
  return max(1, min(start < 0 and #text + start + 1 or start, #text + 1))
end

local function captures(shape, capture, least, start, after)
  local found, count = {}, max(#shape.captures, least)
  for number = 1, count do found[number] = capture(number, start, after) end
  return unpack(found, 1, count)
end

local function find_plain(text, part, at)
  local head = sub(part, 1, HEAD_BYTES)
  while true do
    at = find(text, head, at, true)
    if not at then return nil end
    if sub(text, at, at + #part - 1) == part then return at, at + #part - 1 end
    at = at + 1
  end
end

local pass = flo.pass
local strings = {}
flo.patterns = strings

function strings.find(...)
  local text, pattern = texts(...)
  local special = not select(4, ...) and find(pattern, "[%^$*+?.(%[%%%-%z]")
  if not special or sub(pattern, special, special) == "\0" then
    if suits_c(#text * (1 + #pattern / HEAD_BYTES)) then return pass(find(...)) end
    return find_plain(text, pattern, start_of(text, ...))
  end
  local shape = shape_of(pattern)
  if suits_c(steps_of(shape, text)) then return pass(find(...)) end
  local search, capture = flo.matcher(shape, text)
  local start, after = search(start_of(text, ...))
  if not after then return nil end
  return start, after - 1, captures(shape, capture, 0, start, after)
end

function strings.match(...)
  local text, pattern = texts(...)
  local shape = shape_of(pattern)
  if suits_c(steps_of(shape, text)) then return pass(match(...)) end
  local search, capture = flo.matcher(shape, text)
  local start, after = search(start_of(text, ...))
  if not after then return nil end
  return pass(captures(shape, capture, 1, start, after))
end

function strings.gmatch(...)
  local text, pattern = texts(...)
  local shape = shape_of(sub(pattern, 1, 1) == "^" and "%" .. pattern or pattern)
  local steps = steps_of(shape, text)
  if suits_c(steps) then
    local following = gmatch(text, pattern)
    if steps <= QUICK_STEPS then return following end
    return function()
      check_time()
      return following()
    end
  end
  local at, search, capture = 1, flo.matcher(shape, text)
  return function()
    local start, after = search(at)
    if not after then return end
    at = max(after, start + 1)
    return pass(captures(shape, capture, 1, start, after))
  end
end
strings.gfind = strings.gmatch

local function expand(template, capture, whole, start, after)
  return (gsub(template, "%%(.?)", function(sign)
    if sign == "0" then return whole end
    if find(sign, "^%d") then return capture(tonumber(sign), start, after) end
    return sign == "" and "\0" or sign
  end))
end

local function replace(shape, text, new, most)
  local search, capture = flo.matcher(shape, text)
  local kind, parts, count, copied, at = type(new), {}, 0, 1, 1
  local is_literal = kind == "string" and not find(new, "%", 1, true)
  while count < most and (count == 0 or not shape.is_anchored) do
    local start, after = search(at)
    if not after then break end
    local whole, value = sub(text, start, after - 1), new
    if kind == "function" then
      value = new(captures(shape, capture, 1, start, after))
    elseif kind == "table" then
      value = new[capture(1, start, after)]
    elseif not is_literal then
      value = expand(new, capture, whole, start, after)
    end
    if value and type(value) ~= "string" and type(value) ~= "number" then
      error("invalid replacement value (a " .. type(value) .. ")")
    end
    count = count + 1
    parts[count] = sub(text, copied, start - 1) .. (value or whole)
    copied, at = after, max(after, start + 1)
  end
  parts[count + 1] = sub(text, copied)
  return concat(parts), count
end

function strings.gsub(...)
  local text, pattern = texts(...)
  local _, _, new = ...
  local shape, kind, each = shape_of(pattern), type(new), CALL_STEPS
  if kind == "string" or kind == "number" then
    new = new .. ""
    each = #new
  elseif kind ~= "function" and kind ~= "table" then
    return pass(gsub(...))
  elseif kind == "table" and getmetatable(new) then
    each = 1 / 0 -- Its __index may be a slow C function.
  end
  if suits_c(steps_of(shape, text) + each * (#text + 1)) then return pass(gsub(...)) end
  return pass(replace(shape, text, new, integer_at(4, #text + 1, ...)))
end
