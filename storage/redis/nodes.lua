-- The nodes whose lease lasts. KEYS[1] key of the holders; ARGV 1 what the key of a
-- lease begins with, 2 key of the ends of those leases that have no time to live, 3 the node's time.
-- Answers {how many did not leave and have none, worker, address, ...}.
local holders = redis.call('HGETALL', KEYS[1])
local live = {0}
local ends, now = redis.call('HGETALL', ARGV[2]), clock() or tonumber(ARGV[3])
for i = 1, #ends, 2 do
  if tonumber(ends[i + 1]) < now then
    redis.call('DEL', ARGV[1] .. ends[i])
    redis.call('HDEL', ARGV[2], ends[i])
  end
end
for i = 1, #holders, 2 do
  local token, address = string.match(holders[i + 1], '^(%S+) (.*)$')
  if token and redis.call('GET', ARGV[1] .. holders[i]) == token then
    live[#live + 1] = holders[i]
    live[#live + 1] = address
  elseif token then
    live[1] = live[1] + 1
  end
end
return live
