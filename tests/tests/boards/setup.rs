//! `setup`, `device setup` and `notify setup` for a user without root, with mistakes, failures and repeats.

use agent_tests::pages::{
    Part, Step,
    Step::{HasPackage, Instead, ShowsInstead, StartsInstead},
    stand_ins::FAILS,
};

use crate::tutorial::install_firmware;

const ONE: &[&str] = &["server-1"];

/// Adds the board `lost` in the background, with a token that lacks the firmware's service, so that the command keeps
/// waiting. `$job` is its process, and `says TEXT` waits until it has printed the text.
const START_TO_ADD: &str = r#"set -e
says() { timeout 40 sh -c 'until grep -qsF "$0" said; do sleep 0.1; done' "$1" || { cat said; false; }; }
rm -f said
lictor device setup -board=emulated -service=other lost >said 2>&1 &
job=$!
says 'Waiting until lost has joined'"#;
/// Sends SIGTERM twice, as `timeout` does. The server is paused, so that the second one arrives during the cleanup.
const TERMINATE_TWICE: &str = r#"kill -STOP $(cat $OWN/server.pid)
kill $job
says 'Cleaning up'
kill $job
kill -CONT $(cat $OWN/server.pid)
if wait $job; then echo 'it has succeeded'; exit 1; fi
says 'lost was not added'"#;
/// Sends SIGHUP to `notify setup`, as a closed terminal does, while it waits for a receiver that never answers.
const HANG_UP_DURING_TEST_MESSAGE: &str = r#"set -e
says() { timeout 40 sh -c 'until grep -qsF "$0" said; do sleep 0.1; done' "$1" || { cat said; false; }; }
python3 -uc 'import socket, time
listener = socket.create_server(("127.0.0.1", 9000))
print("listening")
caller = listener.accept()
print("called")
time.sleep(120)' >>said 2>&1 &
receiver=$!
says listening
env --default-signal=HUP lictor notify setup http://127.0.0.1:9000/ >>said 2>&1 &
job=$!
says called
kill -HUP $job
if wait $job; then echo 'it has succeeded'; exit 1; fi
kill $receiver
says 'Interrupted.'
says 'Nothing was changed.'"#;
/// Removes the board `late` as the web UI does.
const REMOVE_LATE: &str = r#"curl -sSf -X PUT -H "X-Consul-Token: $(cat $OWN/cluster/management-token)" \
    http://127.0.0.1:8500/v1/operator/board/remove/late"#;
/// Replaces the management token and the gossip key.
const CHANGE_SECRETS: &str = r#"set -e
cat $OWN/cluster/management-token > old-token
id=$(lictor acl token read -self | sed -n 's/^AccessorID: *//p')
lictor acl token create -policy-name=global-management | sed -n 's/^SecretID: *//p' > new-token
cat new-token > $OWN/cluster/management-token
lictor acl token delete -id=$id
old=$(cat $OWN/cluster/gossip-key)
lictor keygen > new-key
lictor keyring -install=$(cat new-key)
lictor keyring -use=$(cat new-key)
lictor keyring -remove=$old"#;
/// Succeeds if the cluster has its data, and only the secrets from [`CHANGE_SECRETS`].
const HAS_NEW_SECRETS: &str = r#"set -ex
test "$(lictor kv get colour)" = blue
cmp new-token $OWN/cluster/management-token
fails 403 lictor kv get -token-file=old-token colour
lictor keyring -list | awk '/= \[/ { print $1 }' | uniq | cmp - new-key"#;
/// Writes the token of the server's agent to the file `revoked`.
const COPY_AGENT_TOKEN: &str =
    "sed -n 's/^ *agent *= \"\\(.*\\)\"/\\1/p' $OWN/config/acl.hcl > revoked && test -s revoked";
/// Deletes the token in the file `revoked`.
const REVOKE: &str =
    "lictor acl token delete -id=$(lictor acl token read -self -token-file=revoked | sed -n 's/^AccessorID: *//p')";
