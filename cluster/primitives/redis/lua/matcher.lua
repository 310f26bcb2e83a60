-- Lua's patterns, matched in Lua, where the hook can end the search. C only scans for single items.

local flo = ...
local error, tonumber = error, tonumber
local find, sub = string.find, string.sub
local check_time, stop = flo.check_time, flo.stop

local CAPTURES_MAX = 32
local QUICK_STEPS, SCAN_STEPS_MAX = 1e5, 3e7
local REPEATS = { ["*"] = true, ["+"] = true, ["-"] = true, ["?"] = true }

-- The class that begins at `at`, as a pattern of its own, and the position after it.
local function class_at(pattern, at)
  local first = sub(pattern, at, at)
  if first == "%" then
    if at == #pattern then return nil, "malformed pattern (ends with '%')" end
    return sub(pattern, at, at + 1), at + 2
  elseif first ~= "[" then
    return find(first, "^[%w.]") and first or "%" .. first, at + 1
  end
  local last = sub(pattern, at + 1, at + 1) == "^" and at + 2 or at + 1
  repeat
    if last > #pattern then return nil, "malformed pattern (missing ']')" end
    last = last + (sub(pattern, last, last) == "%" and 2 or 1)
  until sub(pattern, last, last) == "]"
  return sub(pattern, at, last), last + 1
end

local function bad(problem)
  return { kind = "bad", problem = problem }
end

local function capture_at(shape, pattern, at)
  local open = shape.open
  if sub(pattern, at, at) == ")" then
    local number = open[#open]
    if not number then return bad("invalid pattern capture") end
    open[#open], shape.captures[number] = nil, "text"
    return { kind = "close", number = number }, at + 1
  end
  local number, is_position = #shape.captures + 1, sub(pattern, at + 1, at + 1) == ")"
  if number > CAPTURES_MAX then return bad("too many captures") end
  shape.captures[number] = is_position and "position" or "unfinished"
  if not is_position then open[#open + 1] = number end
  return { kind = "open", number = number }, at + (is_position and 2 or 1)
end

local function item_at(shape, pattern, at)
  local first, two = sub(pattern, at, at), sub(pattern, at, at + 1)
  if first == "(" or first == ")" then return capture_at(shape, pattern, at) end
  if two == "$" then return { kind = "once", once = "^$", is_end = true }, at + 1 end
  if two == "%b" then
    if at + 3 > #pattern then return bad("unbalanced pattern") end
    return { kind = "once", once = "^" .. sub(pattern, at, at + 3), is_long = true }, at + 4
  elseif two == "%f" then
    if sub(pattern, at + 2, at + 2) ~= "[" then return bad("missing '[' after '%f' in pattern") end
    local class, after = class_at(pattern, at + 2)
    if not class then return bad(after) end
    return { kind = "once", once = "^%f" .. class }, after
  elseif find(two, "^%%%d") then
    local number = tonumber(sub(two, 2))
    if (shape.captures[number] or "unfinished") == "unfinished" then
      return bad("invalid capture index")
    end
    return { kind = "again", number = number, is_long = true }, at + 2
  end
  local class, after = class_at(pattern, at)
  if not class then return bad(after) end
  local kind = sub(pattern, after, after)
  local item = { kind = "once", class = class, once = "^" .. class }
  if not REPEATS[kind] then return item, after end
  item.kind, item.run, item.is_long = kind, item.once .. "*", kind ~= "?"
  return item, after + 1
end

-- Notes where each item can go on, and bounds C's steps by `weight * (length + 2) ^ power`.
local function weigh(shape)
  local power, may_fail, count = shape.is_anchored and 0 or 1, false, 0
  local seek, is_at_end
  for number = #shape, 1, -1 do
    local item = shape[number]
    local kind = item.kind
    if kind ~= "open" and kind ~= "close" then
      item.seek = seek
      -- Nothing returns to a repetition after which the pattern cannot fail.
      if item.is_long and (may_fail or not item.run) then power = power + 1 end
      if kind == "?" and may_fail then shape.weight = 2 * shape.weight end
      local is_needed = kind == "+" or not item.run
      seek = (is_needed or is_at_end) and item.class or nil
      may_fail, is_at_end = may_fail or is_needed, item.is_end
      count = count + (item.run and 1 or 0)
      if #(item.once or "") > shape.widest then shape.widest = #item.once end
    end
  end
  shape.seek, shape.power = seek, power > 1 and power or 1
  if count > 100 then shape.weight = 1 / 0 end -- C recurses for each, without a limit.
end

function flo.parse_pattern(pattern)
  pattern = sub(pattern, 1, (find(pattern, "\0", 1, true) or 0) - 1)
  local shape = { captures = {}, open = {}, weight = #pattern + 1, widest = 1 }
  shape.is_anchored = sub(pattern, 1, 1) == "^"
  local at = shape.is_anchored and 2 or 1
  while at and at <= #pattern do
    local number = #shape + 1
    shape[number], at = item_at(shape, pattern, at)
  end
  weigh(shape)
  return shape
end

-- Returns two functions: `search(at)` gives the start of the next match and the position after it;
-- `capture(number, start, after)` gives one of its captures.
function flo.matcher(shape, text)
  if shape.widest * #text > SCAN_STEPS_MAX then stop("pattern") end
  local starts, ends, far = {}, {}, QUICK_STEPS / shape.widest

  -- The next position of a class, or that after the text.
  local function skip(class, at)
    local found = find(text, class, at) or #text + 1
    if found - at > far then check_time() end
    return found
  end

  local function match(number, at)
    local item = shape[number]
    while item do
      local kind = item.kind
      number = number + 1
      if kind == "once" then
        local _, last = find(text, item.once, at)
        if not last then return nil end
        at = last + 1
      elseif kind == "open" then
        starts[item.number] = at
      elseif kind == "close" then
        ends[item.number] = at - 1
      elseif kind == "*" or kind == "+" then
        local _, last = find(text, item.run, at)
        if last - at > far then check_time() end
        for after = last + 1, kind == "+" and at + 1 or at, -1 do
          local found = match(number, after)
          if found then return found end
        end
        return nil
      elseif kind == "-" then
        local seek = item.class == "." and item.seek
        while true do
          if seek then at = skip(seek, at) end
          local found = match(number, at)
          if found or not find(text, item.once, at) then return found end
          at = at + 1
        end
      elseif kind == "?" then
        local found = find(text, item.once, at) and match(number, at + 1)
        if found then return found end
      elseif kind == "again" then
        local last = ends[item.number]
        local earlier = last and sub(text, starts[item.number], last)
        if not last or sub(text, at, at + #earlier - 1) ~= earlier then return nil end
        at = at + #earlier
      else
        error(item.problem)
      end
      item = shape[number]
    end
    return at
  end

  local function search(at)
    if shape.is_anchored then return at, match(1, at) end
    while at <= #text + 1 do
      if shape.seek then at = skip(shape.seek, at) end
      local after = match(1, at)
      if after then return at, after end
      at = at + 1
    end
  end

  local function capture(number, start, after)
    local kind = shape.captures[number]
    if kind == "text" then return sub(text, starts[number], ends[number]) end
    if kind == "position" then return starts[number] end
    if kind then error("unfinished capture") end
    if number > 1 then error("invalid capture index") end
    return sub(text, start, after - 1)
  end

  return search, capture
end
