//! The archive of the library for C, unpacked outside of the repository: its example, its libraries, and two emulated
//! boards that are built from it with CMake. One is a Cortex-M4 with FreeRTOS and lwIP, the other an RV32IMC with lwIP alone.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
    time::Duration,
};

use agent_embedded::provision::{MAX_IMAGE, Settings};
use agent_tests::{
    Result,
    c_board::{Board, LIBC_ERRNO, MPS2, SOURCES, VIRT},
    c_device::{self, Device, NAME, Trial, finds_thermo, source},
    cli::{is_refused, output},
    cluster::{Builder, Cluster, Router, Status},
    keep_figures,
    peers::root,
    process::Process,
    wait, xtask,
};
use base64::Engine as _;
use serde_json::json;
use tempfile::TempDir;

/// The limits on a Cortex-M4, in bytes: flash without log texts, RAM for 16 members, and stack.
const FLASH: usize = 161_280;
const RAM: usize = 41_000;
const STACK: usize = 8 * 1024;
/// What OTA updates may add on a Cortex-M0+.
const OTA_FLASH: usize = 40_000;
const OTA_RAM: usize = 6_000;

const ARM: &str = "arm-none-eabi-";
const RISCV: &str = "riscv64-unknown-elf-";
const VARIANTS: [&str; 2] = ["lictor", "lictor_quiet"];

/// The archive.
static ARCHIVE: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = output(xtask::command().args(["package", "--c"])).expect("the archive is built");
    Path::new(folder.trim()).join(format!("lictor-c-{}.tar.gz", env!("CARGO_PKG_VERSION")))
});

/// Returns a new folder with the files of the archive.
fn unpack() -> Result<TempDir> {
    let folder = tempfile::tempdir()?;
    output(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(&*ARCHIVE).current_dir(folder.path()))?;
    Ok(folder)
}

/// The bytes of flash and of static RAM of a library.
fn size(tools: &str, library: &Path) -> Result<(usize, usize)> {
    let table = output(Command::new(format!("{tools}size")).arg(library))?;
    let numbers = table.lines().nth(1).ok_or("no sizes")?.split_whitespace().take(3).map(str::parse);
    match numbers.collect::<std::result::Result<Vec<usize>, _>>()?[..] {
        [text, data, bss] => Ok((text + data, data + bss)),
        _ => Err(table.into()),
    }
}

#[test]
fn the_example_builds_with_cmake_and_joins() {
    let archive = unpack().unwrap();
    for arguments in [["-B", "build"], ["--build", "build"]] {
        output(Command::new("cmake").args(arguments).current_dir(archive.path())).unwrap();
    }
    c_device::example_joins(&archive.path().join("build/thermometer")).unwrap();
}

#[test]
fn the_guide_works_as_printed() {
    use agent_tests::pages::{
        Part,
        Step::{Instead, Runs, SetUp, Shows, Skips, Starts},
    };
    const ONE: &[&str] = &["server-1"];
    const FIRMWARE: &str = "the firmware of the other tests does the same";
    let steps = vec![
        ("", SetUp),
        ("", Instead(ONE, format!("cp {} lictor-c-{}.tar.gz", ARCHIVE.display(), env!("CARGO_PKG_VERSION")).leak())),
        ("static char memory", Skips(FIRMWARE)),
        ("tar", Runs(ONE)),
        ("cd", Runs(ONE)),
        ("", Instead(ONE, "chown reader .")),
        ("cmake", Runs(ONE)),
        ("cmake", Runs(ONE)),
        ("lictor device provision", Runs(ONE)),
        ("ADDRESS=127.0.0.2", Starts(ONE)),
        ("dig", Shows("server-1", "127.0.0.2")),
        ("lictor device list", Shows("server-1", "passing")),
        ("set(LICTOR_PORT", Skips(FIRMWARE)),
        ("#include", Skips(FIRMWARE)),
        ("__attribute__", Skips("the test `c_library` makes these calls")),
        ("__attribute__", Skips("the test `pico_sdk` has such a handler")),
        ("static const lictor_product", Skips("the test `c_updates` has such firmware")),
    ];
    Part { page: "docs/c-library.md", heading: "", machines: ONE, steps: steps.leak() }.follow(&[]).unwrap();
}