/// Answers as ntfy does, and writes the last message to the file `message`.
const OWN_NTFY: &str = r#"python3 -c '
import http.server, pathlib
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        pathlib.Path("message").write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"{\"event\": \"message\", \"topic\": \"home\"}")
http.server.HTTPServer(("127.0.0.1", 9001), Receiver).serve_forever()'"#;
/// Removes the node `pump` from the catalog, which is then as right after the restore of a snapshot without it.
const DEREGISTER_PUMP: &str = r#"curl -fsS -X PUT -H "X-Consul-Token: $(cat $OWN/cluster/management-token)" \
    -d '{"Node": "pump"}' http://127.0.0.1:8500/v1/catalog/deregister"#;
/// Registers a node at the server's address, as another program may do.
const REGISTER_EXTERNAL: &str = r#"curl -fsS -X PUT -H "X-Consul-Token: $(cat $OWN/cluster/management-token)" \
    -d '{"Node": "external", "Address": "10.0.0.1"}' http://127.0.0.1:8500/v1/catalog/register"#;
/// The directory of the user's files.
const OWN: &str = "export OWN=/opt/home/.local/share/lictor";
/// Succeeds if neither the cluster nor the user's directory knows the board `lost`.
const NOTHING_IS_LEFT: &str = "! { lictor acl token list; lictor acl policy list; lictor catalog nodes; \
                               ls $OWN/cluster/boards.d; } | grep lost";

/// Runs the steps on a machine with the packages.
fn on_a_machine(steps: &[Step]) {
    let before = [HasPackage(ONE), run(install_firmware()), run(FAILS), run(OWN)];
    let steps = before.iter().chain(steps).map(|step| ("", *step)).collect::<Vec<_>>().leak();
    // The page has no commands.
    let part = Part { page: "docs/reference/setup.md", heading: "", machines: ONE, steps };
    part.follow(&[part]).unwrap();
}

const fn run(command: &'static str) -> Step {
    Instead(ONE, command)
}

