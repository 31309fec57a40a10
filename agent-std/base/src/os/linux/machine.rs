//! Describes this machine, from the files of Linux.

use std::{collections::HashMap, fs};

use rustix::{fs::statvfs, system::uname};
use serde_json::{Value, json};

use crate::time::unix_now;

/// Values of `/proc/meminfo` that are returned as they are, apart from the unit: gopsutil's name, and then the
/// kernel's.
const MEMORY: [(&str, &str); 27] = [
    ("total", "MemTotal"),
    ("available", "MemAvailable"),
    ("free", "MemFree"),
    ("active", "Active"),
    ("inactive", "Inactive"),
    ("buffers", "Buffers"),
    ("writeback", "Writeback"),
    ("dirty", "Dirty"),
    ("writebacktmp", "WritebackTmp"),
    ("shared", "Shmem"),
    ("slab", "Slab"),
    ("sreclaimable", "SReclaimable"),
    ("sunreclaim", "SUnreclaim"),
    ("pagetables", "PageTables"),
    ("swapcached", "SwapCached"),
    ("commitlimit", "CommitLimit"),
    ("committedas", "Committed_AS"),
    ("hightotal", "HighTotal"),
    ("highfree", "HighFree"),
    ("lowtotal", "LowTotal"),
    ("lowfree", "LowFree"),
    ("swaptotal", "SwapTotal"),
    ("swapfree", "SwapFree"),
    ("mapped", "Mapped"),
    ("hugepagestotal", "HugePages_Total"),
    ("hugepagesfree", "HugePages_Free"),
    ("hugepagesize", "Hugepagesize"),
];

/// Files that may contain the id of the machine. The last one is different after every boot.
const IDS: [&str; 3] = ["/sys/class/dmi/id/product_uuid", "/etc/machine-id", "/proc/sys/kernel/random/boot_id"];

/// What `GET /v1/agent/host` returns. The names are those of the library gopsutil, as in Consul.
pub fn describe_machine() -> Value {
    let mut errors = Vec::new();
    let mut read = |path: &str| {
        fs::read_to_string(path).unwrap_or_else(|error| {
            errors.push(format!("{path}: {error}"));
            String::new()
        })
    };
    let (meminfo, cpuinfo, mounts) = (read("/proc/meminfo"), read("/proc/cpuinfo"), read("/proc/self/mounts"));
    let system = system(&read("/proc/uptime"), &cpuinfo);
    let disk = disk(&mounts).unwrap_or_else(|error| {
        errors.push(format!("/: {error}"));
        Value::Null
    });
    json!({
        "Memory": memory(&meminfo), "CPU": processors(&cpuinfo), "Host": system, "Disk": disk,
        "CollectionTime": unix_now().as_nanos() as u64,
        "Errors": if errors.is_empty() { Value::Null } else { errors.into() },
    })
}

/// Parses lines of the form `name: value`, as the kernel writes them.
fn pairs(text: &str) -> HashMap<&str, &str> {
    text.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name.trim(), value.trim())).collect()
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Returns how the memory is used. All values are in bytes, except for the numbers of huge pages.
fn memory(meminfo: &str) -> Value {
    let known = pairs(meminfo);
    let number = |name: &str| {
        let (number, unit) = known.get(name)?.split_once(' ').unwrap_or((known.get(name)?, ""));
        Some(number.parse::<u64>().ok()? * if unit == "kB" { 1024 } else { 1 })
    };
    let of = |name: &str| number(name).unwrap_or_default();
    let cached = of("Cached") + of("SReclaimable");
    let used = of("MemTotal").saturating_sub(of("MemFree") + of("Buffers") + cached);
    let mut memory = json!({
        "cached": cached, "used": used, "usedPercent": percent(used, of("MemTotal")), "wired": 0, "laundry": 0,
        "vmalloctotal": of("VmallocTotal"), "vmallocused": of("VmallocUsed"), "vmallocchunk": of("VmallocChunk"),
    });
    for (name, kernels) in MEMORY {
        memory[name] = of(kernels).into();
    }
    memory
}

/// Returns one entry for each processor that the system sees.
fn processors(cpuinfo: &str) -> Vec<Value> {
    let blocks = cpuinfo.split("\n\n").map(pairs).filter(|block| block.contains_key("processor"));
    let describe = |block: HashMap<&str, &str>| {
        let text = |name: &str| block.get(name).copied().unwrap_or_default();
        let number = |name: &str| text(name).split(' ').next().and_then(|word| word.parse().ok()).unwrap_or(0.0_f64);
        // On ARM, the kernel calls this field `Features`.
        let flags = if block.contains_key("flags") { text("flags") } else { text("Features") };
        json!({
            "cpu": number("processor") as u32, "vendorId": text("vendor_id"), "family": text("cpu family"),
            "model": text("model"), "stepping": number("stepping") as u32, "physicalId": text("physical id"),
            "coreId": text("core id"), "cores": 1, "modelName": text("model name"), "mhz": number("cpu MHz"),
            "cacheSize": number("cache size") as u32, "flags": flags.split_whitespace().collect::<Vec<_>>(),
            "microcode": text("microcode"),
        })
    };
    blocks.map(describe).collect()
}

