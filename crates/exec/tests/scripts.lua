-- Scripts with a blank line between two of them; what begins with dashes is a remark.

return redis.call('get', KEYS[1])

-- Locks of redis-py, redlock, redsync and others.

return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])

return redis.call('set', KEYS[1], 'you', 'NX', 'PX', ARGV[2])

local token = redis.call('get', KEYS[1])
if not token or token ~= ARGV[1] then
    return 0
end
local expiration = redis.call('pttl', KEYS[1])
if not expiration then
    expiration = 0
end
if expiration < 0 then
    return 0
end
redis.call('pexpire', KEYS[1], 90000)
return 1

if redis.call('get', KEYS[1]) == ARGV[1] then
    return redis.call('del', KEYS[1])
else
    return 0
end

if redis.call('get', KEYS[1]) == ARGV[1] then
    return redis.call('del', KEYS[1])
else
    return 0
end

-- Limiters.

local current = redis.call('incrby', KEYS[1], 3)
if tonumber(current) == 3 then
    redis.call('expire', KEYS[1], 60)
end
return current

local total = redis.call('INCR', KEYS[1])
local left = redis.call('PTTL', KEYS[1])
if left <= 0 then
    redis.call('PEXPIRE', KEYS[1], ARGV[2])
    left = tonumber(ARGV[2])
end
return { total, left > 0 and left <= 60000 }

redis.call('set', KEYS[1], 0, 'EX', 100, 'NX')
local consumed = redis.call('incrby', KEYS[1], 2)
return { consumed, redis.call('ttl', KEYS[1]) }

-- Values of all kinds.

return 1

return { 1, 2.9, -2.9, 'a', { true, false, 'b' }, nil, 3 }

return nil

return false

return {}

return 1e300

return 0/0

return function() end

return { ok = 'fine' }

return { err = 'MY own' }

return redis.status_reply('OK')

return redis.error_reply('MY own')

return redis.error_reply('-MY own')

return redis.error_reply('own')

return redis.error_reply(1)

return redis.call('ping')

return { redis.call('ping').ok, redis.call('ping', 'x'), redis.call('echo', 'y') }

return { type(redis.call('set', KEYS[1], 'v')), redis.call('set', KEYS[1], 'v').ok }

return redis.call('del', KEYS[1]) + redis.call('del', KEYS[1])

return { redis.call('get', KEYS[1]) == false, redis.call('type', KEYS[1]).ok }

redis.setresp(3) return redis.call('get', KEYS[1]) == nil

redis.setresp(4)

return { redis.call('exists', KEYS[1], KEYS[1]), redis.call('mget', KEYS[1])[1] }

redis.call('set', KEYS[1], 0.1) return redis.call('get', KEYS[1])

redis.call('set', KEYS[1], 123456789012345678) return redis.call('get', KEYS[1])

redis.call('set', KEYS[1], -3) return redis.call('get', KEYS[1])

-- Mistakes.

return =

error('no')

error('no', 0)

error({ err = 'MY own' })

error(nil)

local a
return a.b

return own

own = 1

return redis.call()

return redis.call({})

return redis.call('nothing')

return redis.call('get')

return redis.call('multi')

return redis.call('eval', 'return 1', 0)

redis.call('set', KEYS[1], 'x')

return redis.call('incr', KEYS[1])

return redis.pcall('incr', KEYS[1])

return redis.pcall('incr', KEYS[1]).err

return { pcall(redis.call, 'incr', KEYS[1]) }

local is_done, why = pcall(redis.call, 'incr', KEYS[1])
return { is_done, type(why), why }

local is_done, why = pcall(error, { err = 'own' })
return { is_done, type(why), why }

local is_done, why = pcall(function() error('no') end)
return { is_done, why }

return { xpcall(function() error('no', 0) end, function(why) return why .. '!' end) }

return { pcall(function(...) return select('#', ...), ... end, 1, 2) }

return redis.sha1hex()

return redis.log('x')

-- Text.

return { ('hello'):find('l'), ('hello'):find('l', -1), ('hello'):find('xyz') }

return { ('a.b'):find('.', 1, true) }

return { ('key=value'):match('(%w+)=(%w+)') }

return { ('hello'):find('()ll()') }

