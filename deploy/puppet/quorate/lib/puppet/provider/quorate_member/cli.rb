# frozen_string_literal: true

require 'open3'

Puppet::Type.type(:quorate_member).provide(:cli) do
  desc 'Runs `quorate init` or `quorate join`.'

  commands systemctl: 'systemctl', time_limit: 'timeout'

  # Both commands write the settings before they enable the units, and may be interrupted in between.
  def exists?
    File.exist?('/etc/quorate/machine.env') && %w[quorate-master quorate-agent].any? { |unit| enabled?(unit) }
  end

  # A token shows that a cluster exists, so a reinstalled first machine must not create another.
  def create
    if resource[:join_token]
      quorate('join', ['-', *resource[:join_options]], resource[:join_token])
    elsif resource[:bootstrap]
      quorate('init', resource[:init_options], '')
    else
      raise Puppet::Error, 'this machine belongs to no cluster: set join_token, or bootstrap to create a cluster'
    end
  end

  private

  def enabled?(unit)
    execute([command(:systemctl), 'is-enabled', '--quiet', unit], failonfail: false).exitstatus.zero?
  end

  def quorate(verb, arguments, input)
    line = [command(:time_limit), '--kill-after=10', resource[:timeout].to_s, resource[:binary], verb, *arguments]
    output, status = Open3.capture2e(*line, stdin_data: input)
    output = output.force_encoding(Encoding::UTF_8).scrub.strip
    return output.split(/\n+/).each { |text| notice(text) } if status.success?

    outcome = status.exitstatus == 124 ? "timed out after #{resource[:timeout]} s" : 'failed'
    raise Puppet::Error, "`quorate #{verb}` #{outcome}: #{output}"
  end
end