#[test]
fn the_libraries_are_small_and_have_nothing_else() {
    let archive = unpack().unwrap();
    let mut figures = String::new();
    let host = format!("linux-{}", std::env::consts::ARCH);
    for (processor, tools) in [("cortex-m0", ARM), ("cortex-m3", ARM), ("rv32imc", RISCV), (&host, "")] {
        let mut sizes = Vec::new();
        for variant in ["lictor", "lictor_quiet", "lictor_ota"] {
            let library = archive.path().join(format!("lib/{processor}/lib{variant}.a"));
            c_device::check_symbols(archive.path(), &library, tools).unwrap();
            let bytes = String::from_utf8_lossy(&fs::read(&library).unwrap()).into_owned();
            assert!(!bytes.contains(&*root().to_string_lossy()), "{} names our folder", library.display());
            let (flash, ram) = size(tools, &library).unwrap();
            figures += &format!("lib{variant}.a for {processor}: {flash} bytes of flash, {ram} of static RAM\n");
            assert!((processor, variant) != ("cortex-m3", "lictor_quiet") || flash <= FLASH, "{figures}");
            sizes.push((flash, ram));
        }
        let (flash, ram) = (sizes[2].0 - sizes[0].0, sizes[2].1 - sizes[0].1);
        assert!(processor != "cortex-m0" || flash <= OTA_FLASH && ram <= OTA_RAM, "{figures}");
    }
    keep_figures("c-library", &figures).unwrap();
}

#[test]
fn the_libraries_link_with_every_floating_point_abi_of_arm() {
    const ARM_LIBC: &str = "--specs=nosys.specs";
    const RISCV_LIBC: &str = "--specs=picolibc.specs";
    let archive = unpack().unwrap();
    for (processor, tools, flags) in [
        ("cortex-m0", ARM, &[ARM_LIBC, "-mcpu=cortex-m0plus"][..]),
        ("cortex-m0", ARM, &[ARM_LIBC, "-mcpu=cortex-m23"]),
        ("cortex-m0", ARM, &[ARM_LIBC, "-mcpu=cortex-m4", "-mfloat-abi=hard"]),
        ("cortex-m3", ARM, &[ARM_LIBC, "-mcpu=cortex-m3"]),
        ("cortex-m3", ARM, &[ARM_LIBC, "-mcpu=cortex-m33", "-mfloat-abi=softfp"]),
        ("cortex-m3", ARM, &[ARM_LIBC, "-mcpu=cortex-m7", "-mfloat-abi=hard"]),
        ("rv32imc", RISCV, &[RISCV_LIBC, "-march=rv32imac", "-mabi=ilp32"]),
    ] {
        let library = archive.path().join(format!("lib/{processor}/liblictor.a"));
        let needed =
            output(Command::new(format!("{tools}nm")).args(["-u", "--format=just-symbols"]).arg(&library)).unwrap();
        // It never runs, so any address will do for the port.
        let port = needed.lines().filter(|name| name.starts_with("lictor_port_"));
        let mut gcc = Command::new(format!("{tools}gcc"));
        gcc.args(flags).args(["-Iinclude", "-Wl,--defsym=__flash_size=1M,--defsym=__ram_size=1M"]);
        gcc.args(port.map(|name| format!("-Wl,--defsym={name}=main")));
        output(gcc.arg(source("requires.c")).arg(&library).current_dir(archive.path())).unwrap();
    }
}

#[test]
fn the_ports_refuse_the_default_limits_of_lwip() {
    let archive = unpack().unwrap();
    for (port, options, limit) in [
        ("sockets.c", "#define LWIP_ERRNO_STDINCLUDE 1", "MEMP_NUM_NETCONN"),
        ("lwip_raw.c", "#define NO_SYS 1", "MEMP_NUM_TCP_PCB"),
    ] {
        fs::write(archive.path().join("include/lwipopts.h"), options).unwrap();
        let mut gcc = Command::new("arm-none-eabi-gcc");
        gcc.args(["-E", "-o", "port.i", "-DLICTOR_LWIP", "-Iinclude"]).arg(format!("port/{port}"));
        gcc.arg("-I").arg(SOURCES.join("lwip/src/include")).arg("-I").arg(source("board"));
        is_refused(output(gcc.current_dir(archive.path())), &format!("Lictor needs {limit}")).unwrap();
    }
}

#[test]
fn lwip_spends_little_on_dead_neighbours() -> Result<()> {
    simulate("neighbours.c", &[])
}

#[test]
fn the_help_for_foreign_networks_leaves_the_firmware_alone() -> Result<()> {
    simulate("foreign.c", &["-DFULL_SEGMENTS", "-fsanitize=address"])
}

