-- One phase of a branch: the user's script, which precedes this text as the function `work`, and the branch's record.
--
-- KEYS: the record, then the user's keys.
-- ARGV: the status that the record must have, its next one, its time to live in ms or 0, then the user's arguments.
-- Returns {outcome, detail}.

local READS = ' ' ..
  'GET MGET GETRANGE STRLEN GETBIT BITCOUNT BITPOS EXISTS TYPE TTL PTTL TIME HGET HMGET HGETALL HEXISTS HKEYS ' ..
  'HVALS HLEN HSTRLEN HSCAN HRANDFIELD SISMEMBER SMISMEMBER SMEMBERS SCARD SSCAN SRANDMEMBER SINTER SUNION SDIFF ' ..
  'ZSCORE ZMSCORE ZCARD ZCOUNT ZRANK ZREVRANK ZRANGE ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZSCAN LLEN LINDEX ' ..
  'LRANGE LPOS XLEN XRANGE XREVRANGE '

---@param list string
---@param command string
---@return boolean
local function among(list, command)
  return string.find(list, ' ' .. command .. ' ', 1, true) ~= nil
end

-- RESTORE is in the ACL category @dangerous, and some hosted servers lack it.
---@param key string an existing key
---@return boolean
local function mayRestore(key)
  if not redis.acl_check_cmd then -- before Redis 7
    return string.find(redis.pcall('RESTORE', key, 0, '').err, 'BUSYKEY') ~= nil
  end
  local known, allowed = pcall(function()
    return redis.acl_check_cmd('DUMP', key) and redis.acl_check_cmd('RESTORE', key, '0', '')
  end)
  return known and allowed
end

-- The commands that return the elements which they remove, and those that put them back.
local POPS = {LPOP = 'LPUSH', RPOP = 'RPUSH', SPOP = 'SADD', ZPOPMIN = 'ZADD', ZPOPMAX = 'ZADD'}

-- Notes one `command` for each element of a reply. Notes run in reverse order.
---@param note fun(...: string|number)
---@param command string
---@param key string
---@param reply string[]|string|false
local function putBack(note, command, key, reply)
  local all = type(reply) == 'table' and reply or {reply or nil}
  if command == 'HSET' then
    for i = 1, #all, 2 do note(command, key, all[i], all[i + 1]) end
  elseif command == 'ZADD' then
    for i = 1, #all, 2 do note(command, key, all[i + 1], all[i]) end
  else
    for i = 1, #all do note(command, key, all[i]) end
  end
end

-- Notes the commands that restore a whole key. Only RESTORE can do that for streams and the types of modules.
---@param note fun(...: string|number)
---@param kind string
---@param key string
local function copy(note, kind, key)
  if not among(' list set zset hash ', kind) or mayRestore(key) then
    note('RESTORE', key, 0, redis.call('DUMP', key), 'REPLACE')
    return
  elseif kind == 'list' then
    putBack(note, 'LPUSH', key, redis.call('LRANGE', key, 0, -1))
  elseif kind == 'set' then
    putBack(note, 'SADD', key, redis.call('SMEMBERS', key))
  elseif kind == 'zset' then
    putBack(note, 'ZADD', key, redis.call('ZRANGE', key, 0, -1, 'WITHSCORES'))
  else
    putBack(note, 'HSET', key, redis.call('HGETALL', key))
  end
  note('DEL', key)
end

