//! Each command and each file of the pages, with what the test does with it. The guides are in `guides` and `firmware`.

use agent_tests::pages::{
    Part,
    Step::{Instead, IsValid, Restarts, Runs, Shows, ShowsInstead, Skips, Starts, StartsInstead, Stops, Writes},
};

use super::commands::{CONSULS_SETTINGS, COPY, FOUND, GONE, INSTALL, OPEN, OTHER_ADDRESS, OWN_DATA, UNIT, WEB};

pub const SYSTEMD: &str = "it needs systemd as the first process; the test starts the same program itself";
const CONTAINERS: &str = "it needs a container engine";
pub const PACKAGE: &str = "the test `package` installs one";
const PROCESSORS: &str = "the test `processors` runs this client";
const UNITS: &str = "the test `systemd_unit` uses this unit";
pub const BOARD: &str = "it starts emulated boards, as the tests `qemu_…` do";
const OTHER_SYSTEM: &str = "it is for macOS or Windows";
pub const IDS: &str = "the reader writes an ID or a secret of his own here";

const ALL: &[&str] = &["server-1", "server-2", "server-3", "client-1", "client-2"];
pub const SERVERS: &[&str] = &["server-1", "server-2", "server-3"];
pub const ONE: &[&str] = &["server-1"];
pub const CLIENT: &[&str] = &["client-1"];
const MOVED: &[&str] = &["server-1", "server-2", "server-3", "client-1"];

/// A cluster of three servers and two clients with TLS and ACLs, from nothing.
pub const SECURE: Part = Part {
    page: "docs/reference/without-setup.md",
    heading: "Start a secure cluster",
    machines: ALL,
    steps: &[
        ("lictor cluster create", Runs(ONE)),
        ("for n in 1 2 3; do scp", Runs(ONE)),
        ("for n in 1 2; do scp", Runs(ONE)),
        ("lictor agent", Starts(ALL)),
        ("lictor acl enable", Shows("server-1", "ACLs are on, and 5 agents have their tokens.")),
    ],
};

/// Runs `lictor-backup.service` with its environment and its command line.
const BACKUP_UNIT: &str = concat!(
    "unit=",
    env!("CARGO_MANIFEST_DIR"),
    r#"/../packaging/lictor-backup.service; unset CONSUL_HTTP_TOKEN_FILE; set -ae
    mkdir -p "/var/lib/$(sed -n 's/^StateDirectory=//p' $unit)"
    eval "$(sed -n 's/^Environment=//p' $unit)"
    . "$(sed -n 's/^EnvironmentFile=-//p' $unit)"
    eval "$(sed -n 's|^ExecStart=/usr/bin/||p' $unit)""#
);

