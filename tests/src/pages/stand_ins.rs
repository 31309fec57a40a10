//! What the machines of a page lack: systemd, `sudo`, and the internet. Each constant is a command that installs a stand-in.
//!
//! They are only for quick tests. What depends on the real systemd belongs into the long test `first_year`.

/// A `systemctl` that runs the commands of the installed units, with their user and their directories.
pub const SYSTEMD: &str = r#"mkdir -p /run/systemd/system
cat > /usr/local/bin/systemctl <<'END'
#!/bin/sh
set -e
wants=/etc/systemd/system/sockets.target.wants
unit() { sed -z 's,\\\n, ,g; s,\$\$,$,g' /etc/systemd/system/"$1"; }
value() { unit "$1" | sed -n "s,^$2=[+-]*,,p" | sed 's,^[a-z/]*/bin/,,'; }
runs() { [ -e /run/lictor.pid ] && grep -qs '^State:.[^Z]' "/proc/$(cat /run/lictor.pid)/status"; }
stop() { if runs; then kill "$(cat /run/lictor.pid)"; while runs; do sleep 0.1; done; fi; rm -rf /run/lictor; }
start() {
  install -d -m 700 /var/lib/lictor && chown -R lictor /var/lib/lictor
  install -d -o lictor /run/lictor
  eval "$(value lictor.service ExecStartPre; value lictor.service Environment)"
  eval "set -- $(value lictor.service ExecStart)"
  caps='--inh-caps=+net_bind_service --ambient-caps=+net_bind_service'
  (umask 077; exec env -i PATH="$PATH" setsid setpriv --reuid=lictor --regid=lictor --clear-groups $caps "$@") </dev/null >>/var/log/lictor.log 2>&1 &
  echo $! > /run/lictor.pid
  until curl -s -o /dev/null http://127.0.0.1:8500/; do runs || { cat /var/log/lictor.log >&2; exit 1; }; sleep 0.1; done
}
[ "$(id -u)" = 0 ] || { echo 'Access denied' >&2; exit 1; }
echo "$*" >> /var/log/systemctl.log
case "$(echo "$*" | sed 's/--quiet //')" in
  'daemon-reload' | 'enable lictor' | 'enable --now lictor-backup.timer') ;;
  'enable --now lictor') runs || start ;;
  'restart lictor') stop; start ;;
  'enable --now lictor-'*.socket) ! runs || exit 1; for unit; do :; done; mkdir -p $wants; ln -s "../$unit" $wants ;;
  'stop lictor') stop ;;
  'disable --now'*' lictor')
    shift 3
    for unit; do test -e "/etc/systemd/system/$unit" -o "$unit" = lictor; rm -f "$wants/$unit"; done
    stop ;;
  'reload lictor') MAINPID=$(cat /run/lictor.pid); eval "$(value lictor.service ExecReload)" ;;
  'start lictor-backup')
    install -d -m 700 "/var/lib/$(value lictor-backup.service StateDirectory)"
    env -i PATH="$PATH" sh -aec "$(value lictor-backup.service Environment)
      . $(value lictor-backup.service EnvironmentFile)
      $(value lictor-backup.service ExecStart)" ;;
  *) echo "no stand-in for systemctl $*" >&2; exit 1 ;;
esac
END
chmod 755 /usr/local/bin/systemctl"#;

/// What the package `lictor` does when it is installed.
pub const PACKAGE: &str = concat!(
    "set -e; useradd --system --home-dir /var/lib/lictor lictor
    install -d -m 750 -g lictor /etc/lictor
    install -d /etc/consul.d /etc/systemd/system
    cp ",
    env!("CARGO_MANIFEST_DIR"),
    "/../packaging/lictor*.* /etc/systemd/system"
);

/// The users `reader` and `other`. From now on, `lictor` runs as `reader`, unless `sudo` or root's services call it.
/// `as-user USER COMMAND` runs a command as that user.
pub const USERS: &str = r#"set -e
useradd --home-dir /opt/home reader && chown reader: /opt/home /opt/work
useradd --home-dir /opt/other other && install -d -o other /opt/other
mkdir -p /opt/wrappers && cd /opt/wrappers
cat > as-user <<'END'
#!/bin/sh
user=$1; shift
exec setpriv --reuid="$user" --regid="$user" --clear-groups env HOME="$(getent passwd "$user" | cut -d: -f6)" PATH="${PATH#*:}" "$@"
END
printf '#!/bin/sh\nexec as-user reader lictor "$@"\n' > lictor
printf '#!/bin/sh\nif [ "$1" = -u ]; then shift; exec as-user "$@"; fi\nexec env HOME=/root SUDO_USER=reader SUDO_UID=$(id -u reader) SUDO_GID=$(id -g reader) PATH="${PATH#*:}" "$@"\n' > sudo
chmod 755 as-user lictor sudo"#;

/// `fails TEXT COMMAND…` succeeds if the command fails, and prints the text. It needs [`USERS`].
pub const FAILS: &str = r#"cat > /opt/wrappers/fails <<'END'
#!/bin/sh
text=$1; shift
if printed=$("$@" 2>&1); then echo "it has succeeded: $printed"; exit 1; fi
echo "$printed"; echo "$printed" | grep -qF -- "$text"
END
chmod 755 /opt/wrappers/fails"#;

/// Puts the programs of [`USERS`] in front of all others.
pub const USE_WRAPPERS: &str = "export PATH=/opt/wrappers:$PATH";

/// Makes this machine take itself for ntfy.sh, and trust the certificate of [`NTFY`].
pub const NTFY_NAME: &str = "set -e; mkdir ntfy && cd ntfy && lictor tls ca create && \
    lictor tls cert create -server -additional-dnsname=ntfy.sh && mkdir -p /etc/ssl/certs && \
    cat consul-agent-ca.pem >> /etc/ssl/certs/ca-certificates.crt && echo 127.0.0.1 ntfy.sh >> /etc/hosts";

/// Receives messages in place of ntfy.sh, and appends each to the file `alerts`. It runs until it is stopped.
pub const NTFY: &str = r#"python3 -c '
import http.server, ssl
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with open("alerts", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(200)
        self.end_headers()
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("ntfy/dc1-server-consul-0.pem", "ntfy/dc1-server-consul-0-key.pem")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 443), Receiver)
server.socket = tls.wrap_socket(server.socket, server_side=True)
open("alerts", "w").write("listening\n")
server.serve_forever()'"#;

/// Lets this machine resolve `.local` names, once [`AVAHI`] runs.
pub const USE_AVAHI: &str = "printf '[server]\\nenable-dbus=no\\nuse-ipv6=no\\n' > /etc/avahi/avahi-daemon.conf && \
    echo 'hosts: files mdns4_minimal [NOTFOUND=return] dns' > /etc/nsswitch.conf && : > /etc/resolv.conf";

/// The real Avahi, with the name of its machine. It runs until it is stopped.
pub const AVAHI: &str = "avahi-daemon --no-chroot --no-drop-root --no-rlimits 2>avahi.log";
