//! What applications notice of each event of the drill `unnoticed`.

use super::figures::Samples;
use super::program::{Kind, Program};
use super::reported;
use crate::unnoticed::{self, EVENTS, Maker};

/// Runs each event once for this program and for each of HashiCorp's.
pub(super) fn measure(programs: &[Program], samples: &mut Samples) {
    let cases = EVENTS.iter().flat_map(|event| programs.iter().map(move |it| (event, it)));
    let measured = unnoticed::side_by_side(&Vec::from_iter(cases), |&(event, program)| {
        let maker = if program.kind == Kind::HashiCorp { Maker::HashiCorp } else { Maker::Ours };
        let run = || reported(program, || unnoticed::measure(&program.path, maker, event));
        let outcome = run().or_else(run);
        outcome.iter().for_each(|it| println!("   {}, {}: {it}", event.name, program.name));
        (event, program, outcome)
    });
    for (event, program, outcome) in measured {
        let mut add = |figure: &str, value: Option<f64>| {
            let row = format!("app.{}.{figure}", event.name);
            samples.add(&program.name, [row.as_str()], value.map(|it| [it]));
        };
        let outcome = outcome.as_ref();
        add("lookups", outcome.map(|it| it.wrong_lookups.as_secs_f64()));
        add("heartbeats", outcome.map(|it| it.failed_heartbeats.into()));
        add("locks", outcome.map(|it| it.lost_locks.into()));
        let times = outcome.map(|it| [it.left_dns, it.lock_ended]);
        for (at, figure) in ["left-dns", "lock-ended"].into_iter().enumerate() {
            // After a failure, the row says so.
            if times.is_none_or(|it| it[at].is_some()) {
                add(figure, times.and_then(|it| it[at]).map(|it| it.as_secs_f64()));
            }
        }
    }
}