/// From the timer to a restored cluster. The client keeps running, and `safe` has the copies.
const BACKUPS: Part = Part {
    page: "docs/reference/without-setup.md",
    heading: "Backups",
    machines: &["server-1", "server-2", "server-3", "client-1", "safe"],
    steps: &[
        (
            "",
            Instead(
                ONE,
                "set -e; lictor cluster create -server=10.0.0.1 -server=10.0.0.2 -server=10.0.0.3 -client=10.0.0.4
                 for n in 1 2 3; do
                   echo 'connect { enabled = true }' > cluster/server-$n/mesh.hcl
                   scp -r cluster/server-$n/. root@10.0.0.$n:/etc/lictor
                 done
                 scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor",
            ),
        ),
        ("", StartsInstead(SERVERS, "lictor agent -config-dir=/etc/lictor")),
        ("", StartsInstead(CLIENT, "env lictor agent -config-dir=/etc/lictor")),
        ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
        ("export", Runs(ONE)),
        ("", Instead(ONE, "lictor kv put app/port 80")),
        ("", ShowsInstead("server-1", "curl -s 127.0.0.1:8500/v1/connect/ca/roots | tee cluster/roots", "BEGIN")),
        // A board that dies after the backup.
        (
            "",
            Instead(
                ONE,
                r#"curl --fail -X PUT -H "X-Consul-Token: $(cat cluster/management-token)" 127.0.0.1:8500/v1/catalog/register \
                   -d '{"Node": "oven", "Address": "10.0.0.9", "NodeMeta": {"board": "pico-w"},
                        "Check": {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}}'"#,
            ),
        ),
        ("lictor acl policy create", Runs(ONE)),
        ("install", Runs(ONE)),
        ("echo REPORT", Runs(ONE)),
        ("lictor acl token create", Runs(ONE)),
        ("systemctl start", Skips(SYSTEMD)),
        ("", Instead(ONE, BACKUP_UNIT)),
        ("systemctl enable", Skips(SYSTEMD)),
        ("", Instead(ONE, "lictor kv put app/port 81 && echo KEEP=2 >> /etc/default/lictor-backup")),
        ("", Instead(&["server-1", "server-1"], BACKUP_UNIT)),
        ("", Instead(ONE, "test $(ls /var/lib/lictor-backup | wc -l) = 2")),
        // The token may do nothing else.
        (
            "",
            Instead(
                ONE,
                "set -e; . /etc/default/lictor-backup; token=-token=$CONSUL_HTTP_TOKEN
                 lictor snapshot restore $token /var/lib/lictor-backup/lictor-000003-* 2>&1 | grep 403
                 lictor acl token list $token 2>&1 | grep 403
                 lictor kv put $token app/port 0 2>&1 | grep 403",
            ),
        ),
        ("scp -r /var/lib/lictor-backup", Runs(ONE)),
        ("scp -r cluster", Runs(ONE)),
        // After the backup, the client gets a service. Then all servers lose everything.
        ("", Instead(ONE, "mkdir token && cp cluster/management-token token && scp -r token root@10.0.0.4:/work")),
        ("", Instead(CLIENT, "lictor services register -token-file=token/management-token -name=web -port=80")),
        ("", Stops("lictor agent")),
        ("", Instead(SERVERS, "rm -rf /etc/lictor /etc/default/lictor-backup /var/lib/lictor* /opt/work/*")),
        ("", Instead(&["safe"], "scp -r /opt/srv/. root@10.0.0.1:/work")),
        ("for n in 1 2 3; do scp", Runs(ONE)),
        ("systemctl enable", Skips(SYSTEMD)),
        ("", StartsInstead(SERVERS, "lictor agent -config-dir=/etc/lictor")),
        ("curl", Shows("server-1", ":8300")),
        ("lictor acl bootstrap", Runs(ONE)),
        ("lictor snapshot restore", Runs(ONE)),
        ("rm", Runs(ONE)),
        ("export", Runs(ONE)),
        ("lictor acl enable", Runs(ONE)),
        ("lictor device restore", Runs(ONE)),
        ("lictor status", Shows("server-1", "oven")),
        ("", ShowsInstead("server-1", "lictor device list", "no answer")),
        ("", ShowsInstead("server-1", "lictor kv get app/port", "81")),
        ("", Instead(ONE, "curl -s 127.0.0.1:8500/v1/connect/ca/roots | grep -F $(cut -d'\"' -f4 cluster/roots)")),
        // A client that has missed the outage rejoins at its next push/pull, which can be a minute away.
        ("", Instead(ONE, "timeout 120 sh -c 'until lictor members | grep client-1.*alive; do sleep 0.5; done'")),
        // A client that has missed both the outage and the election registers at its periodic sync, within two minutes.
        (
            "",
            Instead(
                ONE,
                "timeout 180 sh -c 'until dig +short @127.0.0.1 -p 8600 web.service.consul | grep -x 10.0.0.4
                 do sleep 0.5; done'",
            ),
        ),
        ("", ShowsInstead("client-1", "lictor kv get -token-file=token/management-token app/port", "81")),
        ("", Instead(ONE, "lictor force-leave oven")),
        ("", ShowsInstead("server-1", "lictor status", "No check fails.")),
    ],
};

