//! The memory limit of a Linux control group, in both versions.
//!
//! The formats are those of cgroups(7), proc_pid_mountinfo(5), and the kernel's `admin-guide/cgroup-v2.rst` and
//! `admin-guide/cgroup-v1/memory.rst`. This is our own code: we found no maintained library that follows the mounts and
//! the ancestors of both versions.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// Version 1 shows the absence of a limit as the largest multiple of the page size that fits an `i64`.
const UNLIMITED_MIN: u64 = 1 << 62;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A mounted hierarchy that can have the memory controller.
struct Mount {
    version: Version,
    /// The group that the mount point shows. In a container without a cgroup namespace, it is the container's.
    group: PathBuf,
    point: PathBuf,
}

/// Returns the smallest limit of this process's group and its ancestors. `root` is the root of the file system.
///
/// A hybrid host mounts both versions, and only one of them has the files of the memory controller.
pub(crate) fn memory(root: &Path) -> Option<u64> {
    let groups = read(&root.join("proc/self/cgroup"))?;
    let mounts = read(&root.join("proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let Some(group) = groups.lines().find_map(|line| mount.group_below(line)) else {
            continue;
        };
        let point = root.join(&mount.point);
        for ancestor in group.ancestors() {
            limits.extend(limit_of(&point.join(ancestor), mount.version));
        }
    }
    limits.into_iter().filter(|&bytes| bytes < UNLIMITED_MIN).min()
}

