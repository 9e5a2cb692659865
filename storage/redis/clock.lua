-- Redis's time in milliseconds, or nil if this user may not call TIME.
local function clock()
  local now = redis.pcall('TIME')
  return now[1] and math.floor(now[1] * 1000 + now[2] / 1000)
end
