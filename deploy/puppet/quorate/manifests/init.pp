# @summary Installs Quorate, creates or joins a cluster unless the machine belongs to one, and starts stopped services.
#
# @param package The .deb or the tarball, as the `source` of a file.
# @param address The IP address at which the other machines reach this one.
# @param bootstrap Create a cluster if there is no join token.
# @param join_token From `quorate token create`. Its role makes the machine a master or a worker.
# @param machine_name Name of the master and the node, instead of the hostname.
# @param init_options More arguments for `quorate init`.
# @param join_options More arguments for `quorate join`.
# @param timeout Seconds that `init`, `join` or starting the services may take.
class quorate (
  Pattern[/\.(deb|tar|tar\.[gx]z)\z/]  $package,
  Pattern[/\A\d{1,3}(\.\d{1,3}){3}\z/] $address,
  Boolean                              $bootstrap    = false,
  Optional[Sensitive[String[1]]]       $join_token   = undef,
  Optional[String[1]]                  $machine_name = undef,
  Array[String[1]]                     $init_options = [],
  Array[String[1]]                     $join_options = [],
  Integer[1]                           $timeout      = 300,
) {
  contain quorate::install

  $identity = $machine_name ? {
    undef   => ['--address', $address],
    default => ['--address', $address, '--name', $machine_name],
  }

  quorate_member { 'this machine':
    ensure       => present,
    services     => running,
    binary       => $quorate::install::binary,
    bootstrap    => $bootstrap,
    join_token   => $join_token,
    init_options => $identity + $init_options,
    join_options => $identity + $join_options,
    timeout      => $timeout,
    require      => Class['quorate::install'],
  }
}
