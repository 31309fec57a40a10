//! Describes this machine and this process. What these systems do not have is left out.

use std::{env::consts::OS, path::Path, process};

use serde_json::{Value, json};
use sysinfo::{CpuRefreshKind, Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::{
    os::{DiskSpace, MemoryUse, ProcessUse, host_name},
    time::unix_now,
};

/// The disk with the system.
const DISK: &str = if cfg!(windows) { r"C:\" } else { "/" };

/// What `GET /v1/agent/host` returns. The names are those of the library gopsutil, as in Consul.
pub fn describe_machine() -> Value {
    let mut system = System::new();
    system.refresh_memory();
    system.refresh_cpu_list(CpuRefreshKind::nothing().with_frequency());
    let percent = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 };
    let processors = system.cpus().iter().enumerate().map(|(number, cpu)| {
        json!({
            "cpu": number, "vendorId": cpu.vendor_id(), "modelName": cpu.brand(), "mhz": cpu.frequency(), "cores": 1,
        })
    });
    let (disk, errors) = match DiskSpace::at(Path::new(DISK)) {
        Ok(DiskSpace { all, free }) => {
            let used = all.saturating_sub(free);
            let disk =
                json!({ "path": DISK, "total": all, "free": free, "used": used, "usedPercent": percent(used, all) });
            (disk, Value::Null)
        }
        Err(error) => (Value::Null, json!([format!("{DISK}: {error}")])),
    };
    json!({
        "Memory": {
            "total": system.total_memory(), "available": system.available_memory(), "free": system.free_memory(),
            "used": system.used_memory(), "usedPercent": percent(system.used_memory(), system.total_memory()),
            "swaptotal": system.total_swap(), "swapfree": system.free_swap(),
        },
        "CPU": processors.collect::<Vec<_>>(),
        "Host": {
            "hostname": host_name(), "uptime": System::uptime(), "bootTime": System::boot_time(), "os": OS,
            "platform": System::name(), "platformVersion": System::os_version(),
            "kernelVersion": System::kernel_version(), "kernelArch": System::cpu_arch(),
        },
        "Disk": disk,
        "CollectionTime": unix_now().as_nanos() as u64,
        "Errors": errors,
    })
}

/// Asks for this process.
fn own<T>(read: impl FnOnce(&Process) -> T) -> Option<T> {
    let (mut system, own) = (System::new(), Pid::from_u32(process::id()));
    let kind = ProcessRefreshKind::nothing().with_memory().with_cpu();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), true, kind);
    system.process(own).map(read)
}

/// The memory that this process uses.
pub fn memory_use() -> Option<MemoryUse> {
    own(|process| MemoryUse { all: process.memory() as f64, private: None })
}

/// What else it uses.
pub fn process_use() -> Option<ProcessUse> {
    own(|process| ProcessUse {
        cpu: process.accumulated_cpu_time() as f64 / 1000.0,
        started: Some(process.start_time() as f64),
        virtual_memory: process.virtual_memory() as f64,
        descriptors: None,
    })
}
