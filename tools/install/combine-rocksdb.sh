#!/usr/bin/env bash
# Wraps a C++ compiler, so that librocksdb-sys compiles RocksDB as a few combined files. One by one, most of the time goes
# into the same headers and templates. The first file of each group stands for the group, and the others become empty objects.
# RocksDB's own Makefile combines the files in the same order.
#
#   combine-rocksdb.sh COMPILER ARGUMENT...
set -euo pipefail
GROUP=58
source=${*: -1}
[[ $source = rocksdb/*.cc && -e rocksdb_lib_sources.txt ]] || exec "$@"
mapfile -t files < <(grep -vx util/build_version.cc rocksdb_lib_sources.txt | sed 's|^|rocksdb/|')
for i in "${!files[@]}"; do [ "${files[i]}" != "$source" ] || position=$i; done
[ -n "${position:-}" ] || exec "$@"
((position % GROUP == 0)) || exec "${@:1:$#-1}" -x c++ /dev/null
exec "${@:1:$#-1}" -w -x c++ - < <(printf '#include "%s"\n' "${files[@]:position:GROUP}")
