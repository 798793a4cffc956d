# frozen_string_literal: true

require 'fileutils'
require 'open3'

Puppet::Type.type(:quorate_member).provide(:cli) do
  desc 'Runs `quorate init` or `quorate join`, and starts stopped services.'

  commands systemctl: 'systemctl', time_limit: 'timeout'

  def exists?
    File.exist?(settings) && !File.exist?(marker) && !enabled_units.empty?
  end

  # A token shows that a cluster exists, so a reinstalled first machine must not create another.
  def create
    if resource[:join_token]
      marked_unfinished { quorate('join', ['-', *resource[:join_options]], resource[:join_token]) }
    elsif resource[:bootstrap]
      marked_unfinished { init }
    else
      state = File.exist?(settings) ? "this machine's setup is unfinished" : 'this machine belongs to no cluster'
      raise Puppet::Error, "#{state}: set join_token, or bootstrap to create a cluster#{marker_hint}"
    end
  end

  def services
    enabled_units.all? { |unit| unit_is?('active', unit) } ? :running : :stopped
  end

  def start_services
    units = enabled_units
    run("systemctl start #{units.join(' ')}", [command(:systemctl), 'start', *units])
  end

  private

  def settings
    '/etc/quorate/machine.env'
  end

  # Both commands can fail after they have written the settings and enabled the units. The marker
  # records failure rather than success, because a machine that was set up otherwise has none.
  def marker
    '/etc/quorate/setup-unfinished'
  end

  def marker_hint
    File.exist?(marker) ? "\nIf you have finished the setup by hand, delete #{marker}." : ''
  end

  def marked_unfinished
    FileUtils.mkdir_p(File.dirname(marker), mode: 0o755)
    FileUtils.touch(marker)
    yield
    FileUtils.rm_f(marker)
  rescue Puppet::Error => e
    FileUtils.rm_f(marker) unless File.exist?(settings)
    raise Puppet::Error, "#{e.message}#{marker_hint}"
  end

  # systemd restarts the master of a failed `init`. Once that has created the cluster, `init` refuses
  # to run again, and all that is left of it is to start the services and to encrypt traffic.
  def init
    quorate('init', resource[:init_options])
  rescue Puppet::Error => e
    raise unless e.message.include?('already belongs to a cluster')
    raise if enabled_units.empty? || resource[:init_options].include?('--encrypt-traffic')

    start_services
    quorate('status', ['--cluster', File.dirname(settings)])
  end

  def enabled_units
    %w[quorate-master quorate-agent].select { |unit| unit_is?('enabled', unit) }
  end

  def unit_is?(state, unit)
    execute([command(:systemctl), "is-#{state}", '--quiet', unit], failonfail: false).exitstatus.zero?
  end

  def quorate(verb, arguments, input = '')
    run("quorate #{verb}", [resource[:binary], verb, *arguments], input)
  end

  def run(title, line, input = '')
    limit = [command(:time_limit), '--kill-after=10', resource[:timeout].to_s]
    output, status = Open3.capture2e(*limit, *line, stdin_data: input)
    output = output.force_encoding(Encoding::UTF_8).scrub.strip
    return output.split(/\n+/).each { |text| notice(text) } if status.success?

    outcome = status.exitstatus == 124 ? "timed out after #{resource[:timeout]} s" : 'failed'
    raise Puppet::Error, "`#{title}` #{outcome}: #{output}"
  end
end
