-- SPDX-License-Identifier: MIT
-- The Lua module in a stand-in for kumod: kumomta_policy.lua MODULE SITE TENANT
-- Each line of the input calls one of the global functions. Lua has no sockets, so it prints each request to the service, and reads
-- the answer. A result is printed after "=".
local module, site, tenant = ...
local handlers, is_held = {}, false

local function same(value) return value end
local function evaluate(line) return load('return ' .. line)() end
local function query(_, ...)
  print(...)
  return evaluate(io.read())
end

package.loaded.redis = { open = function() return { query = query } end }
package.loaded.kumo = {
  memoize = same, make_egress_path = same, configure_log_disposition_hook = same, log_error = error,
  on = function(event, handler) handlers[event] = handler end,
  make_throttle = function() return { throttle = same, delay_message_if_throttled = function() is_held = true end } end,
  dns = { lookup_mx = function() return { site_name = site } end },
  invoke_get_queue_config = function() return { protocol = { smtp = { mx_list = {} } } } end,
}
local configure_path = dofile(module).setup { shaper = function() return {} end }

function enter_ready_queue()
  local meta = { tenant = tenant }
  is_held = false
  handlers.throttle_insert_ready_queue {
    queue_name = function() return tenant:gsub('@', '.') .. '@slow.example' end, num_attempts = function() return 0 end,
    get_meta = function(_, name) return meta[name] end, set_meta = function(_, name, value) meta[name] = value end }
  return not is_held
end

function name_of_lease()
  return (next(configure_path('slow.example', 'source', site).additional_connection_limits))
end

function log_delivery()
  handlers.log_disposition_slotshare(nil, {
    id = '1', site = 'source->' .. site .. '@smtp_client', queue = 'slow.example', response = { code = 250, content = 'OK' } })
end

io.stdout:setvbuf 'line'
for line in io.lines() do
  print('=', (evaluate(line)))
end
