//! Repetition operators: `*`, `+`, `?` and `{n,m}`.

use std::fmt::Write as _;

use super::{MISSING_ARGUMENT, NESTED_REPEAT, Parser, REPEAT_SIZE, RegexpError, regexp_error};

/// The maximum repetition count. The counts of nested repetitions are multiplied.
const REPEAT_MAX: u32 = 1000;

impl<'a> Parser<'a> {
    /// Parses the bounds of `{n,m}` and returns them with the remaining text; `None` if the braces are literal characters.
    #[expect(clippy::type_complexity, reason = "a type alias would be less clear")]
    pub(super) fn bounds(
        &self,
        before: &'a str,
    ) -> Result<Option<((u32, Option<u32>), &'a str)>, RegexpError> {
        let Some((least, rest)) = number(&before[1..]) else {
            return Ok(None);
        };
        let (most, rest) = match rest.strip_prefix(',') {
            None => (Some(least), rest),
            Some(rest) if rest.starts_with('}') => (None, rest),
            Some(rest) => match number(rest) {
                None => return Ok(None),
                Some((most, rest)) => (Some(most), rest),
            },
        };
        let Some(after) = rest.strip_prefix('}') else {
            return Ok(None);
        };
        if least > REPEAT_MAX || most.is_some_and(|most| most > REPEAT_MAX || most < least) {
            let part = &before[..before.len() - after.len()];
            return Err(regexp_error(REPEAT_SIZE, part));
        }
        Ok(Some(((least, most), after)))
    }

    pub(super) fn repeat_counted(
        &mut self,
        before: &'a str,
        last_repeat: Option<&'a str>,
        (least, most): (u32, Option<u32>),
    ) -> Result<(), RegexpError> {
        self.repeat(before, last_repeat, (least, most))?;
        let Some(item) = self.group.items.last_mut() else {
            return Ok(());
        };
        // The size of the compiled expression grows with the product of nested counts.
        item.repeats = match most.unwrap_or(least) {
            0 if most == Some(0) => 1,
            times => item.repeats.saturating_mul(times.max(1)),
        };
        if item.repeats > REPEAT_MAX {
            let part = &before[..before.len() - self.rest.len()];
            return Err(regexp_error(REPEAT_SIZE, part));
        }
        Ok(())
    }

    pub(super) fn repeat(
        &mut self,
        before: &'a str,
        last_repeat: Option<&'a str>,
        (least, most): (u32, Option<u32>),
    ) -> Result<(), RegexpError> {
        let mut lazy = self.flags.non_greedy;
        if self.rest.starts_with('?') {
            self.take(1);
            lazy = !lazy;
        }
        if let Some(last) = last_repeat {
            let part = &last[..last.len() - self.rest.len()];
            return Err(regexp_error(NESTED_REPEAT, part));
        }
        let part_len = before.len() - self.rest.len();
        let Some(item) = self.group.items.last_mut() else {
            return Err(regexp_error(MISSING_ARGUMENT, &before[..part_len]));
        };
        let mut text = format!("(?:{})", item.text);
        match (least, most) {
            (0, None) => text.push('*'),
            (1, None) => text.push('+'),
            (0, Some(1)) => text.push('?'),
            (least, None) => {
                let _ = write!(text, "{{{least},}}");
            }
            (least, Some(most)) => {
                let _ = write!(text, "{{{least},{most}}}");
            }
        }
        if lazy {
            text.push('?');
        }
        item.text = text;
        let copies = most.unwrap_or(least).max(1) as usize;
        item.positions = item.positions.saturating_add(1).saturating_mul(copies);
        Ok(())
    }
}

/// Parses a number without a leading zero and returns it with the remaining text. Too large numbers become `u32::MAX`.
fn number(text: &str) -> Option<(u32, &str)> {
    let len = text.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(len);
    if digits.is_empty() || (len > 1 && digits.starts_with('0')) {
        return None;
    }
    Some((digits.parse().unwrap_or(u32::MAX), rest))
}
