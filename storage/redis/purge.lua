-- Deletes tombstones that have expired by the node's clock and by Redis's own, a bounded number: a node whose clock is
-- fast must not take what others left.
-- KEYS[1] the tombstones; ARGV 1 the score below which one has expired by the node's clock, 2 how many, 3 the factor from
-- milliseconds to scores.
-- Answers how many went.
local expired = math.min(tonumber(ARGV[1]), (clock() or math.huge) * ARGV[3])
local gone = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', string.format('(%.0f', expired), 'LIMIT', 0, ARGV[2])
if #gone > 0 then redis.call('ZREM', KEYS[1], unpack(gone)) end
return #gone