#[test]
fn a_server_without_root_can_be_repeated_and_keeps_its_token_to_itself() {
    on_a_machine(&[
        run("fails 'You have no cluster yet' lictor device setup -board=emulated oven"),
        run("fails 'not an address of this machine' lictor setup -bind=10.9.9.9 && ! test -e $OWN"),
        run("ip link add second type bridge && ip address add 172.17.0.1/16 dev second && ip link set second up"),
        run("fails '-bind=ADDRESS: 10.0.0.1 (eth0), 172.17.0.1 (second)' lictor setup"),
        run("ip route add default via 10.0.0.254"),
        run("lictor setup | grep 'is running on 10.0.0.1'"),
        run("lictor kv put colour blue && lictor snapshot inspect $OWN/backups/*.snap"),
        run("cp $OWN/server.pid first && lictor setup | grep 'was already running' && cmp first $OWN/server.pid"),
        run("fails 'not an address of this machine' lictor setup -bind=10.9.9.9"),
        run("fails 403 as-user other lictor kv get colour"),
        run("test -n \"$(XDG_DATA_HOME=/elsewhere lictor kv get colour)\""),
        run("fails 'names an agent' lictor acl enable -http-addr=127.0.0.1:9"),
        run("CONSUL_HTTP_ADDR=127.0.0.1:9 fails 'names an agent' lictor device setup -board=emulated oven"),
        run(
            "fails '`device stop NAME`' lictor stop oven && fails 'not set up' as-user other lictor stop && lictor kv get colour",
        ),
        run("lictor stop"),
        // Whoever opens the port in the meantime gets no token.
        StartsInstead(
            ONE,
            "sh -c 'exec timeout 60 python3 -c \"$0\"' 'import socket
server = socket.create_server((\"127.0.0.1\", 8500))
open(\"listening\", \"w\").close()
open(\"request\", \"wb\").write(server.accept()[0].recv(9999))'",
        ),
        ShowsInstead("server-1", "ls", "listening"),
        run("! lictor history -cluster=cluster && ! test -s request"),
        run("! lictor kv get colour"),
        ShowsInstead("server-1", "cat request", "GET /v1/kv/colour"),
        run("! grep -i token request"),
        run("sudo lictor setup && test $(stat -c %U /proc/$(cat $OWN/server.pid)) = reader"),
        run("test $(lictor kv get colour) = blue"),
        // New machines do not get this user's directories.
        run(
            "lictor cluster create -server=10.0.0.1 -client=10.0.0.4 && grep /var/lib/lictor $OWN/cluster/client-1/agent.hcl",
        ),
        run("cd $OWN/backups && lictor cluster create -server=10.0.0.7 && test -e cluster/server-1 && rm -r cluster"),
        run("! grep -r 10.0.0.7 $OWN/cluster"),
    ]);
}

#[test]
fn another_agent_is_never_overwritten() {
    on_a_machine(&[
        run("echo 'server = true' > /etc/consul.d/old.hcl && fails /etc/consul.d/old.hcl sudo lictor setup"),
        run(
            "rm /etc/consul.d/old.hcl && mkdir -p /var/lib/lictor/raft && fails /var/lib/lictor/raft sudo lictor setup",
        ),
        run("! test -e $OWN && test -z \"$(ls /etc/lictor)\" && rmdir /var/lib/lictor/raft"),
        run("sudo lictor setup && fails 'needs root' lictor setup"),
        run("echo '# mine' >> /etc/lictor/boards.hcl && sudo lictor setup && grep mine /etc/lictor/boards.hcl"),
        // A mistake in the master copy stops nothing, and can be corrected there.
        run(
            "cp /run/lictor.pid before && echo 'node_meta {' > $OWN/cluster/server-1/my.hcl && fails my.hcl sudo lictor setup",
        ),
        run("echo 'addresses { http = \"127.0.0.1\" }' > $OWN/cluster/server-1/my.hcl"),
        run("fails 'must also have unix://' sudo lictor setup && cmp before /run/lictor.pid"),
        run(
            "echo 'addresses { http = \"127.0.0.1 10.0.0.1 unix:///run/lictor/http.sock\" }' > $OWN/cluster/server-1/my.hcl",
        ),
        run("sudo lictor setup && curl --fail 10.0.0.1:8500/v1/status/leader"),
        run("fails 'must begin with https://' sudo lictor notify setup ntfy.sh/topic"),
        run("fails 'Nothing was changed' sudo lictor notify setup http://127.0.0.1:9/"),
        run("fails 'invalid duration' sudo lictor notify setup -after=soon http://127.0.0.1:9/"),
        run("! test -e /etc/lictor/alerts.hcl && ! test -e $OWN/cluster/server-1/alerts.hcl"),
        run(
            "lictor kv put colour blue && mv $OWN $OWN.away && fails 'as the user who has set it up' sudo lictor setup",
        ),
        run("sudo lictor setup -restore=/var/lib/lictor-backup | grep 'has its data' && lictor kv get colour"),
    ]);
}

#[test]
fn setup_names_its_files_and_missing_units_and_stop_closes_the_sockets() {
    on_a_machine(&[
        run("export UNITS=/etc/systemd/system"),
        run(
            "mv $UNITS/lictor-backup.* . && fails 'lacks lictor-backup.service and lictor-backup.timer' sudo lictor setup",
        ),
        run("sudo lictor stop && mv lictor-backup.* $UNITS"),
        run("sudo systemctl enable --now lictor-dns.socket && sudo lictor setup >said && ! grep Installed said"),
        run("sudo lictor stop && sudo lictor stop && test -z \"$(ls $UNITS/sockets.target.wants | grep lictor)\""),
        run("echo 'node_meta { room = \"hall\" }' > $OWN/cluster/server-1/room.hcl && sudo lictor setup >said"),
        run("test \"$(grep Installed said)\" = 'Installed /etc/lictor/room.hcl'"),
        run("test $(ls $UNITS/sockets.target.wants | grep lictor) = lictor-dns.socket"),
        run("rm $OWN/cluster/server-1/room.hcl && sudo lictor setup | grep 'Removed /etc/lictor/room.hcl'"),
    ]);
}

#[test]
fn a_move_takes_along_what_was_registered_at_the_address() {
    on_a_machine(&[
        StartsInstead(ONE, "sh -c 'touch s3cr3t && exec python3 -m http.server 8123'"),
        ShowsInstead("server-1", "curl --fail 10.0.0.1:8123", "s3cr3t"),
        run("lictor setup"),
        run("export ADD='lictor services register -port=8123 -interval=1s'"),
        run("$ADD -name=pihole -address=10.0.0.1 -http=/s3cr3t -tag=dns && $ADD -name=ssh -address=10.0.0.1 -tcp"),
        run(
            "$ADD -name=home -address=10.0.0.1 -http=/s3cr3t -checked-by=agent && $ADD -name=nas -address=10.0.0.10 -tcp",
        ),
        run(REGISTER_EXTERNAL),
        run("echo 'lictor { ui_url = \"https://10.0.0.1\" }' > $OWN/config/ui.hcl"),
        run("ip address del 10.0.0.1/24 dev eth0 && ip address add 10.0.0.7/24 dev eth0"),
        ShowsInstead("server-1", "lictor status || true", "pihole"),
        run("lictor setup -bind=10.0.0.7 >said && cat said && grep -x '.*moved with it: home, pihole, ssh' said"),
        run("grep -x '.*register them again: external' said && grep 'ui.hcl still mentions 10.0.0.1' said"),
        ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 dns.pihole.service.consul", "10.0.0.7"),
        ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 ssh.service.consul", "10.0.0.7"),
        ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 home.service.consul", "10.0.0.7"),
        ShowsInstead("server-1", "curl -s 127.0.0.1:8500/v1/health/checks/pihole", "http://10.0.0.7:8123/xxxxx: 200"),
        run("test $(dig +short @127.0.0.1 -p 8600 ssh.node.consul) = 10.0.0.7"),
        run("test $(dig +short @127.0.0.1 -p 8600 nas.node.consul) = 10.0.0.10"),
    ]);
}

#[test]
fn registrations_stay_at_an_address_that_may_still_be_in_use() {
    const BOTH_STAY: &str = r#"set -ex
cat said
grep -x 'These still have 10.0.0.1.*: home, ssh' said
test $(dig +short @127.0.0.1 -p 8600 ssh.node.consul) = 10.0.0.1
grep -rqF 10.0.0.1 $OWN/data/registered"#;
    on_a_machine(&[
        run("lictor setup"),
        run("export ADD='lictor services register -address=10.0.0.1 -port=8123 -tcp'"),
        run("$ADD -name=ssh && $ADD -name=home -checked-by=agent && lictor backup copy.tar"),
        // The machine has both addresses.
        run("ip address add 10.0.1.7/24 dev eth0 && lictor setup -bind=10.0.1.7 >said"),
        run(BOTH_STAY),
        // The backup is restored on another machine.
        run("lictor stop && rm -r $OWN && ip address del 10.0.0.1/24 dev eth0"),
        run("lictor setup -restore=copy.tar -bind=10.0.1.7 >said"),
        run(BOTH_STAY),
    ]);
}

#[test]
fn notify_setup_can_be_interrupted_recognises_ntfy_and_outlasts_a_repair() {
    on_a_machine(&[
        run("lictor setup"),
        run(HANG_UP_DURING_TEST_MESSAGE),
        run("! find $OWN -name alerts.hcl | grep ."),
        StartsInstead(ONE, OWN_NTFY),
        ShowsInstead("server-1", "lictor notify setup http://127.0.0.1:9001/home", "Alerts are on"),
        run("grep '^TEST' message && grep 'format = .text.' $OWN/config/alerts.hcl"),
        // Edits by hand are not overwritten, whether the file is the installed one or its master copy.
        run("echo '# mine' >> $OWN/config/alerts.hcl && fails 'changed by hand' lictor notify setup"),
        run("! lictor notify setup 2>&1 | grep 'may remain'"),
        run("echo 'node_meta { room = \"hall\" }' >> $OWN/cluster/server-1/alerts.hcl"),
        run("fails 'cluster/server-1/alerts.hcl has settings' lictor notify setup"),
        run("sed -i '$d' $OWN/config/alerts.hcl $OWN/cluster/server-1/alerts.hcl"),
        run("echo 'lictor { notify { after = \"1m\" } }' >> $OWN/config/agent.hcl"),
        run("fails 'config/agent.hcl has settings' lictor notify setup && sed -i '$d' $OWN/config/agent.hcl"),
        // No backup has the alerts or this key yet, and a revoked token does not mean that the data is lost.
        run("lictor kv put colour blue && cat $OWN/cluster/backup-token > revoked"),
        run(REVOKE),
        run("rm -r $OWN/cluster && lictor setup -restore=$OWN/backups && lictor kv get colour && lictor notify test"),
        run("fails 403 lictor snapshot save -token-file=revoked /dev/null"),
        run(COPY_AGENT_TOKEN),
        run(REVOKE),
        run("fails 'would make it valid again' lictor acl enable"),
        run("lictor setup | grep 'was revoked' && fails 403 lictor acl token read -self -token-file=revoked"),
        ShowsInstead("server-1", "lictor status -check", "LICTOR OK"),
        // Data from 0.3.0 does not say which tokens were active, and its owner may have turned backups off.
        run("lictor kv delete -recurse lictor/agent-tokens/ && lictor acl policy delete -name=lictor-backup"),
        run(COPY_AGENT_TOKEN),
        run(REVOKE),
        run("fails 'would make it valid again' lictor acl enable"),
        run(
            "rm $OWN/cluster/backup-token && lictor setup && fails 403 lictor acl token read -self -token-file=revoked",
        ),
        run(": > $OWN/cluster/server-1/acl.hcl && fails 'missing or empty' lictor setup"),
    ]);
}

#[test]
fn a_snapshot_and_a_copy_of_the_cluster_directory_restore_a_machine_that_no_other_user_can_take() {
    on_a_machine(&[
        run(
            "sudo lictor setup && lictor kv put colour blue && sudo lictor snapshot save s.snap && sudo lictor setup -stop",
        ),
        run("mv $OWN/cluster . && rm -r $OWN/* /etc/lictor/* /var/lib/lictor && mv cluster $OWN"),
        run("fails 'setup -restore=/var/lib/lictor-backup' sudo lictor setup"),
        run("fails 'no longer allowed' as-user other lictor acl bootstrap"),
        run("sudo lictor snapshot restore s.snap && sudo lictor setup && test $(lictor kv get colour) = blue"),
        // Both secrets change before and after the last backup. systemd then starts the server without its data.
        run(CHANGE_SECRETS),
        run("sudo systemctl start lictor-backup"),
        run(CHANGE_SECRETS),
        run("sudo lictor setup -stop && rm -r /var/lib/lictor && sudo systemctl enable --now lictor"),
        run("fails 'probably lost its data' sudo lictor setup && fails 'probably lost its data' sudo lictor setup"),
        run("sudo lictor setup -restore=/var/lib/lictor-backup"),
        run(HAS_NEW_SECRETS),
    ]);
}

#[test]
fn one_backup_restores_everything_and_a_failed_one_is_a_problem() {
    on_a_machine(&[
        run("lictor setup && lictor kv put colour blue && cp -a $OWN/cluster outdated"),
        // The server no longer has the setting that would create the first token again.
        run("lictor reload && grep 'all changes are in use' $OWN/server.log"),
        run("lictor services register -name=web -port=8500 -tcp"),
        run(CHANGE_SECRETS),
        run("echo 'lictor { ui_url = \"https://lictor.lan\" }' > $OWN/config/ui.hcl"),
        run("fails 'This failure sends no alert' lictor snapshot backup -token-file=old-token -report=server-1 ."),
        run("chmod 500 $OWN/backups && fails 'its backup has failed' lictor setup"),
        ShowsInstead("server-1", "lictor status", "the last backup has failed"),
        run("chmod 700 $OWN/backups && lictor setup && ! lictor status | grep backup"),
        run("! grep -rFf old-token $OWN/data/registered && grep -rqFf new-token $OWN/data/registered"),
        run("lictor setup -stop && mv $OWN/backups copy && rm -r $OWN/* && mv outdated $OWN/cluster"),
        run("echo damaged > copy/lictor-000009-20270101T000000Z.snap"),
        run(
            "lictor setup -restore=copy >said 2>&1 && grep 'a backup is skipped' said && ls $OWN/backups/lictor-000003-*",
        ),
        run(
            "lictor setup -stop && truncate -s 0 $OWN/data/registered/* $OWN/data/serf/*.keyring && lictor setup -restore=copy",
        ),
        run(HAS_NEW_SECRETS),
        run(
            "lictor services deregister -id=web && fails 'no service with the ID web' lictor services deregister -id=web",
        ),
        run("curl -s -H 'Host: lictor.lan' 127.0.0.1:8500/v1/catalog/nodes | grep 'need a token'"),
    ]);
}

#[test]
fn a_new_server_waits_for_a_network_and_its_backups_repeat_without_systemd() {
    on_a_machine(&[
        run("ip address del 10.0.0.1/24 dev eth0"),
        run("(lictor setup && echo finished) >said 2>&1 &"),
        ShowsInstead("server-1", "cat said", "Waiting for an address"),
        run("ip address add 10.0.0.1/24 dev eth0"),
        ShowsInstead("server-1", "cat said", "finished"),
        run("grep 'is running on 10.0.0.1' said"),
        // The process checks once a minute whether a backup is due. None is, until the first one is old.
        run("! timeout 30 sh -c 'until test -e $OWN/backups/lictor-000002-*.snap; do sleep 1; done'"),
        run("touch --date='7 hours ago' $OWN/backups/*"),
        ShowsInstead("server-1", "tar -tf $OWN/backups/lictor-000002-*.files.tar.gz", "cluster/gossip-key"),
    ]);
}

#[test]
fn a_server_waits_for_its_address_and_moves_to_that_of_a_virtual_machine() {
    on_a_machine(&[
        run("lictor setup && lictor setup -stop && ip address del 10.0.0.1/24 dev eth0"),
        run("(lictor setup && echo finished) >said 2>&1 &"),
        ShowsInstead("server-1", "cat $OWN/server.log", "Waiting for the address 10.0.0.1"),
        run("grep 'Waiting for the address' said && ip address add 10.0.0.1/24 dev eth0"),
        ShowsInstead("server-1", "cat said", "finished"),
        run("lictor kv put colour blue && lictor device setup -board=emulated oven"),
        run("ip address del 10.0.0.1/24 dev eth0 && ip address add 10.0.2.15/24 dev eth0"),
        ShowsInstead("server-1", "lictor status", "its address 10.0.0.1 is gone, and the machine has 10.0.2.15"),
        run("fails 'lictor setup -bind=10.0.2.15' lictor setup"),
        run("lictor setup -bind=10.0.2.15 >said && grep 'need new settings: oven' said"),
        run("fails 'device set oven' lictor device start Oven"),
        run("lictor device set oven && test $(lictor kv get colour) = blue"),
        ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 server-1.node.consul", "10.0.2.15"),
        ShowsInstead("server-1", "lictor operator raft list-peers", "10.0.2.15:8300"),
        run("lictor cluster create -server=10.0.2.15 && grep 'bootstrap_expect = 1' $OWN/cluster/server-1/agent.hcl"),
    ]);
}

#[test]
fn boards_are_added_and_a_failure_leaves_nothing_behind() {
    on_a_machine(&[
        run("lictor setup"),
        run("lictor device setup -board=emulated oven pump && lictor device setup far -remote -board=Emulated"),
        run("test $(lictor device list | grep -c passing) = 3"),
        run("fails 'cannot be a DNS name' lictor device setup -board=emulated ../x"),
        run("fails 'Choose one of: emulated, esp32-c3' lictor device setup -board=esp32 lost"),
        run("fails 'only for boards with Wi-Fi' lictor device setup -board=emulated -wifi=home lost"),
        run("fails '`device set oven` changes' lictor device setup -node-meta=room:attic oven"),
        run("cp /usr/local/share/lictor/firmware/mps2-an386.elf $OWN/other.elf"),
        run("fails 'with other firmware' lictor device setup -firmware=$OWN/other.elf oven"),
        // Its token lacks the firmware's service.
        run("fails 'lost was not added' lictor device setup -board=emulated -service=other -timeout=3s lost"),
        ShowsInstead("server-1", NOTHING_IS_LEFT, ""),
        run(format!("{START_TO_ADD}\n{TERMINATE_TWICE}").leak()),
        ShowsInstead("server-1", NOTHING_IS_LEFT, ""),
        run(format!("{START_TO_ADD}\nkill -KILL $job\n! wait $job").leak()),
        run("lictor device setup -board=emulated lost && lictor device remove lost"),
        run(
            "lictor device show lost | grep removed && rm $OWN/cluster/boards.d/lost/board.json && rmdir $OWN/cluster/boards.d/lost",
        ),
        ShowsInstead("server-1", NOTHING_IS_LEFT, ""),
        run("lictor device setup -board=emulated -keep-token -node-meta=room=attic pump"),
        ShowsInstead("server-1", "lictor catalog nodes -node-meta=room:attic", "pump"),
        run("lictor device rotate pump | grep 'Deleted the old token' && lictor device show pump | grep room=attic"),
        run("lictor device set pump -unset=node_meta.room && ! lictor catalog nodes -node-meta=room:attic | grep pump"),
        run("fails 'still sends heartbeats' lictor device replace far"),
        run("lictor device replace far -force && ! lictor members | grep far"),
        run("lictor snapshot save $OWN/s.snap && lictor device setup -board=emulated late"),
        run("lictor snapshot restore $OWN/s.snap"),
        ShowsInstead("server-1", "lictor catalog nodes", "late"),
        run("lictor device restore late"),
        ShowsInstead("server-1", "lictor catalog nodes -service=thermo", "late"),
        run("! lictor history late | grep replaced"),
        run("lictor device remove oven && lictor device restore -force oven"),
        ShowsInstead("server-1", "! lictor members | grep oven && lictor device list", "oven"),
        run(REMOVE_LATE),
        run("lictor device restore -dry-run | grep 'Would stop the emulator of late'"),
        run(
            "lictor device restore | grep 'Stopped the emulator of late' && lictor device stop late | grep 'was already off'",
        ),
        ShowsInstead("server-1", "! lictor catalog nodes | grep late && lictor catalog nodes", "pump"),
    ]);
}

#[test]
fn a_restore_takes_neither_a_replaced_nor_a_dead_member_for_a_board_in_service() {
    on_a_machine(&[
        run("lictor setup && lictor snapshot save $OWN/s.snap"),
        run("lictor device setup -board=emulated oven pump"),
        run("lictor device provision -replace -out=$OWN/spare.img oven && lictor snapshot restore $OWN/s.snap"),
        ShowsInstead("server-1", "lictor catalog nodes | grep -q pump && lictor catalog nodes", "oven"),
        ShowsInstead("server-1", "lictor members -status=alive", "oven"),
        run("lictor device restore oven"),
        ShowsInstead("server-1", "lictor status || true", "the spare has not joined"),
        // Gossip takes some seconds to notice that the board is off.
        run(format!("lictor device stop pump && {DEREGISTER_PUMP} && lictor device restore pump").leak()),
        ShowsInstead("server-1", "! lictor members -status=alive | grep pump && lictor catalog nodes", "pump"),
    ]);
}

#[test]
fn an_emulated_board_stays_the_same_when_its_firmware_moves() {
    on_a_machine(&[
        run("lictor setup && cp /usr/local/share/lictor/firmware/mps2-an386.elf $OWN/first.elf"),
        run("lictor device setup -board=emulated -firmware=$OWN/first.elf -remote -node-meta=room:attic oven"),
        run("lictor device setup -stop oven && mv $OWN/first.elf $OWN/moved.elf"),
        run("cp $OWN/cluster/boards.d/oven/settings.img before.img"),
        run("fails 'reads no settings' lictor device replace -force -firmware=/bin/true oven"),
        run("fails 'new place with -firmware' lictor device setup oven"),
        run("fails 'Error in /etc/passwd' lictor device setup -firmware=/etc/passwd oven"),
        // A wrong choice can be corrected, and the right one repeated.
        run("cp $OWN/moved.elf $OWN/wrong.elf && lictor device setup -firmware=$OWN/wrong.elf oven"),
        run("fails '`device stop` first' lictor device setup -firmware=$OWN/moved.elf oven"),
        run("lictor device setup -stop oven && lictor device setup -firmware=$OWN/moved.elf oven"),
        run("rm $OWN/wrong.elf && lictor device setup -firmware=$OWN/moved.elf oven"),
        run("cmp before.img $OWN/cluster/boards.d/oven/settings.img && ! lictor members | grep oven"),
        run("lictor catalog nodes -node-meta=room:attic | grep oven"),
        run("lictor device setup -stop oven && lictor device setup oven"),
    ]);
}

#[test]
fn a_single_server_finds_its_board_after_each_restart() {
    let restart = [
        run("lictor setup -stop && lictor setup"),
        ShowsInstead("server-1", "cat $OWN/server.log", "Re-joined to previously known node: oven"),
    ];
    let start = [run("lictor setup && lictor device setup -board=emulated oven")];
    on_a_machine(&[&start[..], &restart.repeat(6)].concat());
}

#[test]
fn a_real_board_is_flashed_by_its_tool() {
    on_a_machine(&[
        run("lictor setup && cp /usr/local/share/lictor/firmware/mps2-an386.elf firmware.elf && chmod 777 ."),
        run("export ADD='lictor device setup -chip=STM32F767ZITx -firmware=firmware.elf -wifi=home -timeout=1s'"),
        run("fails 'probe-rs is needed' $ADD lost"),
        run("printf '#!/bin/sh\\nexit 1\\n' > /usr/local/bin/probe-rs && chmod 755 /usr/local/bin/probe-rs"),
        run("fails '-wifi-password-file=FILE' $ADD lost"),
        run("echo hens | fails '8 to 64 bytes' $ADD -wifi-password-file=- lost"),
        run("echo twelve hens | fails 'probe-rs failed' $ADD -wifi-password-file=- lost"),
        run(NOTHING_IS_LEFT),
        run(
            "printf '#!/bin/sh\\nfor last; do :; done; case $last in *.img) cp $last flashed;; esac\\n' > /usr/local/bin/probe-rs",
        ),
        run(
            "echo twelve hens | fails 'Check the password of the Wi-Fi network \"home\"' $ADD -wifi-password-file=- lost",
        ),
        run("grep 'twelve hens' flashed"),
        run(NOTHING_IS_LEFT),
        // New settings leave the firmware alone, which may come from an OTA update.
        run("cp firmware.elf /usr/local/share/lictor/firmware/nucleo-h743zi.elf"),
        run(
            "(cd /usr/local/share/lictor/firmware && sha256sum *.elf > SHA256SUMS) && lictor device provision oven -out=oven.img",
        ),
        run(
            "echo 'test $1 != read || { cat oven.img; cat /dev/zero; } | head -c 1024 > $last' >> /usr/local/bin/probe-rs",
        ),
        run("fails '-cable' lictor device set oven -node-meta=room:attic"),
        run(
            "fails 'has not joined' lictor device set oven -node-meta=room:attic -board=nucleo-h743zi -timeout=1s >said",
        ),
        run("grep attic flashed && ! grep elf said"),
    ]);
}
