# @summary Installs the Debian package or the tarball, and restarts nothing.
#
# @api private
class quorate::install {
  $is_deb = $quorate::package =~ /\.deb\z/
  $binary = if $is_deb { '/usr/bin/quorate' } else { '/usr/local/bin/quorate' }
  $copy = if $is_deb { '/var/cache/quorate/package.deb' } else { '/var/cache/quorate/package.tar' }

  file { '/var/cache/quorate':
    ensure => directory,
    owner  => 'root',
    mode   => '0755',
  }

  file { $copy:
    ensure    => file,
    source    => $quorate::package,
    owner     => 'root',
    mode      => '0644',
    backup    => false,
    show_diff => false,
  }

  if $is_deb {
    # To dpkg, `latest` is the version of the file, also if that is older than the installed one.
    package { 'quorate':
      ensure   => latest,
      provider => dpkg,
      source   => $copy,
      require  => File[$copy],
    }
  } else {
    # The checksum is written last, so that the next run repeats an interrupted extraction.
    $unpack = "tar -xf ${copy} -C /usr/local --strip-components 1 --no-overwrite-dir"
    exec { 'unpack the Quorate tarball':
      command => "rm -f ${copy}.sha256 && ${unpack} && sha256sum ${copy} >${copy}.sha256",
      unless  => "test -x ${binary} && sha256sum --check --status ${copy}.sha256",
      path    => ['/usr/bin', '/bin'],
      require => File[$copy],
    }
  }
}