pub const PARTS: &[Part] = &[
    SECURE,
    Part {
        page: "docs/reference/without-setup.md",
        heading: "Without encryption and access control",
        machines: SERVERS,
        steps: &[
            ("server ", Writes(SERVERS, "/etc/lictor/agent.hcl")),
            ("lictor agent", Starts(SERVERS)),
            ("lictor members", Shows("server-1", "10.0.0.3:8301  alive")),
            ("lictor operator raft list-peers", Shows("server-1", "leader")),
        ],
    },
    Part {
        page: "docs/reference/servers.md",
        heading: "",
        machines: ONE,
        steps: &[("retry_join", IsValid("server-1"))],
    },
    Part {
        page: "docs/reference/boards.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("0.124413 INFO", Skips("it is a board's log")),
            ("cargo xtask hardware-test", Skips("the test `hardware` runs its steps on emulated boards")),
        ],
    },
    BACKUPS,
    Part {
        page: "docs/macos-and-windows.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("brew tap", Skips(OTHER_SYSTEM)),
            ("brew install", Skips(OTHER_SYSTEM)),
            ("sudo ifconfig", Skips(OTHER_SYSTEM)),
            ("sudo mkdir", Skips(OTHER_SYSTEM)),
            ("printf", Skips(OTHER_SYSTEM)),
            ("brew services", Skips(OTHER_SYSTEM)),
            ("icacls", Skips(OTHER_SYSTEM)),
            ("server ", IsValid("server-1")),
            ("New-Service", Skips(OTHER_SYSTEM)),
            ("Add-DnsClientNrptRule", Skips(OTHER_SYSTEM)),
        ],
    },
    Part {
        page: "docs/reference/sleeping-devices.md",
        heading: "",
        machines: ONE,
        steps: &[("lictor device policy", Shows("server-1", "device-gateway"))],
    },
    Part {
        page: "docs/reference/resolvers.md",
        heading: "Other resolvers",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "mkdir -p /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -dev -config-dir=/etc/lictor")),
            ("server:", Writes(ONE, "/etc/unbound/unbound.conf.d/consul.conf")),
            ("systemctl restart unbound", Skips(SYSTEMD)),
            ("", Instead(ONE, OTHER_ADDRESS)),
            ("", StartsInstead(ONE, "unbound -d -p -c /etc/unbound/own.conf")),
            ("", ShowsInstead("server-1", "getent hosts consul.service.consul", "127.0.0.1")),
            ("systemctl stop lictor", Skips(SYSTEMD)),
            ("systemctl enable --now lictor-dns.socket", Skips(UNITS)),
            ("systemctl start lictor", Skips(SYSTEMD)),
            ("addresses {", Writes(ONE, "/etc/lictor/dns.hcl")),
            ("", Restarts(ONE)),
            ("", ShowsInstead("server-1", "dig +short @10.0.0.1 -p 8600 consul.service.consul", "127.0.0.1")),
        ],
    },
    Part {
        page: "docs/reference/installation.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("[Service]", Skips("it is an example")),
            ("sha256sum", Skips(PACKAGE)),
            ("tar", Skips(PACKAGE)),
            ("useradd", Runs(ONE)),
            ("install -d", Runs(ONE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("mkdir", Skips(PACKAGE)),
            ("tar", Skips(PACKAGE)),
            ("cargo xtask package --client", Skips(PROCESSORS)),
            ("podman", Skips(CONTAINERS)),
            ("podman", Skips(CONTAINERS)),
        ],
    },
    Part {
        page: "docs/from-consul.md",
        heading: "",
        machines: MOVED,
        steps: &[
            ("", Instead(MOVED, INSTALL)),
            ("", Instead(MOVED, CONSULS_SETTINGS)),
            ("", Instead(SERVERS, "echo 'server = true\nbootstrap_expect = 3' > /etc/consul.d/server.hcl")),
            ("", StartsInstead(SERVERS, "consul agent -data-dir=/var/lib/consul -config-dir=/etc/consul.d")),
            ("", StartsInstead(CLIENT, "consul agent -config-dir=/etc/consul.d -data-dir=/var/lib/consul")),
            ("", ShowsInstead("server-1", "consul kv put app/state moved", "Success")),
            ("", ShowsInstead("client-1", "consul services register -name=web -port=80", "Registered")),
            // A client.
            ("cp", Runs(CLIENT)),
            ("apt install", Skips(PACKAGE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("", Stops("consul agent -config-dir")),
            ("", Instead(CLIENT, OWN_DATA)),
            ("", StartsInstead(CLIENT, UNIT)),
            ("", ShowsInstead("client-1", "lictor catalog nodes -service=web", "client-1")),
            // All servers.
            ("consul snapshot save", Runs(ONE)),
            ("systemctl stop consul", Skips(SYSTEMD)),
            ("", Stops("consul agent")),
            ("cp", Runs(SERVERS)),
            ("apt install", Skips(PACKAGE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("", Instead(SERVERS, OWN_DATA)),
            ("", StartsInstead(SERVERS, UNIT)),
            ("lictor operator raft list-peers", Shows("server-1", "leader")),
            ("lictor snapshot restore", Shows("server-1", "Restored snapshot")),
            ("lictor members", Shows("server-1", "client-1")),
            ("lictor catalog services", Shows("server-1", "web")),
            ("", ShowsInstead("client-1", "lictor kv get app/state", "moved")),
            // And back.
            ("", ShowsInstead("client-1", "lictor kv put app/state back", "Success")),
            ("lictor snapshot save", Runs(ONE)),
            ("systemctl stop lictor", Skips(SYSTEMD)),
            ("", Stops("setpriv")),
            ("apt install", Skips(PACKAGE)),
            ("systemctl start consul", Skips(SYSTEMD)),
            ("", StartsInstead(SERVERS, "consul agent -data-dir=/var/lib/consul -config-dir=/etc/consul.d")),
            // Consul refuses restores until its leader is established, which a consistent read also needs.
            ("", ShowsInstead("server-1", "curl --fail 127.0.0.1:8500/v1/kv/app/state?consistent", "app/state")),
            ("consul snapshot restore", Shows("server-1", "Restored snapshot")),
            ("", ShowsInstead("server-3", "consul kv get app/state", "back")),
        ],
    },
    Part {
        page: "docs/reference/security.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", Instead(ONE, "rm /etc/lictor/acl.hcl && cp cluster/consul* .")),
            ("", Instead(ONE, "lictor tls cert create -cli && lictor tls cert create -server")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor -client=10.0.0.1 -https-port=8501")),
            ("lictor members", Shows("server-1", "alive")),
            ("# servers", IsValid("server-1")),
            ("# clients", IsValid("server-1")),
            ("lictor { board_channel", IsValid("server-1")),
            ("acl {", IsValid("server-1")),
            ("lictor { audit_log", IsValid("server-1")),
        ],
    },
    Part {
        page: "docs/reference/without-setup.md",
        heading: "ACLs for a running cluster",
        machines: &["server-1", "server-2", "server-3", "client-1"],
        steps: &[
            // A cluster without ACLs, and a service that was registered there without a token.
            (
                "",
                Instead(
                    SERVERS,
                    "mkdir /etc/lictor && echo '{\"server\": true, \"bootstrap_expect\": 3}' > /etc/lictor/server.json",
                ),
            ),
            ("", Instead(&["client-1"], "mkdir /etc/lictor")),
            ("", StartsInstead(&["server-1", "server-2", "server-3", "client-1"], OPEN)),
            ("", StartsInstead(&["client-1"], "python3 -m http.server 8080")),
            ("", Instead(&["client-1"], WEB)),
            ("", ShowsInstead("client-1", "lictor services register web.json", "Registered")),
            ("", ShowsInstead("server-2", FOUND, "10.0.0.4")),
            ("lictor acl enable", Shows("server-1", "Step 1 of 3")),
            ("", Instead(ONE, COPY)),
            ("", Restarts(SERVERS)),
            ("", ShowsInstead("server-1", "lictor acl enable", "Step 2 of 3")),
            ("", Instead(ONE, COPY)),
            ("", Instead(ONE, "scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor")),
            ("", Instead(SERVERS, "lictor reload")),
            ("", Restarts(&["client-1"])),
            // This program has no token.
            ("", ShowsInstead("client-1", "lictor kv put app/state works", "Success")),
            ("", ShowsInstead("server-1", "lictor acl enable", "key:write on app/state")),
            ("", Instead(ONE, COPY)),
            ("", Instead(ONE, "scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor")),
            ("", Restarts(&["server-2", "server-3", "server-1", "client-1"])),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on, and 4 agents have their tokens.")),
            ("", Instead(&["client-1"], "! lictor kv put app/state changed")),
            // The agent can still update the service, although that has no token.
            ("", ShowsInstead("server-2", FOUND, "10.0.0.4")),
            ("", Stops("python3")),
            ("", ShowsInstead("server-2", GONE, "gone")),
        ],
    },
];