/// Runs a program of `tests/c` on this machine, with lwIP and `lwip_raw.c`.
fn simulate(file: &str, flags: &[&str]) -> Result<()> {
    let archive = unpack()?;
    let lwip = SOURCES.join("lwip/src");
    let mut cc = Command::new("cc");
    cc.args(["-DNO_SYS=1", "-Iinclude", "-o", "program", "port/lwip_raw.c"]).arg(source(file)).args(flags);
    cc.arg("-I").arg(lwip.join("include")).arg("-I").arg(source("board")).arg(lwip.join("netif/ethernet.c"));
    for folder in ["core", "core/ipv4"] {
        let files = fs::read_dir(lwip.join(folder))?.flatten().map(|file| file.path());
        cc.args(files.filter(|file| file.extension() == Some("c".as_ref())));
    }
    output(cc.current_dir(archive.path()))?;
    assert_eq!(output(&mut Command::new(archive.path().join("program")))?, "all right\n");
    Ok(())
}

#[test]
fn the_ports_for_lwip_forget_the_result_of_a_look_up_that_was_given_up() -> Result<()> {
    let archive = unpack()?;
    for (port, has_no_system) in [("lwip_raw.c", 1), ("sockets.c", 0)] {
        let mut cc = Command::new("cc");
        cc.args(["-DLICTOR_LWIP", "-DLICTOR_PLAIN_ARP", "-ffunction-sections", "-fdata-sections", "-Wl,--gc-sections"]);
        cc.args([format!("-D{LIBC_ERRNO}"), format!("-DNO_SYS={has_no_system}"), format!("port/{port}")]);
        cc.args(["-std=c11", "-Iinclude", "-o", "program"]).arg(source("lookups.c"));
        for folder in [SOURCES.join("lwip/src/include"), source("board")] {
            cc.arg("-I").arg(folder);
        }
        output(cc.current_dir(archive.path()))?;
        assert_eq!(output(&mut Command::new(archive.path().join("program")))?, "all right\n");
    }
    Ok(())
}

/// Starts the firmware `elf` behind `router`.
fn start(board: &Board, elf: &Path, router: &Router, input: &Path, log: &Path) -> Result<Process> {
    board.start(elf, 1, &router.plug(1)?, input, log)
}

/// Starts a cluster with a network for the board, whose frames are recorded.
fn start_recorded(builder: Builder<'_>) -> Result<Cluster> {
    let cluster = builder.router().start()?;
    cluster.router().switch.start_recording();
    // lwIP counts leases in minutes.
    cluster.router().gateway.set_lease(Duration::from_secs(3600));
    Ok(cluster)
}

/// Returns the most stack that the board has used, and the memory that it lends.
fn in_the_secure_cluster(board: &Board, elf: &Path) -> Result<(usize, usize)> {
    let cluster = start_recorded(Cluster::secure())?;
    let Router { switch, gateway, .. } = cluster.router();
    let launch = |input: &Path, log: &Path| start(board, elf, cluster.router(), input, log);
    let mut trial = Trial::start(&cluster, &launch, gateway.address_of(1).into())?;
    trial.uses_everything(board.name)?;
    let stack: usize = trial.device.last("stack ")?.parse()?;
    trial.survives_a_rotation()?;
    trial.leaves()?;
    for secret in [Settings::decode(&trial.page)?.token, "Catalog.", "21 degrees"] {
        wait::check(!switch.has_carried(secret.as_bytes()), || "the traffic has a token or a call".into())?;
    }
    Ok((stack.max(trial.device.last("stack ")?.parse()?), trial.device.last("memory ")?.parse()?))
}

/// The board finds a server of Consul by its host name, and follows a new address. Returns the stack that it has used.
fn beside_consul(board: &Board, elf: &Path) -> Result<usize> {
    let cluster = start_recorded(c_device::consul())?;
    let consul = cluster.server();
    let Router { switch, gateway, .. } = cluster.router();
    gateway.set_name("consul.lan", consul.gossip().ip());
    let seed = format!("consul.lan:{}", consul.gossip().port());
    let key = base64::engine::general_purpose::STANDARD.decode(c_device::KEY)?;
    let settings = Settings { node_name: NAME, seeds: [&*seed].into(), keys: [&key[..]].into(), ..Settings::default() };
    let mut page = [0xff; MAX_IMAGE];
    settings.encode(&mut page)?;
    let device = Device::start(&|input, log| start(board, elf, cluster.router(), input, log), &page, &[])?;
    finds_thermo(consul.dns(), &[gateway.address_of(1).into()])?;
    wait::check(switch.has_carried(b"21 degrees"), || "the recording misses plain text".into())?;

    gateway.renumber(1, 100);
    let moved: IpAddr = gateway.address_of(1).into();
    consul.http.put("/v1/kv/order", "renew")?;
    finds_thermo(consul.dns(), &[moved])?;
    consul.http.put("/v1/kv/order", "leave")?;
    device.says("stopped")?;
    c_device::node(&cluster).wait_for_status(Status::Left)?;
    Ok(device.last("stack ")?.parse()?)
}

