-- Reads the election's record, and swaps it if asked to.
-- KEYS[1] and ARGV 1 and 2 are the arguments of view. For a swap, ARGV 3 is the old record and 4 the new one.
-- Answers {record, Outside, Shared}.
local record, outside, shared, stopped = view(KEYS[1], ARGV[1], ARGV[2])
if ARGV[4] and record == ARGV[3] then
  record = ARGV[4]
  -- The counter takes over for the stopped outsiders. One that has only stood still finds that it has been replaced.
  for _, worker in ipairs(stopped) do redis.call('HSET', ARGV[1], worker, 'gone') end
  redis.call('HSET', KEYS[1], 'record', record, 'outside', string.format('%.0f', outside))
end
return {record, outside, shared}