impl Mount {
    /// Parses a line of `mountinfo`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut file_system = file_system.split(' ');
        let version = match (file_system.next()?, file_system.nth(1)?) {
            ("cgroup2", _) => Version::Two,
            ("cgroup", options) if has_memory(options) => Version::One,
            _ => return None,
        };
        let mut fields = mount.split(' ');
        let group = unescape(fields.nth(3)?);
        let point = unescape(fields.next()?.trim_start_matches('/'));
        Some(Self { version, group, point })
    }

    /// Returns the group of a line of `/proc/self/cgroup`, relative to the mount point, if this mount shows it.
    fn group_below<'a>(&self, line: &'a str) -> Option<&'a Path> {
        let (hierarchy, rest) = line.split_once(':')?;
        let (controllers, group) = rest.split_once(':')?;
        let is_mounted = match self.version {
            Version::One => has_memory(controllers),
            Version::Two => hierarchy == "0",
        };
        let below = Path::new(group).strip_prefix(&self.group).ok()?;
        // cgroup_namespaces(7): the path of a group outside of the namespace begins with `..`.
        let is_outside = below.components().any(|part| part == Component::ParentDir);
        (is_mounted && !is_outside).then_some(below)
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// Undoes the octal escapes of a path in `mountinfo`. The names of systemd's units often have backslashes.
fn unescape(path: &str) -> PathBuf {
    let spaced = path.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n");
    PathBuf::from(spaced.replace(r"\134", r"\"))
}

/// Returns the limit in the directory of one group.
fn limit_of(directory: &Path, version: Version) -> Option<u64> {
    // Version 2 writes "max" for no limit.
    let number = |name| read(&directory.join(name))?.trim().parse().ok();
    let limits = match version {
        // Above `memory.high` the kernel throttles the group, which stalls a process that can't give memory back.
        Version::Two => [number("memory.max"), number("memory.high")],
        Version::One => [number("memory.limit_in_bytes"), hierarchical_limit(directory)],
    };
    limits.into_iter().flatten().min()
}

/// Returns the limit of version 1 that includes the ancestors which a container can't see.
fn hierarchical_limit(directory: &Path) -> Option<u64> {
    let statistics = read(&directory.join("memory.stat"))?;
    let mut lines = statistics.lines();
    lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?.parse().ok()
}

fn read(path: &Path) -> Option<String> {
    // The path of an unrelated mount need not be UTF-8.
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const HYBRID: &str = "33 27 0:29 / /cg/unified rw - cgroup2 cgroup2 rw\n\
                          34 27 0:30 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                          35 27 0:31 / /cg/memory rw shared:9 master:2 - cgroup cgroup rw,memory";
    const NONE: &str = "9223372036854771712";

    /// The text of `cgroup` and of `mountinfo`, the files below `/cg`, and the limit.
    type Case = (&'static str, &'static str, &'static [(&'static str, &'static str)], Option<u64>);

    const CASES: &[Case] = &[
        // Version 2: a unit, its slice, a throttle, a neighbour, and a container with a namespace.
        ("0::/a/b", TWO, &[("a/b/memory.max", "500"), ("a/memory.max", "max")], Some(500)),
        ("0::/a/b", TWO, &[("a/b/memory.max", "500"), ("a/memory.max", "400")], Some(400)),
        ("0::/a/b", TWO, &[("a/b/memory.max", "500"), ("a/b/memory.high", "300")], Some(300)),
        ("0::/a/b", TWO, &[("a/b/memory.max", "max"), ("a/c/memory.max", "100")], None),
        ("0::/", TWO, &[("memory.max", "500"), ("memory.high", "max")], Some(500)),
        ("0::/a:b", TWO, &[("a:b/memory.max", "500")], Some(500)),
        // A process that was moved out of its namespace.
        ("0::/../c", TWO, &[("memory.max", "500")], None),
        // A container without a namespace, and paths with escapes.
        (
            r"0::/pod\x2d1/b",
            r"30 24 0:26 /pod\134x2d1 /cg/my\040groups ro - cgroup2 cgroup rw",
            &[("my groups/b/memory.max", "600"), ("my groups/memory.max", "500")],
            Some(500),
        ),
        ("0::/ab", "30 24 0:26 /a /cg ro - cgroup2 cgroup rw", &[("memory.max", "500")], None),
        // Version 1, on a hybrid host and in a container whose pod has the limit.
        (
            "5:cpu,cpuacct:/c\n4:memory:/a/b\n0::/c",
            HYBRID,
            &[
                ("memory/a/b/memory.limit_in_bytes", NONE),
                ("memory/a/memory.limit_in_bytes", "400"),
                ("memory/c/memory.limit_in_bytes", "100"),
            ],
            Some(400),
        ),
        ("4:memory:/a\n0::/a", HYBRID, &[("memory/a/memory.limit_in_bytes", NONE)], None),
        ("5:cpu,cpuacct:/a\n0::/a", HYBRID, &[("unified/a/memory.max", "500")], Some(500)),
        (
            "4:blkio,memory:/docker/1",
            "35 27 0:31 /docker/1 /cg/memory ro - cgroup cgroup rw,blkio,memory",
            &[
                ("memory/memory.limit_in_bytes", NONE),
                ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 300\nswap 0"),
            ],
            Some(300),
        ),
        // No mount, and text that no kernel writes.
        ("0::/", "22 1 8:1 / / rw - ext4 /dev/sda1 rw", &[("memory.max", "500")], None),
        ("0\n::\n0::/", " - \n1 - cgroup2 a b", &[("memory.max", "500")], None),
        ("0::/", TWO, &[("memory.max", "-1"), ("memory.high", "")], None),
    ];

    #[test]
    fn the_limit_is_the_smallest_of_the_group_and_its_ancestors() {
        for &(groups, mounts, files, expected) in CASES {
            let root = tempfile::tempdir().unwrap();
            let write = |path: &str, text: &str| {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, format!("{text}\n")).unwrap();
            };
            write("proc/self/cgroup", groups);
            write("proc/self/mountinfo", mounts);
            for (name, text) in files {
                write(&format!("cg/{name}"), text);
            }
            assert_eq!(memory(root.path()), expected, "{groups} with {files:?}");
        }
    }

    #[test]
    fn a_system_without_proc_has_no_limit() {
        assert_eq!(memory(tempfile::tempdir().unwrap().path()), None);
    }
}
