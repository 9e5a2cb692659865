-- Takes, keeps or gives back a worker id, by Redis's own clock.
-- KEYS[1] key of the lease; ARGV 1 take, keep, leave, or part: leave unless nobody else is
-- there, 2 key of the holders, 3 worker, 4 token, 5 address, 6 milliseconds, 7 key of the
-- ids, 8 the latest sequence used, 9 key of the ends, 10 '1' where Redis evicts what has a
-- time to live: then a lease has none, and nodes.lua ends it at the moment in 9, 11 key of the election.
-- Answers 0 when another has it, 1 when it is this node's, 2 when it was gone and is
-- this node's again, 3 when it stays as nobody else is there. A lease that ended may be taken up as long as nobody has had the
-- worker id since; who gives it back leaves "left" as its holder, and a holder that is
-- missing was lost by Redis.
local function left(token) return string.find(token, '%.elects$') and 'gone' or 'left' end -- see view.lua
local holder = redis.call('GET', KEYS[1])
local last = redis.call('HGET', ARGV[2], ARGV[3])
local mine = not last or string.sub(last, 1, #ARGV[4] + 1) == ARGV[4] .. ' '
if ARGV[1] == 'part' then
  local holders, leases, others = redis.call('HGETALL', ARGV[2]), string.sub(KEYS[1], 1, -1 - #ARGV[3]), false
  for i = 1, #holders, 2 do
    local token = string.match(holders[i + 1], '^(%S+) ')
    others = others or token and token ~= ARGV[4] and redis.call('GET', leases .. holders[i]) == token
  end
  if not others then return 3 end
end
if ARGV[1] == 'leave' or ARGV[1] == 'part' then
  if holder == ARGV[4] then
    redis.call('DEL', KEYS[1])
    redis.call('HDEL', ARGV[9], ARGV[3])
  end
  if mine then redis.call('HSET', ARGV[2], ARGV[3], left(ARGV[4])) end
  return 1
end
if holder and holder ~= ARGV[4] then return 0 end
if ARGV[1] == 'keep' and not mine then return 0 end
if ARGV[1] == 'take' and ARGV[5] ~= '' then
  -- A process with this address that only stood still finds out that it has been replaced.
  local holders, leases = redis.call('HGETALL', ARGV[2]), string.sub(KEYS[1], 1, -1 - #ARGV[3])
  for i = 1, #holders, 2 do
    local token, address = string.match(holders[i + 1], '^(%S+) (.*)$')
    if address == ARGV[5] and redis.call('GET', leases .. holders[i]) ~= token then
      redis.call('HSET', ARGV[2], holders[i], left(token))
    end
  end
end
if ARGV[1] == 'take' and left(ARGV[4]) == 'gone' and last and last ~= 'gone' and left(string.match(last, '^%S*')) == 'left' then
  -- The entry that is replaced here shows that an outsider has been there.
  redis.call('HINCRBY', ARGV[11], 'outside', 1)
end
local now = ARGV[10] == '1' and clock()
if now then
  redis.call('HSET', ARGV[9], ARGV[3], string.format('%.0f', now + ARGV[6]))
  redis.call('SET', KEYS[1], ARGV[4])
else
  redis.call('HDEL', ARGV[9], ARGV[3])
  redis.call('SET', KEYS[1], ARGV[4], 'PX', ARGV[6])
end
redis.call('HSET', ARGV[2], ARGV[3], ARGV[4] .. ' ' .. ARGV[5])
if ARGV[8] ~= '' then redis.call('ZADD', ARGV[7], 'GT', ARGV[8], ARGV[3]) end
if ARGV[1] == 'keep' and not holder then return 2 end
return 1
