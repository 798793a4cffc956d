# shellcheck shell=bash
# The guestbook and its images on the workstation, and machines that already have Quorate.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh

install_machine() { # install_machine MACHINE
    lab boot "m$1" && on "$1" tar -xf /srv/shared/quorate.tar -C /usr/local --strip-components 1 && on "$1" sync -f /
}

# Stand-ins under the names of the official images, as if the workstation had pulled them.
load_public_images() {
    local images name variable stand_in
    images=$(tools/install/compose-images.sh) || return
    for name in python:3.13-slim postgres:18 redis:8; do
        variable=${name%:*}
        stand_in=$(sed -n "s/^${variable^^}_IMAGE=//p" <<<"$images")
        docker save "$stand_in" | ws "docker load; docker tag $stand_in $name; docker rmi $stand_in" || return
    done
}

copy_example() {
    tar -c deploy/examples/guestbook | ws 'mkdir -p /usr/share/doc/quorate; tar -x -C /usr/share/doc/quorate'
}
