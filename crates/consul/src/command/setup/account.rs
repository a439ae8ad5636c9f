//! The user of the service, as which `setup` runs its children.

use std::io;
use std::process::Stdio;

use tokio::process::{Child, Command};

/// A user, with the groups that systemd gives its services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) user: u32,
    pub(super) group: u32,
    groups: Vec<u32>,
}

impl Account {
    /// Finds the groups of the user with this name or number.
    ///
    /// It asks id(1), since they may come from a directory service, which a static program can't use.
    pub(super) fn new(name: &str, (user, group): (u32, u32)) -> Self {
        let mut id = std::process::Command::new("id");
        let listed = id.args(["-G", name]).stdin(Stdio::null()).output();
        let listed = listed.map(|it| String::from_utf8_lossy(&it.stdout).into_owned());
        let groups = listed.iter().flat_map(|it| it.split_whitespace()).flat_map(str::parse);
        Self { user, group, groups: groups.collect() }
    }

    /// Starts a command as this user. Only root may.
    ///
    /// The standard library can't set a child's groups. On Linux, a child has those of the thread that starts it.
    #[cfg(target_os = "linux")]
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        use rustix::thread::{Gid, Uid, set_thread_groups, set_thread_res_gid, set_thread_res_uid};

        let runtime = tokio::runtime::Handle::current();
        let start = || {
            let (user, group) = (Uid::from_raw(self.user), Gid::from_raw(self.group));
            // A user namespace may forbid this call.
            let _ =
                set_thread_groups(&Vec::from_iter(self.groups.iter().map(|it| Gid::from_raw(*it))));
            set_thread_res_gid(group, group, group)?;
            set_thread_res_uid(user, user, user)?;
            let _entered = runtime.enter();
            command.spawn()
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, start)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Starts a command as this user, with its first group. Only root may.
    #[cfg(not(target_os = "linux"))]
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        let _ = &self.groups;
        command.uid(self.user).gid(self.group).spawn()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_child_has_the_user_and_all_of_its_groups() {
        assert!(Account::new("root", (0, 0)).groups.contains(&0));
        let users = std::fs::read_to_string("/proc/self/uid_map").unwrap();
        if !rustix::process::geteuid().is_root() || !users.contains("4294967295") {
            return eprintln!("skipped: only root may start a child as another user");
        }
        let mut id = Command::new("sh");
        id.args(["-c", "id -ru; id -G"]).current_dir("/").stdout(Stdio::piped());
        let account = Account { user: 64_001, group: 64_001, groups: vec![64_001, 64_002] };
        let output = account.spawn(&mut id).unwrap().wait_with_output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "64001\n64001 64002\n");
        assert!(rustix::process::geteuid().is_root());
    }
}
