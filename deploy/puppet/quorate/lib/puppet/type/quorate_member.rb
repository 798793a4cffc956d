# frozen_string_literal: true

require 'puppet/parameter/boolean'

Puppet::Type.newtype(:quorate_member) do
  @doc = <<~DOC
    The machine's membership of a Quorate cluster; private to the class `quorate`. An `exec` has no
    standard input, so it would need the join token in its command line or in a file.
  DOC

  ensurable do
    newvalue(:present) { provider.create }
  end

  newproperty(:services) do
    desc 'The state of those of `quorate-master` and `quorate-agent` that are enabled.'
    newvalue(:running) { provider.start_services }
  end

  newparam(:name, namevar: true) { desc 'Any title.' }
  newparam(:binary) { desc 'The path of `quorate`.' }
  newparam(:bootstrap, boolean: true, parent: Puppet::Parameter::Boolean) do
    desc 'Whether to create a cluster if there is no join token.'
  end
  newparam(:join_token) { desc 'The standard input of `quorate join -`.' }
  newparam(:init_options) { desc 'The arguments of `quorate init`.' }
  newparam(:join_options) { desc 'The arguments of `quorate join -`.' }
  newparam(:timeout) { desc 'Seconds that a command may take.' }

  private

  # Puppet redacts only properties, and warns of a sensitive parameter. The provider never logs it.
  def set_sensitive_parameters(names)
    parameter(:join_token)&.sensitive = true
    super(names - [:join_token])
  end
end
