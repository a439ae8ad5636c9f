//! What a restore does only with consent: it takes a file that is known to be wrong, and it revives deleted tokens.

use anyhow::{Result, ensure};
use client::{RestoreOptions, RestoreReview};
use model::{RestorePart, Section};
use snapshots::{Credentials, Revision, TokenRule, View};
use wording::printable;

use crate::backups::point;
use crate::backups::source::IdentityFiles;
use crate::console::Console;
use crate::flags::flags;
use crate::input::question::{self, is_affirmed};

/// The most tokens that a question names.
const NAMED_MAX: usize = 20;

flags! {
    /// Flags that give or deny the consent.
    pub(super) struct ConsentFlags {
        /// Restore the snapshot even if it is redacted, or from another cluster or datacenter.
        foreign: bool,
        /// Make the snapshot's tokens valid again even if the cluster has deleted them.
        revive_deleted_tokens: bool,
        /// Leave out all tokens that the cluster doesn't have, even those that it never had.
        keep_deleted_tokens: bool,
    }
}

/// What the command line has decided.
#[derive(Clone, Copy)]
pub(super) struct Consent {
    /// Whether the snapshot may be redacted, or from another cluster or datacenter.
    pub(super) takes_foreign: bool,
    pub(super) token_rule: TokenRule,
}

impl Consent {
    /// Checks the flags. To name a token with `-acl-token` is to want it back.
    pub(super) fn new(flags: &ConsentFlags, names_tokens: bool) -> Result<Self> {
        let ConsentFlags { foreign, revive_deleted_tokens: revives, keep_deleted_tokens: keeps } =
            *flags;
        ensure!(!(revives && keeps), "-revive-deleted-tokens excludes -keep-deleted-tokens");
        Ok(Self {
            takes_foreign: foreign,
            token_rule: TokenRule::of_flags(revives || names_tokens, keeps),
        })
    }
}

/// Returns whether a person can answer questions.
pub(super) fn can_ask(identities: &IdentityFiles, console: &Console<'_>) -> bool {
    !identities.is_input_taken && question::can_ask(console)
}

/// Asks about what the servers have found and no flag has decided, and puts the answers into `options`.
///
/// # Errors
/// If the file is the wrong one, or the input ends.
pub(super) fn ask(
    review: &RestoreReview,
    rule: TokenRule,
    options: &mut RestoreOptions,
    console: &mut Console<'_>,
) -> Result<()> {
    if let Some(why) = review.objection.as_ref().filter(|_| !options.foreign) {
        console.eprintln(format_args!("Warning: {}", printable(why)));
        options.foreign = is_affirmed("Restore it anyway?", console)?;
        ensure!(options.foreign, "Nothing was changed");
    }
    if rule == TokenRule::KeepDeleted && !review.deleted_tokens.is_empty() {
        console.eprintln("The snapshot has tokens that the cluster has deleted:");
        for token in review.deleted_tokens.iter().take(NAMED_MAX) {
            console.eprintln(format_args!(
                "  {} {:?}",
                printable(&token.accessor),
                token.description
            ));
        }
        if review.deleted_tokens.len() > NAMED_MAX {
            console.eprintln("  and more, which -dry-run lists");
        }
        let question = "Make them valid again? Answer no if one has leaked.";
        options.revive_deleted_tokens = is_affirmed(question, console)?;
    }
    Ok(())
}

/// Prints what the servers would object to and leave out, for a dry run. Returns how they would depart from the snapshot.
///
/// `present` is their state. They may also keep the token of the request, which only they know.
pub(super) fn foresee(
    present: &View,
    credentials: &Credentials,
    part: Option<&RestorePart>,
    consent: Consent,
    console: &mut Console<'_>,
) -> Revision {
    let (rule, datacenter) = (consent.token_rule, present.header().datacenter);
    let objection =
        datacenter.as_ref().and_then(|it| present.objection(it, &credentials.provenance));
    if let Some(why) = objection.filter(|_| !consent.takes_foreign) {
        console.eprintln(format_args!("Warning: {}; the restore needs -foreign", printable(&why)));
    }
    // Servers whose snapshots don't name their datacenter revive all tokens.
    let is_reviewed = datacenter.is_some() || rule == TokenRule::OmitAll;
    if !is_reviewed || part.is_some_and(|it| !it.includes(Section::Acl)) {
        return Revision::default();
    }
    let review = present.review_tokens(credentials, rule, point::now_ms());
    for warning in review.warnings() {
        console.eprintln(format_args!("Warning: {}", printable(&warning)));
    }
    let mut revision = review.revision(credentials, None);
    // The comparison of a part performs the restore, which keeps them itself.
    if part.is_none() {
        present.keep_issued_tokens(credentials, &mut revision);
    }
    revision
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_a_yes_gives_consent() {
        let found = r#"{"Objection":"it is redacted","DeletedTokens":[{"AccessorID":"a1","Description":"leaked"}]}"#;
        let review: RestoreReview = serde_json::from_str(found).unwrap();
        for (typed, expected) in [
            ("y\nYes\n", Some((true, true))),
            ("y\n\n", Some((true, false))),
            ("\ny\n", None),
            ("yesterday\n", None),
            ("y\n", None),
        ] {
            let (mut input, mut output, mut errors) = (typed.as_bytes(), Vec::new(), Vec::new());
            let mut console = Console {
                client: None,
                stdin: &mut input,
                stdout: &mut output,
                stderr: &mut errors,
                stdout_is_terminal: false,
                stderr_is_terminal: true,
                input_keys: None,
                env: BTreeMap::new(),
            };
            let mut options = RestoreOptions::default();
            let asked = ask(&review, TokenRule::KeepDeleted, &mut options, &mut console);
            assert_eq!(
                asked.ok().map(|()| (options.foreign, options.revive_deleted_tokens)),
                expected,
                "{typed:?}"
            );
            assert!(errors.starts_with(b"Warning: it is redacted\nRestore it anyway? [y/N] "));
        }
    }
}