-- Notes the commands that restore what `command` may change of an existing key. Those on single elements take every
-- argument for an element: restoring one too many does no harm. If only the reply tells what has changed, it returns a
-- function that takes the reply.
---@param note fun(...: string|number)
---@param kind string
---@param key string
---@param command string
---@param args (string|number)[]
---@return fun(reply: any)?
local function save(note, kind, key, command, args)
  if kind == 'string' then
    note('SET', key, redis.call('GET', key))
  elseif kind == 'hash' and among(' HSET HMSET HSETNX HDEL HINCRBY HINCRBYFLOAT ', command) then
    for i = 2, #args do
      local value = redis.call('HGET', key, args[i])
      if value then note('HSET', key, args[i], value) else note('HDEL', key, args[i]) end
    end
  elseif kind == 'set' and among(' SADD SREM ', command) then
    for i = 2, #args do
      note(redis.call('SISMEMBER', key, args[i]) == 1 and 'SADD' or 'SREM', key, args[i])
    end
  elseif kind == 'zset' and among(' ZADD ZINCRBY ZREM ', command) then
    for i = 2, #args do
      local score = redis.call('ZSCORE', key, args[i])
      if score then note('ZADD', key, score, args[i]) else note('ZREM', key, args[i]) end
    end
  elseif kind == 'list' and command == 'LPUSH' then
    note('LTRIM', key, -redis.call('LLEN', key), -1)
  elseif kind == 'list' and command == 'RPUSH' then
    note('LTRIM', key, 0, redis.call('LLEN', key) - 1)
  elseif POPS[command] then
    return function(reply) putBack(note, POPS[command], key, reply) end
  elseif kind == 'stream' and command == 'XADD' and not mayRestore(key) then
    local length, dump = redis.call('XLEN', key), redis.call('DUMP', key)
    return function(id)
      -- XDEL neither brings trimmed entries back, nor frees an id that the script has chosen.
      local deletable = redis.call('XLEN', key) > length and among(table.concat(args, ' '), '*')
      if deletable then note('XDEL', key, id) else note('RESTORE', key, 0, dump, 'REPLACE') end
    end
  elseif not among(' EXPIRE PEXPIRE ', command) or (tonumber(args[2]) or 0) <= 0 then
    copy(note, kind, key)
  end
end

-- Redis keeps the writes of a script that fails. This returns a stand-in for the table `redis` that notes how to take
-- each write back, and a function that does so.
---@param keys string[]
---@return table, fun()
local function journal(keys)
  local declared, undo = {}, {}
  for _, key in ipairs(keys) do declared[key] = true end
  ---@param ... string|number
  local function note(...) undo[#undo + 1] = {...} end

  ---@param command string
  ---@param args (string|number)[]
  ---@return fun(reply: any)?
  local function before(command, args)
    if among(READS, command) then return end
    if not declared[args[1]] then
      error(command .. ' could not be undone: its first argument must be one of KEYS', 0)
    end
    local after
    for i, key in ipairs(args) do
      if declared[key] then
        local kind, ttl = redis.call('TYPE', key).ok, redis.call('PTTL', key)
        if kind == 'none' then
          note('DEL', key)
        else
          if ttl < 0 then note('PERSIST', key) else note('PEXPIRE', key, ttl) end
          after = save(note, kind, tostring(key), i == 1 and command or '', args) or after
        end
      end
    end
    return after
  end

  ---@type table<string, any>
  local guarded = setmetatable({setresp = false}, {__index = redis}) -- save() reads RESP2
  for _, name in ipairs({'call', 'pcall'}) do
    guarded[name] = function(command, ...)
      local noted = #undo
      local after = before(string.upper(command), {...})
      local reply = redis.pcall(command, ...)
      if type(reply) == 'table' and reply.err then
        -- It has changed nothing, and what refused it, such as a lack of memory, may refuse its undo too.
        for i = #undo, noted + 1, -1 do undo[i] = nil end
        if name == 'call' then error(command .. ': ' .. reply.err, 2) end
      elseif after then
        after(reply)
      end
      return reply
    end
  end
  return guarded, function()
    for i = #undo, 1, -1 do redis.call(unpack(undo[i])) end
  end
end

local record, from, to, ttl = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
local status = redis.call('GET', record) or 'absent'
if status ~= from then return {'found', status} end

local keys, args = {}, {}
for i = 2, #KEYS do keys[i - 1] = KEYS[i] end
for i = 4, #ARGV do args[i - 3] = ARGV[i] end
local guarded, undo = journal(keys)
local ran, failure = pcall(function()
  local result = work(guarded, keys, args)
  if type(result) == 'table' and result.err then return result end
  if ttl == '0' then redis.call('SET', record, to) else redis.call('SET', record, to, 'PX', ttl) end
end)
if ran and not failure then return {'done', ''} end

local reason = tostring(type(failure) == 'table' and failure.err or failure)
local undone, why = pcall(undo)
if not undone then -- a retry would apply the first writes twice
  status = 'half ' .. to .. ': ' .. reason .. '; not undone: ' .. tostring(type(why) == 'table' and why.err or why)
  redis.call('SET', record, status)
  return {'found', status}
end
return {ran and 'refused' or 'failed', reason}