local found = {}
for word, place in ('one two  three'):gmatch('(%a+)()') do
    found[#found + 1] = word .. place
end
return found

return { ('hello world'):gsub('o', '0') }

return { ('hello world'):gsub('(%w+)', '<%1>', 1) }

return { ('hello'):gsub('', '-') }

return { ('abc'):gsub('%w', { a = 1, b = false }) }

return { ('abc'):gsub('%w', function(letter) return letter:upper() end) }

return { ('abc'):gsub('b', function() return {} end) }

return { ('abc'):gsub('^a', '%%') }

return ('abc'):gsub('(b)', '%2')

return ('x'):rep(3) .. ('x'):rep(0) .. ('x'):rep(-1)

return ('x'):find('[')

return ('x'):find('%')

return string.format('%d %s %5.2f %q', 3, 'a', 1.234, 'b"c')

return { ('abc'):byte(1, -1) }

return { ('abc'):sub(2), ('abc'):upper(), ('abc'):reverse(), #'abc' }

return tostring(1e15) .. ' ' .. tostring(0.1) .. ' ' .. tostring(nil) .. ' ' .. 10 / 2

-- Tables and numbers.

local t = { 3, 1, 2 }
table.sort(t)
table.insert(t, 4)
table.remove(t, 1)
return { table.concat(t, ','), #t, table.getn(t), unpack(t) }

local t = { 3, 1, 2 }
table.sort(t, function(a, b) return a > b end)
return t

math.randomseed(0) return { tostring(math.random()), math.random(100), math.random(5, 10) }

math.randomseed(7) return { tostring(math.random()), math.random(1000000) }

return math.random(0)

return { math.floor(2.5), math.max(1, 3), math.huge > 1, tostring(math.pi) }

return tonumber('0x10') + tonumber('12', 8) + tonumber(' 5 ')

return tonumber('x') == nil

return { type(_G), _G.KEYS[1], _VERSION, #KEYS, #ARGV }

return { bit.tohex(255, 4), bit.tohex(-1, -8), bit.band(7, 3), bit.bor(1, 2, 4), bit.bxor(5, 1) }

return { bit.bnot(0), bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-8, 1), bit.lshift(1, 33) }

return { bit.tobit(4294967295), bit.bswap(1), bit.rol(1, 33), bit.ror(1, 1), bit.tohex(10) }

return cjson.encode({ 1, 2.5, 'a/b"\1\n', true, cjson.null, {}, { a = 0.1 } })

return cjson.encode({ [1] = 1, [3] = 2 })

return cjson.encode({ [1000] = 1 })

return cjson.encode(0/0)

return cjson.encode(error)

local t = cjson.decode('{"a": [1, 2.5, true, null, "\\u00e9"], "b": {"c": -1e3}}')
return { t.a[1], tostring(t.a[2]), t.a[3], t.a[4] == cjson.null, t.a[5], t.b.c }

return type(cjson.null) .. type(cjson.decode('null'))

return redis.sha1hex('') .. redis.sha1hex('abc')

return { redis.LOG_DEBUG, redis.LOG_WARNING, redis.REPL_ALL, redis.replicate_commands() }

#!lua
return 1

#!lua flags=no-writes
return redis.call('set', KEYS[1], 1)

#!lua flags=own
return 1

-- The library struct.

return struct.pack('bBhHlLTiI', -1, 255, -2, 65535, -3, 4, 5, -6, 7)

return struct.pack('>bBhHlLTiIi3I5', -1, 255, -2, 65535, -3, 4, 5, -6, 7, -8, 9)

return struct.pack('fd>fd', 1.5, -0.1, 1.5, -0.1)

return struct.pack('c3sc0 x s', 'abcd', 'ef', 'gh', 12)

return struct.pack('!bi!4bd!2bd!bd', 1, 2, 3, 4, 5, 6, 7, 8)

return struct.pack('I16', 2^40) .. struct.pack('>i12', -3)

return struct.pack('c5', 'abc')

return struct.pack('bi', 1)

return struct.pack('s', {})

return struct.pack('i33', 1)

return struct.pack('!3b', 1)

return struct.pack('y', 1)

return struct.pack('b?', 1)

return struct.pack('i99999999999', 1)

return struct.pack('B', '12') .. struct.pack('') .. struct.pack('b\0y', 1)

return { struct.unpack('<bBhHi', '\255\255\1\2\3\4\255\255\255\255') }

return { struct.unpack('>bBhHiI3i3', '\255\255\1\2\3\4\255\255\255\254\1\2\3\255\255\0') }

local a, b, c = struct.unpack('fd', struct.pack('fd', 1.25, 1e300))
return { tostring(a), tostring(b), c }

return { struct.unpack('Bc0s', '\3abcdef\0g') }

return { struct.unpack('c2xc', 'abxd') }

return { struct.unpack('i', 'abcdefgh', 3) }

return { struct.unpack('b', 'ab', 0) }

return { struct.unpack('b', 'ab', 3) }

return { struct.unpack('b', 'ab', -1) }

return { struct.unpack('i', 'ab') }

return { struct.unpack('s', 'ab') }

return { struct.unpack('c0', 'ab') }

return { struct.unpack('Bc0', '\9ab') }

return { struct.unpack('!4bi', '\1\0\0\0\2\0\0\0') }

return { struct.unpack('', 'ab') }

local values = { struct.unpack('lLT', string.rep('\255', 24)) }
return { tostring(values[1]), tostring(values[2]), tostring(values[3]), values[4] }

return { struct.size('bhilTfdxc7'), struct.size('!bi!4bd'), struct.size('i3i0'), struct.size('z') }

return struct.size('s')

return struct.size('c0')

return struct.size('b?')