/// Returns the archive, and the folder in it with the board's firmware. Without `processor`, CMake chooses the library.
fn build(board: &Board, processor: &str, errno: &str) -> Result<(TempDir, PathBuf)> {
    let archive = unpack()?;
    let options = [format!("-DLICTOR_PROCESSOR={processor}"), format!("-DERRNO={errno}")];
    let build = board.build(archive.path(), &options, &["lictor.elf", "lictor_quiet.elf"])?;
    Ok((archive, build))
}

fn runs(board: &Board) -> Result<()> {
    let (_archive, build) = build(board, "", LIBC_ERRNO)?;
    let mut figures = String::new();
    for variant in VARIANTS {
        let elf = build.join(format!("{variant}.elf"));
        let (mut stack, memory) = in_the_secure_cluster(board, &elf)?;
        if variant == "lictor" {
            stack = stack.max(beside_consul(board, &elf)?);
        }
        figures += &format!("lib{variant}.a on {}: {stack} bytes of stack, {memory} for 16 members\n", board.name);
        wait::check(stack <= STACK && memory <= RAM, || figures.clone())?;
    }
    keep_figures(&format!("c-library-{}", board.name), &figures)
}

#[test]
fn a_cortex_m4_with_freertos_is_a_member() {
    runs(&MPS2).unwrap();
}

#[test]
fn the_library_for_every_cortex_m_runs_in_hard_float_firmware() {
    let (_archive, build) = build(&MPS2, "cortex-m0", LIBC_ERRNO).unwrap();
    let (stack, _) = in_the_secure_cluster(&MPS2, &build.join("lictor.elf")).unwrap();
    assert!(stack <= STACK, "{stack}");
    keep_figures("c-library-m0", &format!("liblictor.a for cortex-m0 on mps2: {stack} bytes of stack\n")).unwrap();
}

#[test]
fn a_risc_v_without_an_operating_system_is_a_member() {
    runs(&VIRT).unwrap();
}

/// The board checks a host that is off, also by a name for which the name server stops answering.
#[test]
fn a_board_with_freertos_goes_on_beside_a_dead_host_and_a_silent_name_server() -> Result<()> {
    let (_archive, build) = build(&MPS2, "", LIBC_ERRNO)?;
    let cluster = start_recorded(Cluster::secure())?;
    let Router { switch, gateway, .. } = cluster.router();
    gateway.set_name("printer.lan", gateway.address_of(9).into());
    let check = |id: &str, target: String| json!({ "id": id, "name": id, "tcp": target, "interval": "1s" });
    let checks =
        [check("printer", format!("{}:9100", gateway.address_of(9))), check("named", "printer.lan:9100".into())];
    fs::write(cluster.path("kitchen.json"), json!({ "name": NAME, "checks": checks }).to_string())?;
    cluster.run("device provision -cluster=cluster -watch-key=order -out=page kitchen.json")?;
    let launch = |input: &Path, log: &Path| start(&MPS2, &build.join("lictor.elf"), cluster.router(), input, log);
    let _device = Device::start(&launch, &fs::read(cluster.path("page"))?, &[])?;
    // It fails before the check's timeout.
    c_device::node(&cluster).wait_for_output("named", "printer.lan:9100: connection failed")?;

    gateway.silence_dns();
    let all_is_well = || cluster.shows_check(NAME, "serfHealth", "passing");
    wait::holds("the first minute", Duration::from_secs(60), all_is_well)?;
    switch.start_recording();
    wait::holds("the second minute", Duration::from_secs(60), all_is_well)?;
    let broadcasts = switch.count_arp_broadcasts(gateway.address_of(9));
    assert!((1..=5).contains(&broadcasts), "{broadcasts}");
    assert!(switch.has_carried(b"\x07printer\x03lan"), "the name server is still asked");
    Ok(())
}

/// As with STM32Cube's settings.
#[test]
fn both_ports_work_with_the_errno_of_lwip() {
    for board in [&MPS2, &VIRT] {
        let (_archive, build) = build(board, "", "LWIP_PROVIDE_ERRNO").unwrap();
        let stack = beside_consul(board, &build.join("lictor.elf")).unwrap();
        assert!(stack <= STACK, "{stack}");
    }
}
