# shellcheck shell=bash
# Sets up three machines as docs/reference/glusterfs.md describes, and adds the clients and the witness.

# shellcheck source=tests/tutorial/markdown.sh
. tests/tutorial/markdown.sh
page=docs/reference/glusterfs.md

# What the manual presupposes: Quorate, an apt repository, and the image.
install_machine() { # install_machine MACHINE
    local packages
    install_on "$1" && load_image postgres:18 "$1" || return
    packages=$(tools/install/debian.sh "glusterfs-$(on "$1" cut -d . -f 1 /etc/debian_version)") || return
    tar -c -C "$packages" . | on "$1" sh -ec '
        mkdir -p /srv/packages /var/lib/apt/lists/partial /var/cache/apt/archives/partial
        tar -x -C /srv/packages
        rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*
        echo "deb [trusted=yes] file:/srv/packages ./" >/etc/apt/sources.list
        apt-get update
        apt-get install -y python3-psycopg2'
}

follow_recipe() {
    read_tutorial
    follow "Install GlusterFS"
    follow "Create the volume"
    follow "Mount it on every machine"
    follow "Run PostgreSQL on it"
    follow "Operate it"
    check "every block of the manual has run" followed_all
}

sql() { quorate exec postgres-0 -c postgres -- psql -U postgres -v ON_ERROR_STOP=1 -Atc "$1"; }

# As a second container of the database's pod.
add_witness() {
    quorate get statefulset postgres -o json | jq --rawfile script tests/storage/witness.sh '
        del(.status, .metadata.resourceVersion) | .spec.template.spec.containers |= . + [{
            name: "witness", image: .[0].image, volumeMounts: .[0].volumeMounts,
            command: ["sh", "-c", $script, "witness.sh", "/var/lib/postgresql/witness"]}]' |
        quorate apply -f - || return
    eventually prints '2/2 +Running' quorate get pod postgres-0
}

# A client on the database's own machine is cut off or frozen with it, and keeps its connection.
start_client() { # start_client MACHINE
    local address password
    address=$(quorate get service postgres -o json | jq -r .spec.clusterIP)
    password=$(quorate get secret postgres -o json | jq -r '.data.password | @base64d')
    on "$1" sh -ec 'cat >/etc/systemd/system/client.service; systemctl enable --now client; sync -f /' <<UNIT
[Service]
ExecStart=/usr/bin/python3 /srv/shared/client.py m$1 "host=$address user=postgres password=$password"
StandardOutput=append:/srv/shared/writes-m$1.jsonl
StandardError=journal
[Install]
WantedBy=multi-user.target
UNIT
}

start_workload() {
    check "the table is created" sql 'CREATE TABLE rows (id text PRIMARY KEY)'
    check "the pod has a witness" add_witness
    check "the clients start" everywhere start_client
}