fn system(uptime: &str, cpuinfo: &str) -> Value {
    let kernel = uname();
    let uptime = uptime.split(['.', ' ']).next().and_then(|seconds| seconds.parse::<u64>().ok()).unwrap_or_default();
    let names = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.file_name());
    let processes = names.filter(|name| name.to_string_lossy().bytes().all(|digit| digit.is_ascii_digit())).count();
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let about = |name: &str| {
        let value = release.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().trim_matches(['"', '\'']).to_owned()
    };
    let family = about("ID_LIKE").split(' ').next().filter(|family| !family.is_empty()).map(str::to_owned);
    let id = IDS.iter().find_map(|path| fs::read_to_string(path).ok()).unwrap_or_default();
    json!({
        "hostname": kernel.nodename().to_string_lossy(), "uptime": uptime, "bootTime": unix_now().as_secs().saturating_sub(uptime),
        "procs": processes, "os": std::env::consts::OS, "platform": about("ID"),
        "platformFamily": family.unwrap_or_else(|| about("ID")), "platformVersion": about("VERSION_ID"),
        "kernelVersion": kernel.release().to_string_lossy(), "kernelArch": kernel.machine().to_string_lossy(),
        "virtualizationSystem": "",
        "virtualizationRole": if cpuinfo.contains(" hypervisor") { "guest" } else { "" },
        "hostid": uuid(id.trim().to_lowercase()),
    })
}

/// Adds the dashes to an id that has none, like the one in `/etc/machine-id`.
fn uuid(id: String) -> String {
    match id.len() {
        32 if id.is_ascii() => {
            format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..])
        }
        _ => id,
    }
}

/// Returns how much of the disk with the root directory is used.
fn disk(mounts: &str) -> rustix::io::Result<Value> {
    let disk = statvfs("/")?;
    let (free, used) = (disk.f_bavail * disk.f_frsize, (disk.f_blocks - disk.f_bfree) * disk.f_frsize);
    let nodes = disk.f_files - disk.f_ffree;
    // A later mount hides an earlier one at the same path.
    let kind = mounts.lines().rev().find_map(|line| {
        let mut words = line.split(' ').skip(1);
        words.next().filter(|mount_point| *mount_point == "/").and_then(|_| words.next())
    });
    Ok(json!({
        "path": "/", "fstype": kind.unwrap_or_default(), "total": disk.f_blocks * disk.f_frsize, "free": free,
        "used": used, "usedPercent": percent(used, used + free), "inodesTotal": disk.f_files, "inodesUsed": nodes,
        "inodesFree": disk.f_ffree, "inodesUsedPercent": percent(nodes, disk.f_files),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_counted_as_consul_does() {
        let memory = memory(
            "MemTotal:  1000 kB\nMemFree:  300 kB\nBuffers: 100 kB\nCached:  200 kB\nSReclaimable: 150 kB\nHugePages_Total:  2\n",
        );
        assert_eq!((&memory["total"], &memory["cached"]), (&json!(1_024_000), &json!(350 * 1024)));
        assert_eq!((&memory["used"], &memory["usedPercent"]), (&json!(250 * 1024), &json!(25.0)));
        assert_eq!((&memory["hugepagestotal"], &memory["lowfree"]), (&json!(2), &json!(0)));
    }

    #[test]
    fn processors_have_their_own_entries() {
        let text = "processor\t: 0\nvendor_id\t: A\ncpu MHz\t\t: 2445.5\ncache size\t: 512 KB\nflags\t\t: fpu de\n\n\
                    processor\t: 1\nFeatures\t: fp asimd\n\nHardware\t: x\n";
        let found = processors(text);
        assert_eq!(found.len(), 2);
        assert_eq!((&found[0]["mhz"], &found[0]["cacheSize"]), (&json!(2445.5), &json!(512)));
        assert_eq!((&found[0]["flags"], &found[1]["flags"]), (&json!(["fpu", "de"]), &json!(["fp", "asimd"])));
    }

    #[test]
    fn ids_have_dashes() {
        let id = "3d1219c7-c4c5-404a-aa1f-6d2a48adfda4";
        assert_eq!((uuid(id.replace('-', "")), uuid(id.to_owned())), (id.to_owned(), id.to_owned()));
    }

    #[test]
    fn this_machine_is_described() {
        let host = describe_machine();
        assert_eq!(host["Errors"], Value::Null, "{host}");
        assert!(host["Memory"]["total"].as_u64() > Some(1 << 20) && !host["CPU"].as_array().unwrap().is_empty());
        assert!(host["Disk"]["total"].as_u64() >= host["Disk"]["free"].as_u64());
        assert!(host["Host"]["procs"].as_u64() > Some(0) && host["Host"]["bootTime"].as_u64() > Some(0));
    }
}
