# SPDX-License-Identifier: MIT
# The mail gem with the time-outs of Rails 7. Usage: ruby rails_client.rb HOST PORT SENDER RECIPIENT <MESSAGE
require 'mail'

host, port, sender, recipient = ARGV
message = Mail.new($stdin.read)
message.smtp_envelope_from = sender
message.smtp_envelope_to = recipient
message.delivery_method :smtp, address: host, port: port.to_i, openssl_verify_mode: 'none', open_timeout: 5, read_timeout: 5
message.deliver!
