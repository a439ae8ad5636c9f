//! Records the functions that a program runs, with a breakpoint at the start of each.
//!
//! The first call removes a breakpoint, so the program keeps its timing; a sampling profiler would miss short functions.
//! The program must not fork, since its child would inherit the breakpoints.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use nix::errno::Errno;
use nix::sys::ptrace::{self, Event, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::cargo::output;

/// The instruction `int3`.
const BREAKPOINT: u8 = 0xcc;

/// Runs `program` to its end, and appends the name of each function to `list` at its first call.
///
/// Killing this process kills the program too, and leaves a complete list.
pub(super) fn record(program: &Path, words: &[String], list: &Path) -> Result<()> {
    let program =
        program.canonicalize().with_context(|| format!("finding {}", program.display()))?;
    let mut names = functions(&program)?;
    let mut list = (File::options().create(true).append(true).open(list))
        .with_context(|| format!("opening {}", list.display()))?;
    let process = start(&program, words)?;
    let breakpoints = Breakpoints::set(process, &program, names.keys().copied())?;
    ptrace::cont(process, None)?;
    loop {
        let resumed = match waitpid(None, Some(WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD))? {
            WaitStatus::Stopped(thread, Signal::SIGTRAP) => {
                // Several threads may have reached the same breakpoint.
                if let Some(name) = names.remove(&breakpoints.remove(thread)?) {
                    list.write_all(format!("{name}\n").as_bytes()).context("writing the list")?;
                }
                ptrace::cont(thread, None)
            }
            WaitStatus::Stopped(thread, signal) => ptrace::cont(thread, signal),
            WaitStatus::PtraceEvent(thread, ..) => ptrace::cont(thread, None),
            WaitStatus::Exited(thread, 0) if thread == process => return Ok(()),
            status if status.pid() == Some(process) => bail!("the program failed: {status:?}"),
            _ => Ok(()),
        };
        // The exit of the process also ends stopped threads.
        if resumed != Err(Errno::ESRCH) {
            resumed.context("resuming a thread")?;
        }
    }
}

/// Returns the names of a program's functions by their address.
pub(super) fn functions(program: &Path) -> Result<BTreeMap<u64, String>> {
    let table = output(Command::new("readelf").args(["--syms", "--wide"]).arg(program))
        .context("listing functions, which requires binutils")?;
    let function = |line: &str| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [_, address, _, "FUNC", _, _, section, name] if section != "UND" => {
            Some((u64::from_str_radix(address, 16).ok()?, name.to_owned()))
        }
        _ => None,
    };
    let functions: BTreeMap<_, _> = table.lines().filter_map(function).collect();
    ensure!(!functions.is_empty(), "{} has no symbols; don't strip it", program.display());
    Ok(functions)
}

/// Starts a traced process that is stopped before the first instruction of `program`.
fn start(program: &Path, words: &[String]) -> Result<Pid> {
    // A shell that stops itself replaces `pre_exec`, which is unsafe.
    let mut shell = Command::new("sh")
        .args(["-c", r#"kill -STOP $$; exec "$0" "$@""#])
        .arg(program)
        .args(words)
        .spawn()
        .context("starting sh")?;
    let process = Pid::from_raw(shell.id().try_into()?);
    waitpid(process, Some(WaitPidFlag::WUNTRACED))?;
    let options =
        Options::PTRACE_O_TRACEEXEC | Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_EXITKILL;
    if let Err(error) = ptrace::seize(process, options) {
        shell.kill().and_then(|()| shell.wait())?;
        bail!("tracing a child process: {error}; this machine or container must allow ptrace");
    }
    kill(process, Signal::SIGCONT)?;
    loop {
        match waitpid(process, None)? {
            WaitStatus::PtraceEvent(_, _, event) if event == Event::PTRACE_EVENT_EXEC as i32 => {
                return Ok(process);
            }
            WaitStatus::PtraceEvent(..) | WaitStatus::Stopped(..) => ptrace::cont(process, None)?,
            status => bail!("starting {}: {status:?}", program.display()),
        }
    }
}

/// The breakpoints in the memory of a process.
struct Breakpoints {
    memory: File,
    /// The load address of the program, to which other addresses are relative.
    base: u64,
    /// The overwritten bytes by their address.
    original: BTreeMap<u64, u8>,
}

impl Breakpoints {
    fn set(process: Pid, program: &Path, addresses: impl Iterator<Item = u64>) -> Result<Self> {
        let maps = fs::read_to_string(format!("/proc/{process}/maps"))?;
        let base = (maps.lines().find(|line| line.ends_with(&*program.to_string_lossy())))
            .and_then(|line| u64::from_str_radix(line.split_once('-')?.0, 16).ok())
            .context("finding the load address of the program")?;
        let memory = File::options().read(true).write(true).open(format!("/proc/{process}/mem"))?;
        let mut original = BTreeMap::new();
        for address in addresses {
            let mut byte = [0];
            (memory.read_exact_at(&mut byte, base + address))
                .and_then(|()| memory.write_all_at(&[BREAKPOINT], base + address))
                .context("setting a breakpoint")?;
            original.insert(address, byte[0]);
        }
        Ok(Self { memory, base, original })
    }

    /// Removes the breakpoint at which `thread` has stopped, rewinds the thread to it, and returns its address.
    fn remove(&self, thread: Pid) -> Result<u64> {
        let mut registers = ptrace::getregs(thread).context("reading registers")?;
        registers.rip -= 1;
        let address = registers.rip.wrapping_sub(self.base);
        let byte = self.original.get(&address).context("the program stopped at an unknown trap")?;
        self.memory.write_all_at(&[*byte], registers.rip).context("removing a breakpoint")?;
        ptrace::setregs(thread, registers).context("writing registers")?;
        Ok(address)
    }
}
