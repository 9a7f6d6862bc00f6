-- Decides what scripts see. Each script gets tables of its own, so that nothing it
-- changes is there for the next one; functions are shared, and cannot be changed.
local globals, libraries, host = ...

local raw_pcall, raw_xpcall = globals.pcall, globals.xpcall
local error, type, tostring, select = globals.error, globals.type, globals.tostring, globals.select
local rawget, rawset, setfenv = globals.rawget, globals.rawset, globals.setfenv
local setmetatable = globals.setmetatable

-- An iterator keeps its state in Lua. A closure in Rust would hold a slot of mlua's reference stack
-- until it is collected, and memory that no limit counts.
local check_gmatch, next_match = host.check_gmatch, host.next_match
function libraries.string.gmatch(text, pattern)
    text, pattern = check_gmatch(text, pattern)
    local from = 0
    local function advance(offset, ...)
        from = offset
        return ...
    end
    return function()
        return advance(next_match(text, pattern, from))
    end
end

libraries.string.gfind = libraries.string.gmatch

local builtins = { _VERSION = globals._VERSION }
for name in ([[assert error getmetatable ipairs next rawequal rawget rawset select
        setmetatable tonumber tostring type]]):gmatch('%a+') do
    builtins[name] = globals[name]
end

-- The arguments and results of a function in C together, as in Redis.
local RESULTS_MAX = 8000

-- Lua's own counts the results in an int, and writes past its stack if that overflows.
local tonumber, raw_unpack = globals.tonumber, globals.unpack
function builtins.unpack(list, ...)
    local first, last = ...
    if type(list) ~= 'table' then
        error("bad argument #1 to 'unpack' (table expected, got " .. type(list) .. ')', 2)
    end
    local from = first == nil and 1 or tonumber(first)
    local to = last == nil and #list or tonumber(last)
    if from and to then
        if to < from then
            return
        elseif not (to - from + 1 + select('#', ...) < RESULTS_MAX) then
            error('too many results to unpack', 2)
        end
    end
    return raw_unpack(list, ...)
end

-- A script must not catch the error that stops it.
local function caught(problem)
    problem = host.caught(problem)
    if host.is_stopped() then
        error('stopped', 0)
    end
    return problem
end

local function settle(is_done, ...)
    if is_done then
        return true, ...
    end
    local problem = caught((...))
    if type(problem) == 'table' and type(rawget(problem, 'err')) == 'string' then
        problem = problem.err
    end
    return false, problem
end

function builtins.pcall(call, ...)
    return settle(raw_pcall(call, ...))
end

local function handled(is_done, ...)
    if is_done then
        return true, ...
    end
    return false, caught((...))
end

function builtins.xpcall(call, handler)
    return handled(raw_xpcall(call, function(problem)
        problem = host.caught(problem)
        if host.is_stopped() then
            return problem
        end
        return handler(problem)
    end))
end

function builtins.collectgarbage()
    return 0
end

builtins.gcinfo = builtins.collectgarbage

-- Each coroutine counts its instructions by itself, and may end before its first look at the meter.
local coroutine = globals.coroutine
local raw_create, raw_resume = coroutine.create, coroutine.resume
libraries.coroutine = coroutine

function coroutine.create(call)
    host.charge(host.instructions_per_look)
    return raw_create(call)
end

function coroutine.resume(...)
    return handled(raw_resume(...))
end

local function yielded(is_done, ...)
    if not is_done then
        error((...), 0)
    end
    return ...
end

function coroutine.wrap(call)
    local thread = coroutine.create(call)
    return function(...)
        return yielded(handled(raw_resume(thread, ...)))
    end
end

-- The globals of the script that runs.
local current

