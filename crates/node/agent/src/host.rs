//! The memory, processors, system and disk of this machine, under the names that Consul reports.

use std::{fs, io};

use serde_json::{Value, json};

/// Returns the report as JSON, with the disk that holds `path`. This blocks.
///
/// A section that cannot be read is null, and `Errors` has the cause.
pub fn report(path: &str) -> String {
    let mut errors = Vec::new();
    let mut report = json!({});
    for (name, section) in [
        ("Memory", fs::read_to_string("/proc/meminfo").map(|text| memory(&text))),
        ("CPU", fs::read_to_string("/proc/cpuinfo").map(|text| processors(&text))),
        ("Host", fs::read_to_string("/proc/stat").map(|text| system(&text))),
        ("Disk", disk(path)),
    ] {
        report[name] = section.unwrap_or_else(|error| {
            errors.push(format!("{name}: {error}"));
            Value::Null
        });
    }
    report["CollectionTime"] = i64::try_from(jiff::Timestamp::now().as_nanosecond()).ok().into();
    report["Errors"] = (!errors.is_empty()).then_some(errors).into();
    report.to_string()
}

/// Returns the value of a line `name : value`; empty if there is none.
fn field<'a>(text: &'a str, name: &str) -> &'a str {
    let value = |line: &'a str| line.strip_prefix(name)?.trim_start().strip_prefix(':');
    text.lines().find_map(value).unwrap_or_default().trim()
}

fn percent(part: u64, total: u64) -> f64 {
    part as f64 * 100.0 / total.max(1) as f64
}

fn memory(meminfo: &str) -> Value {
    let bytes =
        |name| field(meminfo, name).trim_end_matches(" kB").parse::<u64>().unwrap_or(0) * 1024;
    let (total, available) = (bytes("MemTotal"), bytes("MemAvailable"));
    let used = total.saturating_sub(available);
    json!({
        "total": total,
        "available": available,
        "used": used,
        "usedPercent": percent(used, total),
        "free": bytes("MemFree"),
        "buffers": bytes("Buffers"),
        "cached": bytes("Cached"),
    })
}

fn processors(cpuinfo: &str) -> Value {
    let processor = |block: &str| {
        Some(json!({
            "cpu": field(block, "processor").parse::<u32>().ok()?,
            "vendorId": field(block, "vendor_id"),
            "model": field(block, "model"),
            "modelName": field(block, "model name"),
            "coreId": field(block, "core id"),
            "mhz": field(block, "cpu MHz").parse::<f64>().ok(),
        }))
    };
    cpuinfo.split("\n\n").filter_map(processor).collect()
}

fn system(stat: &str) -> Value {
    let names = rustix::system::uname();
    let boot = stat.lines().find_map(|line| line.strip_prefix("btime ")?.parse::<i64>().ok());
    json!({
        "hostname": names.nodename().to_string_lossy(),
        "os": std::env::consts::OS,
        "kernelVersion": names.release().to_string_lossy(),
        "kernelArch": names.machine().to_string_lossy(),
        "bootTime": boot,
        "uptime": boot.map(|boot| jiff::Timestamp::now().as_second() - boot),
    })
}

fn disk(path: &str) -> io::Result<Value> {
    let stats = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    let used = stats.f_blocks.saturating_sub(stats.f_bfree);
    Ok(json!({
        "path": path,
        "total": bytes(stats.f_blocks),
        "free": bytes(stats.f_bavail),
        "used": bytes(used),
        "usedPercent": percent(used, used.saturating_add(stats.f_bavail)),
        "inodesTotal": stats.f_files,
        "inodesFree": stats.f_ffree,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_files_of_linux() {
        let memory = memory("MemTotal:   4 kB\nMemAvailable:  1 kB\n");
        assert_eq!((&memory["used"], &memory["usedPercent"]), (&json!(3072), &json!(75.0)));
        let list = processors("processor\t: 0\n\nprocessor\t: 1\nmodel name\t: a\nmodel\t: 7\n\n");
        assert_eq!((&list[1]["model"], &list[2]), (&json!("7"), &Value::Null));
    }
}
