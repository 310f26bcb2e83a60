-- Lua's own libraries as scripts see them: read-only, and without a C function that works long.

local flo = ...
local error, next, rawget, rawset, select, type = error, next, rawget, rawset, select, type
local getinfo, setmetatable, unpack = debug.getinfo, setmetatable, unpack
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local floor, min = math.floor, math.min
local bad_argument, integer_at, pass = flo.bad_argument, flo.integer_at, flo.pass
local check_time, stop = flo.check_time, flo.stop

local READ_ONLY = "Attempt to modify a readonly table"
local QUICK_ITEMS, MOVED_ITEMS_MAX = 4096, 2 ^ 21
local contents = {} -- by the empty table that stands for them

local function refuse()
  error(READ_ONLY)
end

function flo.read_only(content)
  local face = setmetatable({}, { __index = content, __newindex = refuse, __metatable = false })
  contents[face] = content
  return face
end

local function copy(from, names)
  local to = {}
  for name in string.gmatch(names, "%S+") do to[name] = from[name] end
  return to
end

-- A C function may read a number from each argument, and all may be the same long string.
local function with_many_arguments(native)
  return function(...)
    local count = select("#", ...)
    if count > 4 then
      local values, bytes = { ... }, 0
      for at = 1, count do
        if type(values[at]) == "string" then bytes = bytes + #values[at] end
      end
      if bytes > flo.MEMORY_BYTES_MAX then stop("memory") end
      if bytes > QUICK_ITEMS then check_time() end
    end
    return pass(native(...))
  end
end

local strings = copy(string, "byte len lower reverse sub upper")
for name, search in next, flo.patterns do strings[name] = search end
strings.char = with_many_arguments(string.char)
strings.format = with_many_arguments(string.format)

function strings.rep(...)
  local part, count = flo.string_at(1, ...), floor(flo.number_at(2, ...))
  if #part == 0 or not (count >= 1) then return "" end
  if #part * count > flo.MEMORY_BYTES_MAX then stop("memory") end
  local text = ""
  while true do
    if count % 2 == 1 then text = text .. part end
    count = floor(count / 2)
    if count == 0 then return text end
    part = part .. part
  end
end

local tables = copy(table, "getn")

-- Positions may be far below 1, and a sparse table's length far above its size.
local function check_move(list, ...)
  if type(list) ~= "table" then return end
  local moved = #list - integer_at(2, #list, list, ...)
  if moved > MOVED_ITEMS_MAX then stop("moves") end
  if moved > QUICK_ITEMS then check_time() end
end

function tables.insert(...)
  if contents[(...)] then error(READ_ONLY, 0) end
  if select("#", ...) == 3 then check_move(...) end
  insert(...)
end

function tables.remove(...)
  local _, position = ...
  if position then check_move(...) end
  return pass(remove(...))
end

function tables.concat(...)
  local list, separator, first, last = ...
  if type(list) ~= "table" or (#list <= QUICK_ITEMS and not first and not last) then
    return (concat(...))
  end
  first, last = integer_at(3, 1, ...), integer_at(4, #list, ...)
  local parts = {}
  for at = first, last, QUICK_ITEMS do
    check_time()
    parts[#parts + 1] = concat(list, separator, at, min(last, at + QUICK_ITEMS - 1))
  end
  return (concat(parts, separator))
end

local function is_less(one, other)
  return one < other
end

function tables.sort(...)
  local list, order = ...
  if type(list) ~= "table" or (order ~= nil and type(order) ~= "function") then sort(...) end
  if order and getinfo(order, "S").what == "C" then
    sort(list, function(one, other) return (order(one, other)) end)
  else
    sort(list, order or is_less)
  end
end

function tables.maxn(list)
  local most = 0
  for key in next, list do
    if type(key) == "number" and key > most then most = key end
  end
  return most
end

function tables.foreach(list, visit)
  for key, value in next, list do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function tables.foreachi(list, visit)
  for at = 1, #list do
    local result = visit(at, list[at])
    if result ~= nil then return result end
  end
end

local maths = copy(math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge
  ldexp log log10 mod modf pi pow rad sin sinh sqrt tan tanh]])
maths.max, maths.min = with_many_arguments(math.max), with_many_arguments(math.min)

-- POSIX's lrand48, as in Redis; its 48 bits are kept in two halves. C's generator is shared.
local HALF = 2 ^ 24
local function seed(number)
  number = number % 2 ^ 32
  flo.random_high, flo.random_low = floor(number / 256), number % 256 * 65536 + 0x330E
end

local function draw()
  if not flo.random_high then seed(flo.draw_seed()) end
  local high, low = flo.random_high, flo.random_low
  local product = low * 0xECE66D + 11
  high = (high * 0xECE66D + low * 0x5DE + floor(product / HALF)) % HALF
  low = product % HALF
  flo.random_high, flo.random_low = high, low
  return (high * 128 + floor(low / 2 ^ 17)) % (2 ^ 31 - 1) / (2 ^ 31 - 1)
end

function maths.randomseed(...)
  seed(floor(flo.number_at(1, ...)))
end

function maths.random(...)
  local count, fraction = select("#", ...), draw()
  if count == 0 then return fraction end
  if count > 2 then error("wrong number of arguments") end
  local low, high = count == 2 and integer_at(1, nil, ...) or 1, integer_at(count, nil, ...)
  if low > high then bad_argument(count, "interval is empty") end
  return floor(fraction * (high - low + 1)) + low
end

local globals = copy(_G, [[_VERSION assert error gcinfo getmetatable ipairs next pairs rawequal
  select setmetatable tonumber tostring type]])
globals.pcall, globals.xpcall = flo.pcall, flo.xpcall
globals.string, globals.table = flo.read_only(strings), flo.read_only(tables)
globals.math = flo.read_only(maths)
globals._G = flo.read_only(globals)
flo.globals = globals

function globals.rawset(...)
  if contents[(...)] then error(READ_ONLY, 0) end
  return (rawset(...))
end

function globals.rawget(...)
  local content, _, key = contents[(...)], ...
  if content then return (rawget(content, key)) end
  return (rawget(...))
end

-- C's count of the results can overflow.
function globals.unpack(...)
  local list, first, last = ...
  if (first or last) and type(list) == "table" then
    local count = integer_at(3, #list, ...) - integer_at(2, 1, ...)
    if count > MOVED_ITEMS_MAX then error("too many results to unpack") end
  end
  return pass(unpack(...))
end

function globals.collectgarbage(option)
  return option == "count" and collectgarbage("count") or 0
end

setmetatable(globals, {
  __index = function(_, name)
    if type(name) ~= "string" and type(name) ~= "number" then name = type(name) end
    error("Script attempted to access nonexistent global variable '" .. name .. "'")
  end,
})

local of_strings = getmetatable("")
of_strings.__index = strings
of_strings.__metatable = flo.read_only({ __index = globals.string })