-- Text only: Lua 5.1 does not check compiled code well enough.
local raw_loadstring = globals.loadstring
function builtins.loadstring(text, name)
    if type(text) ~= 'string' then
        error("bad argument #1 to 'loadstring' (string expected, got " .. type(text) .. ')', 2)
    elseif text:byte() == 27 then
        return nil, 'attempt to load a binary chunk'
    elseif #text > host.script_bytes_max then
        return nil, host.text_too_long()
    end
    host.charge(4 * #text)
    local chunk, problem = raw_loadstring(text, name)
    if not chunk then
        return nil, caught(problem)
    end
    return setfenv(chunk, current)
end

function builtins.load(read, name)
    if type(read) ~= 'function' then
        error("bad argument #1 to 'load' (function expected, got " .. type(read) .. ')', 2)
    end
    local pieces, length = {}, 0
    while length <= host.script_bytes_max do
        local is_read, piece = builtins.pcall(read)
        if not is_read then
            return nil, piece
        elseif piece == nil or piece == '' then
            return builtins.loadstring(libraries.table.concat(pieces), name or '=(load)')
        elseif type(piece) ~= 'string' and type(piece) ~= 'number' then
            return nil, 'reader function must return a string'
        end
        pieces[#pieces + 1], length = piece, length + #tostring(piece)
    end
    return nil, host.text_too_long()
end

libraries.redis.call = host.call_or_raise

function libraries.redis.pcall(...)
    local reply, problem = host.call(...)
    return problem or reply
end

local sort, frexp = libraries.table.sort, libraries.math.frexp
function libraries.table.sort(list, is_less)
    if type(list) == 'table' then
        host.charge(#list * select(2, frexp(#list)))
    end
    return sort(list, is_less)
end

-- No instruction is counted while these go through a table.
for name in ('concat foreach foreachi maxn'):gmatch('%a+') do
    local raw = libraries.table[name]
    libraries.table[name] = function(list, ...)
        if type(list) == 'table' and #list > host.instructions_per_look then
            host.charge(#list)
        end
        return raw(list, ...)
    end
end

-- Lua's own moves all places from there on, and takes the lowest 32 bits of the number: far below
-- zero that is billions, whatever the table holds.
local insert = libraries.table.insert
function libraries.table.insert(list, ...)
    local place = select('#', ...) > 1 and tonumber((...))
    if place and not (place > -RESULTS_MAX and place < 2 ^ 31) then
        error("bad argument #2 to 'insert' (position out of bounds)", 2)
    elseif place and type(list) == 'table' and #list - place > host.instructions_per_look then
        host.charge(#list - place)
    end
    return insert(list, ...)
end

local remove = libraries.table.remove
function libraries.table.remove(list, ...)
    if ... and type(list) == 'table' and #list > host.instructions_per_look then
        host.charge(#list)
    end
    return remove(list, ...)
end

-- What a script sees of a library: an empty table in front of it.
local behind = {}
for name, library in globals.pairs(libraries) do
    behind[name] = { __index = library, __metatable = name }
end

-- Fills that table before it is traversed.
local raw_pairs, getmetatable = globals.pairs, globals.getmetatable
function builtins.pairs(list)
    if type(list) ~= 'table' then
        error("bad argument #1 to 'pairs' (table expected, got " .. type(list) .. ')', 2)
    end
    local library = libraries[getmetatable(list)]
    if library then
        for name, value in raw_pairs(library) do
            if rawget(list, name) == nil then
                rawset(list, name, value)
            end
        end
    end
    return raw_pairs(list)
end

local scope = { __metatable = false }

function scope.__index(own, name)
    local value = builtins[name]
    if value == nil and behind[name] then
        value = setmetatable({}, behind[name])
    elseif name == 'server' then
        -- Valkey's name for the same table.
        value = own.redis
    end
    if value == nil then
        local why = "Script attempted to access nonexistent global variable '"
        error(why .. tostring(name) .. "'", 2)
    end
    rawset(own, name, value)
    return value
end

function scope.__newindex()
    error('Attempt to modify a readonly table', 2)
end

-- What a library sees while it registers its functions: nothing but this.
local while_loading = {}
for name, value in globals.pairs(libraries.redis) do
    if name == 'log' or name:match('^LOG_') or name:match('_VERSION') or name == 'SERVER_NAME' then
        while_loading[name] = value
    end
end

local function absent(name)
    local why = "Script attempted to access nonexistent global variable '"
    error(why .. tostring(name) .. "'", 3)
end

-- A name that the library which is being loaded has used, and which only Valkey has.
local valkey_name

local function named_while_loading(_, name)
    local value = while_loading[name]
    if value == nil then
        absent(name)
    elseif name == 'SERVER_NAME' or name:match('^VALKEY_') then
        valkey_name = name
    end
    return value
end

local all_flags = {
    ['no-writes'] = true, ['allow-oom'] = true, ['allow-stale'] = true, ['no-cluster'] = true,
    ['allow-cross-slot-keys'] = true,
}

-- What the library that is being loaded calls the table: `redis`, or `server` as in Valkey.
local api_name

local function refuse(why)
    error({ err = 'ERR ' .. why:gsub('redis', api_name) })
end

local function is_text(value)
    return type(value) == 'string' or type(value) == 'number'
end

-- How each named argument of `register_function` is read.
local arguments_of_registration = {
    function_name = function(function_, name)
        if not is_text(name) then
            refuse('function_name argument given to redis.register_function must be a string')
        end
        function_.name = tostring(name)
    end,
    description = function(function_, description)
        if not is_text(description) then
            refuse('description argument given to redis.register_function must be a string')
        end
        function_.description = tostring(description)
    end,
    callback = function(function_, callback)
        if type(callback) ~= 'function' then
            refuse('callback argument given to redis.register_function must be a function')
        end
        function_.callback = callback
    end,
    flags = function(function_, flags)
        if type(flags) ~= 'table' then
            refuse('flags argument to redis.register_function must be a table representing ' ..
                'function flags')
        end
        for index = 1, #flags do
            local flag = rawget(flags, index)
            if not all_flags[flag] then
                refuse('unknown flag given')
            end
            function_.flags[index] = flag
        end
    end,
}

local function registration(...)
    local function_, count = { flags = {} }, select('#', ...)
    local first, second = ...
    if count < 1 or count > 2 then
        refuse('wrong number of arguments to redis.register_function')
    elseif count == 2 then
        if not is_text(first) then
            refuse('first argument to redis.register_function must be a string')
        elseif type(second) ~= 'function' then
            refuse('second argument to redis.register_function must be a function')
        end
        function_.name, function_.callback = tostring(first), second
        return function_
    elseif type(first) ~= 'table' then
        refuse('calling redis.register_function with a single argument is only applicable to ' ..
            'Lua table (representing named arguments).')
    end
    for name, value in globals.next, first do
        local read = type(name) == 'string' and arguments_of_registration[name]
        if not read then
            refuse('unknown argument given to redis.register_function')
        end
        read(function_, value)
    end
    if not function_.name then
        refuse('redis.register_function must get a function name argument')
    elseif not function_.callback then
        refuse('redis.register_function must get a callback argument')
    end
    return function_
end

-- Runs a library with these empty globals. Returns them, and its functions in order and by name.
local function load(library, own)
    local functions, by_name = {}, {}
    local redis = setmetatable({}, { __index = named_while_loading, __metatable = false })
    function redis.register_function(...)
        local function_ = registration(...)
        local name = function_.name:lower()
        if not host.is_name(name) then
            refuse('Library names can only contain letters, numbers, or underscores(_) and must ' ..
                'be at least one character long')
        elseif by_name[name] then
            refuse('Function already exists in the library')
        end
        functions[#functions + 1], by_name[name] = function_, function_
    end
    local scope_of_own = { __metatable = false, __newindex = scope.__newindex }
    function scope_of_own.__index(_, name)
        if name ~= 'redis' and name ~= 'server' then
            absent(name)
        elseif name == 'server' then
            valkey_name = name
        end
        api_name = name
        return redis
    end
    current = setmetatable(own, scope_of_own)
    setfenv(library, current)
    library()
    -- Its functions see what scripts do.
    scope_of_own.__index = scope.__index
    return { globals = own, functions = functions, by_name = by_name }
end

-- A compiled text is kept for its next run, and must not hold on to anything of this one.
local nothing = {}
local function ended(text, ...)
    current = nil
    setfenv(text, nothing)
    return ...
end

local behind_redis = behind.redis
local function start(script, keys, arguments)
    current = { KEYS = keys, ARGV = arguments, redis = setmetatable({}, behind_redis), _G = false }
    current._G = current
    setfenv(script, setmetatable(current, scope))
    return ended(script, raw_xpcall(script, host.report))
end

local next = globals.next
local function start_function(library, loaded, keys, arguments, name)
    return ended(library, raw_xpcall(function()
        loaded = loaded or load(library, {})
        current = loaded.globals
        -- An earlier call may have used them.
        for global in next, current do
            rawset(current, global, nil)
        end
        rawset(current, '_G', current)
        return loaded.by_name[name:lower()].callback(keys, arguments)
    end, host.report))
end

-- A loaded library and its `valkey_name`, or nothing and why it does not load.
local function load_only(library, own)
    valkey_name = nil
    local is_done, loaded = ended(library, raw_xpcall(function()
        return load(library, own)
    end, host.explain))
    if is_done then
        return loaded, nil, valkey_name
    end
    return nil, loaded
end

return start, start_function, load_only
