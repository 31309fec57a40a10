//! `device report`: reports to a gateway like a device that sleeps.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use agent_base::{dial, go_duration::parse_duration, text::decode_base64};
use agent_devices::PROMISE;
use agent_embedded::sleeping::{Datagrams, Device, Key, MAX_DATAGRAM, MAX_TEXT, Memory, PORT, Report, Status, report};
use clap::ArgMatches;
use tokio::time::Instant;

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, too_many},
    files::Files,
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device report",
    synopsis: "Sends a report as a sleeping device",
    usage: "[options] NAME [TEXT]",
    about: "Sends one report of the device NAME to a gateway, for tests and scripts. TEXT becomes the output of its \
            health check. Prints the settings that {cmd} device add has given it.\n\n\
            $ {cmd} device report -key-file=kitchen.key -within=300s kitchen 'battery=83 temp=21.5'",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("key-file", "file", "File with the key of the device. \"-\" is standard input."),
                flags::text("within", "duration", {
                    "Deadline for the next report, from 5s to 720h. The device is critical if it misses the deadline. \
                     With 0 the device leaves. The default is 300s."
                }),
                flags::text("status", "status", "passing (default), warning or critical."),
                flags::text("gateway", "address", {
                    "Address of the gateway, or 255.255.255.255 for all in this network. The default is 127.0.0.1:8304."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// The socket of the device.
struct Socket {
    socket: UdpSocket,
    gateway: SocketAddr,
    /// Why the last datagram could not be sent.
    error: Option<std::io::Error>,
}

impl Datagrams for Socket {
    fn send(&mut self, datagram: &[u8]) {
        self.error = self.socket.send_to(datagram, self.gateway).err();
    }

    fn receive(&mut self, buffer: &mut [u8], milliseconds: u32) -> Option<usize> {
        self.socket.set_read_timeout(Some(Duration::from_millis(milliseconds.into()))).ok()?;
        loop {
            match self.socket.recv_from(buffer) {
                Ok((len, _)) => return Some(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return None,
            }
        }
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let (name, text) = match args.as_slice() {
        [] => return Err("Missing NAME argument".into()),
        [name] => (name, ""),
        [name, text] => (name, text.as_str()),
        more => return Err(too_many(2, more.len())),
    };
    let Some(file) = flags::value(matches, "key-file") else {
        return Err(Failure::Usage("The flag -key-file is needed.".to_owned()));
    };
    if text.len() > MAX_TEXT {
        return Err(format!("The text has {} bytes: use at most {MAX_TEXT}", text.len()).into());
    }
    let key = key(file, &Files::new(context.input).read(file)?)?;
    let within = within(flags::value(matches, "within").unwrap_or("300s"))?;
    let status = match flags::value(matches, "status") {
        None | Some("" | "passing") => Status::Passing,
        Some("warning") => Status::Warning,
        Some("critical") => Status::Critical,
        Some(other) => return Err(format!("-status {other}: use passing, warning or critical").into()),
    };
    let given = flags::value(matches, "gateway").filter(|given| !given.is_empty()).unwrap_or("127.0.0.1");
    let mut socket = open(given).map_err(|error| format!("Error reporting to {given}: {error}"))?;
    let (device, mut buffer) = (Device { name, key: &key }, [0; MAX_DATAGRAM]);
    let outcome = report(&device, &mut Memory::default(), &mut socket, &Report { status, within, text }, &mut buffer);
    let gateway = socket.gateway;
    match (outcome.settings, socket.error) {
        (Some([]), _) => context.say(&format!("Reported device: {name}")),
        (Some(settings), _) => context.say(&String::from_utf8_lossy(settings)),
        (None, Some(error)) => return Err(format!("Error reporting to {gateway}: {error}").into()),
        (None, None) => {
            return Err(format!(
                "No gateway has answered at {gateway}. Does an agent with the setting lictor {{ devices {{}} }} run there? If it \
                 does, its log says why it ignores the report"
            )
            .into());
        }
    }
    Ok(())
}

/// Reads a key: its 32 bytes, or the text that `device add` prints.
pub(crate) fn key(file: &str, bytes: &[u8]) -> Result<Key, String> {
    let decoded = bytes.try_into().ok().or_else(|| decode_base64(bytes.trim_ascii()).ok()?.try_into().ok());
    decoded.ok_or_else(|| format!("Error in {file}: it is not a device key from `device add`"))
}

/// Reads a promise, and returns it in seconds.
fn within(text: &str) -> Result<u32, String> {
    let span = parse_duration(text).map_err(|error| format!("-within: {error}"))?;
    let seconds =
        u32::try_from(span.0 / 1_000_000_000).ok().filter(|seconds| *seconds == 0 || PROMISE.contains(seconds));
    seconds.filter(|seconds| *seconds > 0 || span.0 == 0).ok_or_else(|| format!("-within {text}: use 5s to 720h, or 0"))
}

/// Opens a socket for a gateway with this address, whose port may be missing.
fn open(gateway: &str) -> std::io::Result<Socket> {
    let with_port = dial::host_and_port(gateway).ok().filter(|_| gateway.parse::<Ipv6Addr>().is_err());
    let (host, port) = with_port.unwrap_or((gateway, PORT));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let gateway = runtime.block_on(dial::resolve(host, port, Instant::now() + dial::TIMEOUT))?[0];
    let own: SocketAddr =
        if gateway.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(own)?;
    socket.set_broadcast(true)?;
    Ok(Socket { socket, gateway, error: None })
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use agent_embedded::sleeping::{Answer, Sealed};

    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn a_report_is_answered_with_the_settings() {
        let gateway = UdpSocket::bind("127.0.0.1:0").unwrap();
        gateway.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let address = format!("-gateway={}", gateway.local_addr().unwrap());
        let answering = std::thread::spawn(move || {
            let mut buffer = [0; MAX_DATAGRAM];
            let (len, from) = gateway.recv_from(&mut buffer).unwrap();
            let report = Sealed::parse(&mut buffer[..len]).unwrap();
            let (tag, count) = (report.tag, report.count);
            let opened = report.open(&[b'k'; 32]).unwrap();
            assert_eq!((opened.status, opened.within, opened.text), (Status::Warning, 60, &b"battery=3"[..]));
            let len = Answer::Accepted { count, settings: b"led=off" }.encode(&[b'k'; 32], &[1; 8], &tag, &mut buffer);
            gateway.send_to(&buffer[..len], from).unwrap();
        });
        let args =
            ["device", "report", "-key-file=-", "-within=1m", "-status=warning", &address, "kitchen", "battery=3"];
        let ran = run_with(Product::Lictor, &args, &[], &"k".repeat(32));
        answering.join().unwrap();
        assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "led=off\n", ""));
    }

    #[test]
    fn keys_are_bytes_or_base64() {
        assert_eq!(key("f", &[9; 32]), Ok([9; 32]));
        assert_eq!(key("f", b"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").unwrap()[31], 31);
        assert!(key("f", b"led=off").unwrap_err().starts_with("Error in f: it is not a device key"));
    }

    #[test]
    fn promises_have_limits() {
        for (text, seconds) in
            [("5s", Some(5)), ("720h", Some(2_592_000)), ("0", Some(0)), ("4s", None), ("721h", None)]
        {
            assert_eq!(within(text).ok(), seconds, "{text}");
        }
        assert!(within("10ms").is_err() && within("-5s").is_err() && within("soon").is_err());
    }

    #[test]
    fn usage() {
        let ran = |args: &[&str]| run_with(Product::Lictor, &[&["device", "report"], args].concat(), &[], "").err;
        assert_eq!(ran(&[]), "Missing NAME argument\n");
        assert!(ran(&["kitchen"]).starts_with("The flag -key-file is needed."));
        assert!(ran(&["-key-file=-", "-status=ill", "kitchen"]).starts_with("Error in -: it is not a device key"));
    }
}
