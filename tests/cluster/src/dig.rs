//! Runs `dig` and parses its output.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use crate::tool::tool;

/// A `dig` client for one name server.
#[derive(Debug, Clone)]
pub struct Dig {
    program: PathBuf,
    server: Option<SocketAddr>,
}

/// A DNS response as `dig` reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// The response code, such as `NOERROR`. Empty if no response arrived.
    pub status: String,
    /// The header's flags.
    pub flags: Vec<String>,
    /// The answer section, sorted, with whitespace normalized.
    pub answers: Vec<String>,
    /// The authority section.
    pub authority: Vec<String>,
    /// The additional section, without the OPT record.
    pub additional: Vec<String>,
    /// The EDNS parameters of the OPT record.
    pub edns: Option<String>,
    /// Warnings from `dig`, including the notice of a retry over TCP.
    pub remarks: Vec<String>,
}

impl Dig {
    /// `dig`, if it is installed.
    pub fn find() -> Option<Self> {
        let server = None;
        tool("dig").map(|program| Self { program, server })
    }

    /// Returns a client that queries `server`.
    #[must_use]
    pub fn with_server(&self, server: SocketAddr) -> Self {
        Self { server: Some(server), ..self.clone() }
    }

    /// Sends a query given as `dig` arguments, such as `+tcp web.service.consul SRV`.
    ///
    /// # Panics
    /// If `dig` cannot be run or no server is set.
    pub fn query(&self, question: &str) -> Reply {
        let server = self.server.expect("a server is set");
        // No timeout is needed: `dig` gives up after two attempts.
        let output = Command::new(&self.program)
            .arg("-r")
            .arg(format!("@{}", server.ip()))
            .args(["-p", &server.port().to_string()])
            .args("+time=5 +tries=2 +nocmd +noquestion +nostats".split(' '))
            .args(question.split(' '))
            .output()
            .expect("running an installed program");
        Reply::parse(&String::from_utf8_lossy(&output.stdout))
    }
}

impl Reply {
    fn parse(text: &str) -> Self {
        let mut reply = Self::default();
        let mut section: fn(&mut Self) -> &mut Vec<String> = |reply| &mut reply.remarks;
        for line in text.lines().filter(|line| !line.is_empty()) {
            if let Some(rest) = line.strip_prefix("; EDNS: ") {
                reply.edns = Some(rest.to_owned());
                continue;
            }
            let Some(comment) = line.strip_prefix(";; ") else {
                let fields: Vec<&str> = line.split_whitespace().collect();
                section(&mut reply).push(fields.join(" "));
                continue;
            };
            match comment.split_once(' ') {
                Some(("ANSWER", _)) => section = |reply| &mut reply.answers,
                Some(("AUTHORITY", _)) => section = |reply| &mut reply.authority,
                Some(("ADDITIONAL", _)) => section = |reply| &mut reply.additional,
                // This warning accompanies every response of an agent without recursors.
                Some(
                    ("Got" | "OPT", _) | ("WARNING:", "recursion requested but not available"),
                ) => {}
                Some(("->>HEADER<<-", rest)) => {
                    let status = rest.split("status: ").nth(1).unwrap_or_default();
                    reply.status = status.split(',').next().unwrap_or_default().to_owned();
                }
                Some(("flags:", rest)) => {
                    let flags = rest.split(';').next().unwrap_or_default();
                    reply.flags = flags.split_whitespace().map(ToOwned::to_owned).collect();
                }
                _ => reply.remarks.push(comment.to_owned()),
            }
        }
        for records in [&mut reply.answers, &mut reply.authority, &mut reply.additional] {
            records.sort();
        }
        reply
    }

    /// Whether the header has this flag.
    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|set| set == flag)
    }

    /// The type and data of each answer record, such as `A 10.0.0.1`.
    pub fn data(&self) -> Vec<String> {
        let mut data: Vec<String> = self
            .answers
            .iter()
            .map(|record| record.splitn(4, ' ').nth(3).unwrap_or_default().to_owned())
            .collect();
        data.sort();
        data
    }
}

/// Prints one line per remark and record.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for remark in &self.remarks {
            writeln!(f, "remark: {remark}")?;
        }
        writeln!(f, "{} {}", self.status, self.flags.join(" "))?;
        for record in &self.answers {
            writeln!(f, "{record}")?;
        }
        for record in &self.authority {
            writeln!(f, "authority: {record}")?;
        }
        for record in &self.additional {
            writeln!(f, "additional: {record}")?;
        }
        if let Some(edns) = &self.edns {
            writeln!(f, "edns: {edns}")?;
        }
        Ok(())
    }
}
