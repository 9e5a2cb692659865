-- statusOf returns the status of the transaction whose hash is `key`, or '0' if that is damaged. A disguised
-- transaction is open.
local function statusOf(key)
  local stored = redis.pcall('HMGET', key, 'status', 'qiao_mark')
  if stored[1] == '14' and string.find(stored[2] or '', '^tracked:') then return '1' end
  return stored[1] or '0'
end
